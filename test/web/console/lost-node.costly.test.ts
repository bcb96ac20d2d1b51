// Tests what the console does when the node that served it is lost.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { h } from "preact";
import { expect, test, vi } from "vitest";
import { AccessService, WhoAmIResponseSchema } from "../../../src/gen/raftnode/access_pb.js";
import { RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { type ConsolePage, openConsole, openPage, outOfReach } from "./support/console-page.js";
import { startStore } from "./support/console-store.js";
import { all, fire, setVisibility } from "./support/dom.js";

const membership = { members: [1n, 2n, 3n].map((id) => ({ id, address: `h:${id}` })), index: 1n };

/** The page's own origin is http://node. */
function reports(own = "http://node:80", second = "http://two:8001", secondCluster = "shop") {
  return [own, second, "http://three:8001"].map((consoleOrigin, at) => {
    const id = BigInt(at + 1);
    const clusterId = id === 2n ? secondCluster : "shop";
    const role = id === 1n ? Role.LEADER : Role.FOLLOWER;
    return {
      id,
      address: `h:${id}`,
      metrics: { id, clusterId, role, leaderId: 1n, membership, consoleOrigin },
    };
  });
}

function loadImages(decode: () => Promise<void>): void {
  vi.stubGlobal(
    "Image",
    class {
      decode = decode;
    },
  );
}

/** Also returns the URLs to which the page navigates. */
async function openCluster(hash: string, nodes = reports()): Promise<{ page: ConsolePage; moves: string[] }> {
  const { routes } = await startStore();
  const page = await openConsole((router) => {
    routes(router);
    router.service(AccessService, { whoAmI: () => ({ roles: ["admin"] }) });
    router.service(RaftMetricsService, { cluster: () => ({ id: 1n, nodes }) });
  }, hash);
  const moves: string[] = [];
  location.assign = (url) => void moves.push(String(url));
  vi.stubGlobal("navigator", { onLine: true });
  loadImages(() => Promise.resolve());
  await page.says("shop");
  return { page, moves };
}

async function loseNode(page: ConsolePage): Promise<void> {
  page.intercept(outOfReach);
  await page.says("The node does not respond.");
  await page.wait(7_000);
}

const links = () => all(".trouble a").map((link) => link.getAttribute("href"));
const BOTH = ["http://two:8001/#/cluster", "http://three:8001/#/cluster"];
const LOGINS = BOTH.map((link) => link.replace("#", "?login#"));

test.each([
  ["is the node's own", reports(), BOTH, BOTH.slice(0, 1)],
  ["is a proxy's", reports("http://one:8001"), BOTH, []],
  ["has a mapped port", reports("http://node:8001"), BOTH, []],
  [
    "has a neighbour whose origin is a script",
    reports(undefined, "javascript:1"),
    BOTH.slice(1),
    BOTH.slice(1),
  ],
  [
    "has a neighbour of another cluster",
    reports(undefined, undefined, "other"),
    BOTH.slice(1),
    BOTH.slice(1),
  ],
])(
  "a page whose origin %s links the other consoles, and moves only directly",
  async (_, nodes, linked, moved) => {
    const { page, moves } = await openCluster("#/cluster", nodes);
    await loseNode(page);
    expect([links(), moves]).toEqual([linked, moved]);
    expect(page.text()).toContain("Node 1 this pageh:1no response");
    expect(all(".findings ul")).toEqual([]);
  },
);

test.each([
  ["has a token", () => sessionStorage.setItem("placement-center-token", "secret"), LOGINS],
  ["reaches no other node", () => loadImages(() => Promise.reject(new Error("refused"))), BOTH],
  ["is offline", () => vi.stubGlobal("navigator", { onLine: false }), BOTH],
])("a page that %s only links the other consoles", async (_, prepare, linked) => {
  const { page, moves } = await openCluster("#/cluster");
  prepare();
  await loseNode(page);
  expect([links(), moves]).toEqual([linked, []]);
});

test("a page stays after one failed poll, and on a node that refuses it", async () => {
  const { page, moves } = await openCluster("#/cluster");
  page.intercept(outOfReach);
  await page.says("This data is as of");
  page.intercept(() => Promise.reject(new ConnectError("no", Code.PermissionDenied)));
  await page.wait(7_000);
  expect(moves).toEqual([]);
});

test("a page waits for its draft, its dialog and its reader before it moves", async () => {
  const { page, moves } = await openCluster("#/keys");
  await page.press("New");
  await page.enter("Key", "draft");
  await loseNode(page);
  await page.press("Cancel");
  await page.press("Operate");
  await page.says("The leader is unknown.");
  await page.press("Compact");
  await page.wait(4_000);
  await page.press("Cancel");
  setVisibility("hidden");
  await page.wait(4_000);
  expect(moves).toEqual([]);
  setVisibility("visible");
  fire(document, "visibilitychange");
  expect(await page.until(() => moves[0])).toBe("http://two:8001/#/operate");
});

test("a transfer does not offer a node that does not respond", async () => {
  const nodes = reports();
  Object.assign(nodes[2] ?? {}, { metrics: undefined });
  const { page } = await openCluster("#/operate", nodes);
  await page.press("Transfer");
  await page.says("node 3, h:3 (no response)");
  expect(all("dialog option").map(({ disabled }) => disabled)).toEqual([false, false, true]);
});

test("the page of many groups drops its verdict, and links the other consoles", async () => {
  const page = await openPage((router) => {
    router.service(RaftHostService, {
      processes: () => ({
        id: 1n,
        processes: reports("http://one:8001").map((node) => ({ ...node, groups: {} })),
      }),
      groups: () => ({}),
    });
  }, "#/cluster");
  const { GroupsConsole } = await import("../../../src/web/console/groups/groups-console.js");
  const { rightsOf } = await import("../../../src/web/console/session.js");
  const rights = rightsOf(create(WhoAmIResponseSchema, { roles: ["metrics"] }));
  page.show(h(GroupsConsole, { rights, onLogIn: vi.fn(), onLeave: vi.fn() }));
  await page.says("No problems found");
  await loseNode(page);
  expect(links()).toEqual(BOTH);
  expect(page.text()).toContain("Node 1 this pageh:1no response");
  expect(page.text()).not.toContain("No problems found");
});
