// Where nodes keep their local token, and how nodes and commands with different tokens, or with none, work together.

import { randomUUID } from "node:crypto";
import {
  chmodSync,
  chownSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { forwardToLeader } from "../../../src/index.js";
import type { AccessOptions } from "../../../src/server/security/access-options.js";
import { openLocalToken, readLocalToken } from "../../../src/server/security/local-token.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { expose, shop, startShop, startShopNode } from "../../database/client/shop.js";
import { addressesFor, quickOptions, startCluster, startHost, startWords } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const hasModes = process.platform !== "win32";

function useHome(home = temporaryFolder()): string {
  vi.stubEnv("HOME", home);
  vi.stubEnv("USERPROFILE", home);
  onTestFinished(() => void vi.unstubAllEnvs());
  return home;
}

const transportTo = (address: string) => createGrpcTransport({ baseUrl: `http://${address}` });
const scan = (address: string, ...flags: string[]) =>
  runInProcess("table", "scan", "stock", "-e", address, "--deadline-ms", "60000", ...flags);

test("the nodes and commands of a user share one token in the home folder", () => {
  const folder = join(useHome(), ".raft-node");
  expect(readLocalToken()).toBeUndefined();
  const first = openLocalToken(temporaryFolder());
  expect(first.file).toBe(join(folder, "local.token"));
  expect(openLocalToken(temporaryFolder())).toEqual(first);
  expect(readLocalToken()).toBe(first.token);
  expect(readdirSync(folder)).toEqual(["local.token"]);
});

test.runIf(hasModes)("only its user can read the token, even after its rights were widened", () => {
  useHome();
  const { file = "" } = openLocalToken(temporaryFolder());
  expect(statSync(file).mode & 0o777).toBe(0o600);
  chmodSync(file, 0o664);
  openLocalToken(temporaryFolder());
  expect(statSync(file).mode & 0o777).toBe(0o600);
});

test.runIf(hasModes).for(["a token", "another text"])(
  "a link to %s leaves its target's mode alone",
  (kind) => {
    useHome();
    const { token, file = "" } = openLocalToken(temporaryFolder());
    const target = join(temporaryFolder(), "target");
    writeFileSync(target, kind === "a token" ? token : "two words");
    chmodSync(target, 0o644);
    rmSync(file);
    symlinkSync(target, file);
    expect(readLocalToken()).toBe(kind === "a token" ? token : undefined);
    expect(statSync(target).mode & 0o777).toBe(0o644);
  },
);

test.runIf(hasModes)("a link whose target is missing is named, and serves once the target is there", () => {
  useHome();
  const { token, file = "" } = openLocalToken(temporaryFolder());
  const target = join(temporaryFolder(), "target");
  rmSync(file);
  symlinkSync(target, file);
  const onSkipped = vi.fn();
  expect(openLocalToken(temporaryFolder(), onSkipped).file).not.toBe(file);
  expect(onSkipped.mock.calls).toEqual([[file, "it links to a file that does not exist"]]);
  writeFileSync(target, token);
  expect(openLocalToken(temporaryFolder())).toEqual({ token, file });
});

test.runIf(process.geteuid?.() === 0)(
  "root's token is used, and another user's is named with its owner",
  () => {
    useHome();
    const { token, file = "" } = openLocalToken(temporaryFolder());
    const geteuid = vi.spyOn(process, "geteuid").mockReturnValue(10_001);
    onTestFinished(() => geteuid.mockRestore());
    expect(readLocalToken()).toBe(token);
    chownSync(file, 10_002, 0);
    const onSkipped = vi.fn();
    expect(openLocalToken(temporaryFolder(), onSkipped).token).not.toBe(token);
    expect(onSkipped.mock.calls).toEqual([[file, "it belongs to the user 10002"]]);
  },
);

test.for<[string, (home: string) => void]>([
  ["does not exist", (home) => useHome(join(home, "missing"))],
  [
    "has a file without a token",
    (home) => {
      mkdirSync(join(home, ".raft-node"));
      writeFileSync(join(home, ".raft-node", "local.token"), "");
    },
  ],
])("the token is kept in the data folder if the home folder %s", ([, spoil]) => {
  spoil(useHome());
  const dataDir = temporaryFolder();
  const { token, file = "" } = openLocalToken(dataDir);
  expect(file).toBe(join(dataDir, "local.token"));
  expect(readFileSync(file, "utf8").trim()).toBe(token);
  expect(openLocalToken(dataDir).token).toBe(token);
});

test("the command sends the token by itself, and tells another user where it is", async () => {
  const file = join(useHome(), ".raft-node", "local.token");
  const { address } = await startShop();
  expect(await scan(address)).toMatchObject({ status: 0 });
  useHome();
  expect((await scan(address)).notes).toMatch(/~\/.raft-node\/local.token.*--token-file/);
  expect(await scan(address, "--token-file", file)).toMatchObject({ status: 0 });
});

test("a node with tokens takes the command's local token for none", async () => {
  useHome();
  openLocalToken(temporaryFolder());
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, tokenLines(createToken("me", ["admin"])).join("\n"));
  const closed = await startShop({ access: { tokensFile } });
  expect((await scan(closed.address)).notes).toContain("requires an access token");
  const open = await startShop({
    access: { tokensFile, anonymous: true },
    expose: { ...expose, authorize: () => true },
  });
  const called = await runInProcess("call", "drop", '"tea"', "-e", open.address, "--deadline-ms", "60000");
  expect(called).toMatchObject({ status: 0 });
});

test("nodes of different users form a cluster, and accept each other's operators", async () => {
  const members = await addressesFor(2);
  useHome();
  const first = await startShopNode(members[0], members);
  useHome();
  await startShopNode(members[1], members);
  await first.commands.note("written");
  expect(await scan(members[0].address)).toMatchObject({ status: 0 });
  useHome();
  openLocalToken(temporaryFolder());
  expect((await scan(members[0].address)).notes).toContain("expose does not cover");
});

test("a member without a limit keeps the peers' RPCs open, but not the tables, until it has one too", async () => {
  useHome();
  const members = await addressesFor(2);
  const limited = await startShopNode(members[0], members);
  const unlimited = await startShopNode(members[1], members, { expose: undefined });
  await limited.commands.note("written");
  const openAccess = async () =>
    (await createClient(RaftMetricsService, transportTo(members[0].address)).metrics({})).openAccess;
  expect(await openAccess()).toContain("act as a node");
  useHome();
  expect((await scan(members[0].address)).notes).toContain("expose does not cover");
  await unlimited.close();
  await expect.poll(openAccess).toBeUndefined();
});

/** Returns the codes with which a caller without a token is answered: by a service that has no handlers, and by the admin service. */
async function codesOfGuest(address: string): Promise<string[]> {
  const transport = transportTo(address);
  const calls = [
    createClient(PlacementService, transport).createTopic({}),
    Readable.from(createClient(RaftAdminService, transport).downloadSnapshot({})).toArray(),
  ];
  return Promise.all(
    calls.map((call) =>
      call.then(
        () => "served",
        (error: unknown) => Code[ConnectError.from(error).code],
      ),
    ),
  );
}

test.for<[string, AccessOptions, string[]]>([
  ["routes keep the state from a caller without a token", {}, ["Unimplemented", "PermissionDenied"]],
  [
    "serviceRoles close a service without expose or tokens",
    { serviceRoles: { [PlacementService.typeName]: ["admin"] } },
    ["PermissionDenied", "PermissionDenied"],
  ],
  ["anonymous opens the state beside routes", { anonymous: true }, ["Unimplemented", "served"]],
])("%s, on a node and on a host", async ([, access, codes]) => {
  useHome();
  const [ofNode, ofHost] = await addressesFor(2);
  const routes = () => (router: ConnectRouter) => void router.service(PlacementService, {});
  const node = await startWords(ofNode, { ...quickOptions([ofNode]), access, routes });
  const group = () => ({ stateMachine: () => new TextStateMachine(), tickIntervalMs: 10, routes });
  const host = await startHost(ofHost, { access, group });
  for (const replica of [node, await host.createGroup({ id: 0, members: [ofHost] })])
    await replica.write("secret", { deadlineMs: 60_000 });
  expect(await codesOfGuest(ofNode.address)).toEqual(codes);
  expect(await codesOfGuest(ofHost.address)).toEqual(codes);
});

test.for([
  {
    nodes: "with routes",
    routes: () => (router: ConnectRouter) => void router.service(PlacementService, {}),
  },
  { nodes: "without a limit", routes: undefined },
])("the steps that add tokens to nodes $nodes stop no write, and open nothing", async ({ routes }) => {
  useHome();
  const [tokensFile, peerTokenFile] = [join(temporaryFolder(), "tokens"), join(temporaryFolder(), "peer")];
  const peer = createToken("nodes", ["peer"]);
  writeFileSync(tokensFile, tokenLines(peer).join("\n"));
  writeFileSync(peerTokenFile, peer.token, { mode: 0o600 });
  const members = await addressesFor(3);
  const places = members.map((at) => ({ at, dataDir: temporaryFolder() }));
  const start = ({ at, dataDir }: (typeof places)[number], access: AccessOptions) =>
    startWords(at, { ...quickOptions(members), dataDir, routes, access });
  const nodes = await Promise.all(places.map((place) => start(place, {})));
  await nodes[0]?.write("first");
  for (const access of [{ peerTokenFile }, { peerTokenFile, tokensFile }]) {
    for (const [at, place] of places.entries()) {
      await nodes[at]?.close();
      nodes[at] = await start(place, access);
      await nodes[at].write("next", { idempotencyKey: randomUUID() });
      const [, backup] = await codesOfGuest(place.at.address);
      if ("tokensFile" in access) expect(backup).toBe("Unauthenticated");
      else if (routes !== undefined) expect(backup).toBe("PermissionDenied");
    }
  }
});

test("a node in the program's own server keeps its state from the callers of that server", async () => {
  useHome();
  const [at] = await addressesFor(1);
  const node = await startWords(at, { ...quickOptions([at]), listen: false, advertise: at.address });
  const server = await SERVERS.connectNodeAdapter(node.adapterOptions(), node.address.port);
  onTestFinished(() => server.close());
  expect(await codesOfGuest(at.address)).toEqual(["Unimplemented", "PermissionDenied"]);
});

test("a guest's call to an own service stays a guest's at the leader, and keeps the guest's header", async () => {
  useHome();
  const { endpoints, replica } = await startCluster(2, {
    machine: shop,
    expose,
    routes: (group) => (router) => {
      const service = forwardToLeader(group, PlacementService, {
        createTopic(_, context) {
          context.responseHeader.set("x-roles", group.identify(context).roles.join());
          context.responseHeader.set("x-header", context.requestHeader.get("authorization") ?? "");
          return {};
        },
      });
      router.service(PlacementService, service);
    },
  });
  await replica.commands.note("written");
  for (const address of endpoints) {
    const seenWith = async (headers: Record<string, string>) => {
      let seen = new Headers();
      const onHeader = (received: Headers) => {
        seen = received;
      };
      await createClient(PlacementService, transportTo(address)).createTopic({}, { headers, onHeader });
      return { roles: seen.get("x-roles"), header: seen.get("x-header") };
    };
    const guest = await seenWith({});
    expect(guest.roles).toBe("client,metrics");
    expect(guest.header).not.toContain(readLocalToken());
    const authorization = "Bearer of.the.application";
    expect(await seenWith({ authorization })).toEqual({ roles: "client,metrics", header: authorization });
    expect((await seenWith({ authorization: `Bearer ${readLocalToken()}` })).roles).toContain("admin");
  }
});
