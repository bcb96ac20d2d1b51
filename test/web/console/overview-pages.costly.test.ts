import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import { h } from "preact";
import { expect, test, vi } from "vitest";
import { AccessService } from "../../../src/gen/raftnode/access_pb.js";
import { GroupState, ProcessesResponseSchema, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import {
  type ClusterResponseSchema,
  RaftMetricsService,
  Role,
} from "../../../src/gen/raftnode/metrics_pb.js";
import { DATABASE_VERSION } from "../../../src/protocol/machine-version.js";
import { openConsole, openPage, outOfReach } from "./support/console-page.js";
import { startStore } from "./support/console-store.js";
import { all, fire, nameOf, setVisibility, textOf } from "./support/dom.js";

const DAY_MS = 86_400_000n;
const NOW_MS = 1_000n * DAY_MS;
const MIB = 1_024n ** 2n;

/** Returns the cells of each row, keyed by the column name that is also shown on small screens. */
function rowsOf(): Record<string, string>[] {
  return all("tbody").flatMap((body) =>
    all("tr", body).map((row) => ({
      name: all("th", row)[0]?.textContent ?? "",
      ...Object.fromEntries(
        all("td", row).map((cell) => [cell.getAttribute("data-name") ?? "", cell.textContent]),
      ),
    })),
  );
}

const membership = {
  members: [1n, 2n, 3n].map((id) => ({ id, address: `h:${id}`, learner: id === 3n })),
  index: 1n,
};
const common = { clusterId: "shop", version: "1.2.3", leaderId: 2n, membership, nowMs: NOW_MS, term: 1_234n };

function clusterWith(certificatesEndMs: bigint): MessageInitShape<typeof ClusterResponseSchema> {
  const usage = {
    logUsedBytes: 3n * MIB,
    logFileBytes: 4n * MIB,
    diskFreeBytes: 5n * MIB,
    certificatesEndMs,
  };
  return {
    id: 1n,
    nodes: [
      {
        id: 1n,
        address: "h:1",
        metrics: {
          ...common,
          id: 1n,
          role: Role.FOLLOWER,
          applied: 900n,
          commit: 950n,
          usage,
          outOfSpace: true,
        },
      },
      {
        id: 2n,
        address: "h:2",
        metrics: {
          ...common,
          id: 2n,
          role: Role.LEADER,
          applied: 1_000n,
          commit: 1_000n,
          load: [{ ageMs: 1_000, lengthMs: 5_000, writes: 50n, writesMs: 100, lagEntries: 7n }],
        },
      },
      { id: 3n, address: "h:3", problem: "connect ECONNREFUSED" },
    ],
  };
}

test("shows the status and problems of each node, and marks stale data", async () => {
  let response = clusterWith(0n);
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ roles: ["metrics"] }) });
    router.service(RaftMetricsService, { cluster: () => response });
  });
  await page.says("shop");
  const first = {
    name: "Node 1 this pageh:1",
    Role: "follower",
    Term: "1,234",
    Lag: "100",
    Log: "3 MiB (full)",
    "Disk free": "5 MiB",
    Version: "1.2.3",
    Certificates: "none",
  };
  expect(rowsOf()).toEqual([
    first,
    { ...first, name: "Node 2h:2", Role: "leader", Lag: "0", Log: "–", "Disk free": "–" },
    { name: "Node 3h:3", Role: "no response", "": "connect ECONNREFUSED" },
  ]);
  expect(page.text()).toMatch(/Problem|Node 3: no response/);
  const graphs = all("figcaption").map(textOf);
  expect(graphs).toEqual(["Writes10 /s", "Write latency2 ms", "Largest lag7 entries"]);

  const certificates = async (endMs: bigint) => {
    response = clusterWith(endMs);
    const shown = rowsOf()[0]?.["Certificates"];
    await page.until(() => (rowsOf()[0]?.["Certificates"] !== shown ? true : undefined));
    const cell = all("td").find((each) => each.getAttribute("data-name") === "Certificates");
    return [cell?.textContent, cell?.querySelector("span")?.getAttribute("class")];
  };
  expect(await certificates(NOW_MS + 14n * DAY_MS)).toEqual(["expire in 14 days", null]);
  expect(await certificates(NOW_MS + 14n * DAY_MS - 1n)).toEqual(["expire in 13 days 23 h", "warning-text"]);
  expect(await certificates(NOW_MS)).toEqual(["expired", "bad-text"]);

  page.intercept(outOfReach);
  await page.says("The node does not respond. This data is as of");
  page.intercept(undefined);
  await page.hides("This data is as of");
  for (const { metrics } of response.nodes ?? []) if (metrics) metrics.role = Role.FOLLOWER;
  await page.says("The cluster has no leader.");
});

test("polls every second, and rarely while the tab is hidden", async () => {
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ roles: ["metrics"] }) });
    router.service(RaftMetricsService, { cluster: () => clusterWith(0n) });
  });
  await page.says("shop");
  const callsIn = async (ms: number) => {
    const before = page.calls.length;
    await page.wait(ms);
    return page.calls.length - before;
  };
  expect(await callsIn(10_000)).toBeGreaterThanOrEqual(9);
  setVisibility("hidden");
  await page.wait(1_000);
  expect(await callsIn(29_000)).toBeLessThanOrEqual(1);
  setVisibility("visible");
  fire(document, "visibilitychange");
  await page.wait(20);
  expect(await callsIn(2_000)).toBeGreaterThanOrEqual(1);

  // A signal that is already aborted starts no timer.
  const { pause } = await import("../../../src/web/console/parts/use-polled.js");
  const timers = vi.getTimerCount();
  void pause(AbortSignal.abort());
  expect(vi.getTimerCount()).toBe(timers);
});

test("shows current leases and locks, and revoking a lease deletes its keys", async () => {
  const { routes, others, textOf } = await startStore();
  for (const [leaseId, key] of [
    [0x1an, "jobs/1a-0123456789abcdef"],
    [0x2bn, "jobs/2b-0123456789abcdef"],
    [0x3cn, "service"],
  ] as const) {
    await others.grantLease({ leaseId, ttlMs: 120_000 });
    await others.set({ key, leaseId });
  }
  const page = await openConsole(routes, "#/leases");
  await page.says("lease 26");
  const [lock, ...leases] = rowsOf();
  expect(lock).toMatchObject({ name: "jobs", "Held by": "lease 26", Waiting: "1lease 43" });
  expect(leases.map(({ name, Keys }) => [name, Keys])).toEqual([
    ["26", "jobs/1a-0123456789abcdef"],
    ["43", "jobs/2b-0123456789abcdef"],
    ["60", "service"],
  ]);
  expect(leases[0]?.["Time left"]).toMatch(/^(1 min \d+ s|2 min) of 2 min$/);
  await page.press("Revoke");
  await page.says("Its key is deleted immediately.");
  await page.press("Revoke", "dialog");
  await page.hides("lease 26");
  expect(rowsOf()[0]).toMatchObject({ name: "jobs", "Held by": "lease 43", Waiting: "none" });
  expect(await textOf("jobs/1a-0123456789abcdef")).toBeUndefined();
  await others.revokeLease({ leaseId: 0x3cn });
  await page.hides("service");

  page.intercept(outOfReach);
  await page.says("The node does not respond. This data is as of");
  expect(page.text()).toContain("lease 43");
  page.intercept(undefined);
  await page.hides("This data is as of");
  setVisibility("hidden");
  await page.wait(2_500);
  const before = page.calls.length;
  await page.wait(20_000);
  expect(page.calls.length - before).toBeLessThanOrEqual(1);
});

test("warns that lock holders may be wrong when a lease has over 100 keys", async () => {
  const { routes, others } = await startStore();
  await others.grantLease({ leaseId: 0x1an, ttlMs: 120_000 });
  const page = await openConsole(routes, "#/leases");
  const keys = Array.from({ length: 100 }, (_, at) => `jobs/${at}/1a`);
  const set = (key: string) => others.set({ key, leaseId: 0x1an });
  for (const key of keys) await set(key);
  await page.says("jobs/99");
  expect(rowsOf()).toHaveLength(101);
  expect(page.text()).not.toContain("Some leases have more than 100 keys.");
  await set("jobs/100/1a");
  await page.says("Some leases have more than 100 keys.");
});

test("paginates unhealthy groups and shows the members of a group", async () => {
  const running = { running: 11, opening: 12, failed: 13, led: 14, withoutLeader: 15, asleep: 16 };
  const failed = (id: bigint) => ({
    id,
    processId: 1n,
    state: GroupState.FAILED,
    problem: "torn",
    voters: [1n],
  });
  const operation = { command: "member drain 2", changed: 400, total: 1_000, updatedMs: NOW_MS };
  const routes = (router: ConnectRouter) => {
    router.service(RaftHostService, {
      processes: () => ({
        id: 1n,
        processes: [
          { id: 1n, address: "h:1", metrics: { ...common, id: 1n }, groups: running },
          { id: 2n, address: "h:2", problem: "away" },
        ],
        directory: { operation },
      }),
      groups: ({ fromId, unhealthy }) => {
        if (!unhealthy) {
          const member = { id: fromId, processId: 1n, state: GroupState.RUNNING, leaderId: 1n };
          return { groups: [{ ...member, voters: [1n, 2n], term: 4n }], nextId: 0n };
        }
        return { groups: [failed(fromId + 1n)], nextId: fromId < 40n ? fromId + 20n : 0n };
      },
    });
    router.service(RaftMetricsService, {
      cluster: () => ({
        nodes: [{ id: 1n, metrics: { ...common, id: 1n, leaderId: 1n, commit: 35n, applied: 34n } }],
      }),
    });
  };
  const page = await openPage(routes);
  const { GroupsConsole } = await import("../../../src/web/console/groups/groups-console.js");
  const rights = {
    tokenName: "",
    canLogIn: false,
    hasLocalToken: false,
    seesCluster: true,
    seesKeys: false,
    seesState: false,
    seesLeases: false,
    writesKeys: false,
    operates: false,
    isReadOnlyConsole: false,
    prefixes: [],
  };
  page.show(h(GroupsConsole, { rights, onLogIn: vi.fn(), onLeave: vi.fn() }));
  await page.says("member drain 2 is in progress: 400 of 1,000 groups changed.");
  await page.says(
    "Group 0: 1 of 2 voters run, 2 are needed.Nothing can be written until more voters run: start node 2",
  );
  operation.updatedMs -= 60_000n;
  await page.wait(1_000);
  await page.says("member drain 2 has stopped: 400 of 1,000 groups changed. Run it again to resume.");
  for (const [button, group] of [
    ["", 1],
    ["More", 21],
    ["More", 41],
    ["Back", 21],
    ["Back", 1],
  ] as const) {
    if (button !== "") await page.press(button);
    await page.says(`Group ${group}Node 1 failed torn`);
  }
  // While the next page loads, the current page stays and its More button is disabled.
  page.intercept((method, respond) => (method === "Groups" ? new Promise(() => {}) : respond()));
  await page.press("More");
  await page.until(() => all("button").find((button) => nameOf(button) === "More" && button.disabled));
  await page.says("The request timed out. This data is as of");
  await page.says("Group 1Node 1 failed torn");
  page.intercept(undefined);
  await page.says("Group 21Node 1 failed torn");
  await page.press("Back");
  await page.says("Group 1Node 1 failed torn");
  expect(rowsOf().slice(-2)).toEqual([
    {
      name: "Node 1 this pageh:1",
      Running: "11 and 12 opening",
      "Led here": "14",
      Asleep: "16",
      "Without leader": "15",
      Failed: "13",
      Log: "–",
      "Disk free": "–",
      Version: "1.2.3",
    },
    { name: "Node 2h:2", "": "no response away" },
  ]);
  const show = () => all("button").find((element) => nameOf(element) === "Show");
  // A user can type such an ID into the URL.
  const impossible = `${2n ** 64n}`;
  location.hash = `#/groups/${impossible}`;
  await page.until(() => all("input")[0]?.value === impossible || undefined);
  expect(page.text()).toContain("Unhealthy groups");
  for (const [id, isId] of [
    ["", false],
    ["x", false],
    [`${2n ** 64n}`, false],
    [`${2n ** 64n - 1n}`, true],
  ] as const) {
    await page.enter("Group ID", id);
    await page.until(() => show()?.disabled === !isId || undefined);
    expect(page.text().includes("A group ID is a whole number")).toBe(!isId && id !== "");
  }
  await page.enter("Group ID", "7");
  await page.press("Show");
  await page.says("Group 7");
  await page.until(() => (rowsOf().length === 2 ? true : undefined));
  expect(rowsOf()).toEqual([
    { name: "Node 1h:1", Role: "leader", State: "running", Term: "1,234", Applied: "34", Lag: "1" },
    { name: "Node 2h:2", Role: "voter", State: "no response", "": "away" },
  ]);
});

/** Shows the findings for node 1, whose groups with these ids have failed. */
async function openFindings(failedIds: readonly bigint[], deletions: { group: bigint }[] = []) {
  const processes = [{ id: 1n, address: "h:1", metrics: { ...common, id: 1n }, groups: { running: 9 } }];
  const nodes = create(ProcessesResponseSchema, { id: 1n, processes, directory: { deletions } });
  const failed = (id: bigint) => ({
    id,
    processId: 1n,
    state: GroupState.FAILED,
    problem: "torn",
    voters: [1n],
  });
  const page = await openPage((router) => {
    router.service(RaftHostService, {
      processes: () => nodes,
      groups: () => ({ groups: failedIds.map(failed) }),
    });
  });
  const { GroupFindings } = await import("../../../src/web/console/groups/groups-console.js");
  page.show(h(GroupFindings, { nodes }));
  return page;
}

test("gives no advice on the leftover replica of a deleted group", async () => {
  const page = await openFindings([5n, 6n], [{ group: 6n }]);
  await page.says("Group 5:");
  expect(page.text()).not.toMatch(/Groups? [\d, ]*6/);
});

test("keeps the list of a finding open while its groups change", async () => {
  const failedIds = [5n, 6n];
  const page = await openFindings(failedIds);
  await page.press("List 2 groups");
  failedIds.push(7n);
  await page.says("Groups 5, 6, 7:");
  expect(all("a").map(textOf)).toEqual(["5", "6", "7"]);
});

test("shows a paused backfill with its row and error as text", async () => {
  const error = "<img src=a/b onerror=alert(1)>";
  const failure = { table: "jobs", row: "7", error };
  const tasks = [{ kind: "backfill", name: "fill", state: "paused", groups: 1, rows: 2_500n, failure }];
  const versions = { machineVersion: DATABASE_VERSION, enabledMachineVersion: DATABASE_VERSION };
  const metrics = { ...common, ...versions, id: 1n, database: { tasks } };
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ roles: ["metrics"] }) });
    router.service(RaftMetricsService, { cluster: () => ({ id: 1n, nodes: [{ id: 1n, metrics }] }) });
  });
  await page.says("backfill fill");
  expect(rowsOf()).toContainEqual(expect.objectContaining({ Version: "1.2.3 database" }));
  expect(rowsOf()).toContainEqual({
    name: "backfill fill",
    State: "paused",
    "Rows visited": "2,500",
    "": `row 7 of table jobs has failed: ${error}`,
  });
});
