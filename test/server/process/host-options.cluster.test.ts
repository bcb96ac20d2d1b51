// Each host option reaches the part that must apply it: the disk, peers or callers.

import { basename } from "node:path";
import { createClient, createRouterTransport, type Interceptor } from "@connectrpc/connect";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { RepeatableHandler } from "../../../src/protocol/keys/repeatable-handler.js";
import { type RaftNodeOptions, SILENT } from "../../../src/raft/runtime/options.js";
import { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { BYTES_BETWEEN_CHECKS } from "../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { type Connection, connectionKey } from "../../../src/rpc/connection.js";
import { callUnary } from "../../../src/rpc/dialing/unary.js";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import type { RunningGroup } from "../../../src/server/group/open-group.js";
import { peerRoutes } from "../../../src/server/group/peer-routes.js";
import { preferredLeader } from "../../../src/server/group/preferred-leader.js";
import type { CheckedHostOptions } from "../../../src/server/process/host-options.js";
import type { HostProcess } from "../../../src/server/process/host-process.js";
import { HostIdentities } from "../../../src/server/process/peers/host-identities.js";
import { MAX_DELAY_MS, systemClock } from "../../../src/util/system-clock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { begin, SELF, start } from "../host/host.js";

/** This node is never dialled, because nothing is sent before an election. */
const OTHER = { id: 2n, address: "127.0.0.1:7002" };

afterEach(() => {
  vi.restoreAllMocks();
});

test("snapshots leave the configured disk space for the log and for commands", async () => {
  const log = { freeBytes: async () => 1_000_000, space: { reserveBytes: 100_000, minFreeBytes: 300_000 } };
  const { host } = await start(undefined, {}, undefined, { log });
  await host.shared.snapshotSpace.check("body", 900_000);
  await expect(host.shared.snapshotSpace.check("body", 900_001)).rejects.toMatchObject({ code: "noSpace" });
  expect(await host.shared.snapshotSpace.bytesForCommands()).toBe(200_000 + BYTES_BETWEEN_CHECKS);
});

test.each([
  { compaction: { snapshots: "onDemand" }, inMemory: false, mayGo: [true, true, false] },
  { compaction: { snapshots: "always" }, inMemory: false, mayGo: [false, false, false] },
  { compaction: {}, inMemory: true, mayGo: [false, false, false] },
] as const)("the latest snapshot may be dropped only if a restart does not need it: %o", async (given) => {
  const opened = vi.spyOn(SnapshotFiles, "open");
  const { groups } = await start(undefined, {
    compaction: given.compaction,
    stateMachine: () => Object.assign(new TextStateMachine(), { durableIndex: 7n, inMemory: given.inMemory }),
  });
  await groups.open(7n, begin());
  const { canDropLatest, isStateOnDisk } = opened.mock.lastCall?.[1] ?? {};
  expect([6n, 7n, 8n].map((index) => canDropLatest?.(index))).toEqual(given.mayGo);
  expect(isStateOnDisk?.()).toBe(!given.inMemory);
});

test("responses from other processes are limited to the configured size", async () => {
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    logger: SILENT,
    shutdownGraceMs: 100,
    routes: (router) =>
      router.service(KvService, { get: ({ key }) => ({ value: Buffer.alloc(key.length * 1_000) }) }),
  });
  onTestFinished(() => listener.close());
  const transportLimits = { maxMessageBytes: 20_000, maxEnvelopeBytes: 20_000 };
  const { host } = await start(undefined, {}, undefined, { transportLimits });
  const transport = host.dialer.dial(`127.0.0.1:${listener.address.port}`);
  const get = (key: string) => callUnary(transport, KvService.method.get, { key }, { timeoutMs: 20_000 });
  expect((await get("k".repeat(20))).value).toHaveLength(20_000);
  await expect(get("k".repeat(2_000))).rejects.toThrow("exceeds the limit of");
});

test("a process knows from its folder whether it has group 0 before opening it", async () => {
  const known = vi.spyOn(HostIdentities, "open");
  const dataDir = temporaryFolder();
  const first = await start(dataDir);
  await first.groups.open(0n, begin());
  await first.groups.close();
  await start(dataDir);
  expect(known.mock.calls.map(([{ hasGroup0 }]) => ({ hasGroup0 }))).toEqual([
    { hasGroup0: false },
    { hasGroup0: true },
  ]);
});

test("a silent process counts as lost after the configured election timeout", async () => {
  const every = vi.spyOn(systemClock, "every");
  // A multiple of 100 ms would run on the shared timer.
  const electionTimeoutMs = 40_000_100;
  const { groups } = await start(undefined, {}, undefined, { electionTimeoutMs });
  await groups.open(7n, begin());
  // Each process is pinged four times per timeout.
  expect(Math.max(...every.mock.calls.map(([periodMs]) => periodMs))).toBe(electionTimeoutMs / 4);
});

test.each([
  [undefined, 2_000],
  [70, 70],
  [Number.POSITIVE_INFINITY, MAX_DELAY_MS],
])("close() drains calls according to shutdownGraceMs: %s", async (shutdownGraceMs, expectedMs) => {
  const { groups } = await start(undefined, {}, undefined, { shutdownGraceMs });
  const { calls } = (await groups.open(7n, begin())).started;
  const drain = vi.spyOn(calls, "drain");
  await groups.close();
  expect(drain.mock.calls).toEqual([[expectedMs]]);
});

test("the preferred leader times out first, and group 0 never sleeps", async () => {
  const started = vi.spyOn(RaftNode, "start");
  const { groups } = await start();
  const isFirst = new Set<boolean>();
  for (const id of [0n, 1n, 2n, 3n, 4n]) {
    await groups.open(id, begin([SELF, OTHER]));
    const options = started.mock.lastCall?.[0];
    expect(options?.liveness !== undefined).toBe(id > 0n);
    if (id === 0n) continue;
    const isPreferred = preferredLeader(id, [SELF.id, OTHER.id], () => true) === SELF.id;
    expect(options?.raft?.minElectionTick).toBe(isPreferred ? 10 : 13);
    isFirst.add(isPreferred);
  }
  expect(isFirst.size).toBe(2);
});

test.each([
  { isWatched: undefined, isAlwaysAwaited: true },
  { isWatched: true, isAlwaysAwaited: true },
  { isWatched: false, isAlwaysAwaited: false },
])("a node is notified of commits at once if it has watchers or calls: %o", async (given) => {
  const started = vi.spyOn(RaftNode, "start");
  const { groups } = await start(undefined, {
    stateMachine: () => Object.assign(new TextStateMachine(), { isWatched: given.isWatched }),
  });
  const { group } = await groups.open(7n, begin());
  const isAwaited = () => started.mock.lastCall?.[0].isAwaited?.();
  expect(isAwaited()).toBe(given.isAlwaysAwaited);
  const reading = group.read(() => "seen", { consistency: "serializable" });
  expect(isAwaited()).toBe(true);
  expect(await reading).toBe("seen");
});

type ChosenOptions = Required<Omit<GroupOptions<TextStateMachine>, "stateMachine" | "onOpen">>;

interface Opened {
  readonly open: RunningGroup<TextStateMachine>;
  /** The options that the node was started with. */
  readonly node: RaftNodeOptions | undefined;
  /** The folder passed to the state machine. */
  readonly dir: string;
}

const mounted: RaftNode[] = [];
const routes: ChosenOptions["routes"] = ({ node }) => {
  mounted.push(node);
  return () => {};
};
/** The write fails because the group has no leader. */
const errorOfWrite = ({ open }: Opened): Promise<unknown> =>
  open.group.write("word").catch((error: unknown) => error);

/** For each group option, a non-default value and a function that finds the value in effect. */
const FOUND: {
  readonly [K in keyof ChosenOptions]: readonly [ChosenOptions[K], (opened: Opened) => unknown];
} = {
  stateDir: ["words", ({ dir }) => basename(dir)],
  routes: [
    routes,
    ({ open }) => {
      open.services();
      return mounted.includes(open.group.node) ? routes : undefined;
    },
  ],
  tickIntervalMs: [777, ({ node }) => node?.tickIntervalMs],
  raft: [{ electionTick: 20 }, ({ node }) => ({ electionTick: node?.raft?.electionTick })],
  leaseReads: [true, ({ node }) => node?.leaseReads],
  fastFailover: [false, ({ node }) => node?.fastFailover],
  comparison: [{ mode: "report" }, ({ node }) => node?.comparison],
  nodeLimits: [{ maxProposalBytes: 7 }, ({ node }) => node?.limits],
  compaction: [{ keepEntries: 9 }, ({ node }) => node?.compaction],
  callBudget: [
    { defaultDeadlineMs: 50 },
    async (opened) => {
      const [, defaultDeadlineMs] = /within (\d+) ms/.exec(String(await errorOfWrite(opened))) ?? [];
      return { defaultDeadlineMs: Number(defaultDeadlineMs) };
    },
  ],
  forwarding: [
    "refuse",
    async (opened) =>
      String(await errorOfWrite(opened)).includes("is not the leader") ? "refuse" : "forward",
  ],
  ownRequestIds: [
    true,
    async ({ open }) => {
      const write = () => open.group.write("word", { deadlineMs: 50 }).catch(String);
      return !String(await new RepeatableHandler("Touch").run(write)).includes("IDEMPOTENT");
    },
  ],
};

test.each(Object.entries(FOUND))("a group uses the configured %s", async (name, [value, find]) => {
  const started = vi.spyOn(RaftNode, "start");
  const option: object = { [name]: value };
  let dir = "";
  const { groups } = await start(undefined, {
    ...option,
    stateMachine: (given) => {
      dir = given;
      return new TextStateMachine();
    },
  });
  const open = await groups.open(7n, begin([SELF, OTHER]));
  expect(await find({ open, node: started.mock.lastCall?.[0], dir })).toEqual(value);
});

test("all groups of a process share one tick timer", async () => {
  const every = vi.spyOn(systemClock, "every");
  const { groups } = await start(undefined, { tickIntervalMs: 777 });
  for (const id of [7n, 8n, 9n]) await groups.open(id, begin([SELF, OTHER]));
  expect(every.mock.calls.filter(([periodMs]) => periodMs === 777)).toHaveLength(1);
});

const CLEAR = { isEncrypted: false, isCertified: false, certificateNames: [] };
const CERTIFIED = { isEncrypted: true, isCertified: true, certificateNames: ["node-2"] };
/** The connections that node 2 may use. */
const CONNECTIONS = {
  here: { remoteAddress: "127.0.0.1", ...CLEAR },
  clear: { remoteAddress: "10.0.0.9", ...CLEAR },
  certified: { remoteAddress: "10.0.0.9", ...CERTIFIED },
};

/** Returns a function that sends a message with only node 2's identity. */
function nodeTwo(host: HostProcess, connection: Connection) {
  const comeBy: Interceptor = (next) => (request) => {
    request.contextValues.set(connectionKey, connection);
    return next(request);
  };
  const transport = createRouterTransport(peerRoutes(host), { router: { interceptors: [comeBy] } });
  const client = createClient(PlacementCenterService, transport);
  return async (headers: Readonly<Record<string, string>> = {}) =>
    client
      .sendRaftMessage({}, { headers: { "raft-cluster-id": "hosted", "raft-from": "2", ...headers } })
      .then(
        () => true,
        () => false,
      );
}

test("accepts peers only on connections that the options allow", async () => {
  const { host } = await start();
  const welcome = async (change: Pick<CheckedHostOptions, "insecurePeers" | "tls">) => {
    const changed = { ...host, options: { ...host.options, ...change } };
    const checks = Object.entries(CONNECTIONS).map(async ([name, connection]) =>
      (await nodeTwo(changed, connection)()) ? name : [],
    );
    return (await Promise.all(checks)).flat();
  };
  const tls = { certFile: "node.crt", keyFile: "node.key" };
  expect(await welcome({})).toEqual(["here", "certified"]);
  expect(await welcome({ insecurePeers: true })).toEqual(["here", "clear", "certified"]);
  expect(await welcome({ tls: { ...tls, peerNames: ["node-2"] } })).toEqual(["certified"]);
  expect(await welcome({ tls: { ...tls, peerNames: ["node-3"] } })).toEqual([]);
});

test("learns a peer's address and incarnation, but ignores an older duplicate", async () => {
  const { host, groups } = await start();
  await groups.open(7n, begin([SELF, OTHER]));
  const { transport } = host.network;
  const runs = vi.spyOn(transport, "observeIncarnation").mockImplementation(() => {});
  const places = vi.spyOn(transport, "learnAddress").mockImplementation(() => {});
  const send = nodeTwo(host, CONNECTIONS.here);
  for (const run of ["first", "second", "first", "second"])
    expect(await send({ "raft-incarnation": run, "raft-address": OTHER.address })).toBe(true);
  expect(runs.mock.calls).toEqual(["first", "second", "second"].map((run) => [OTHER.id, run]));
  expect(places.mock.lastCall).toEqual([OTHER.id, OTHER.address]);
});

test("a group is not ready while its process's disk rejects writes", async () => {
  const { host, groups } = await start();
  const { services } = await groups.open(7n, begin([SELF, OTHER]));
  const disk = async () => (await services().readiness.check()).checks.find(({ name }) => name === "disk");
  expect(await disk()).toMatchObject({ ok: true });
  vi.spyOn(host.monitors.diskProbe, "probe").mockRejectedValue(new Error("EIO"));
  expect(await disk()).toMatchObject({ ok: false, detail: "EIO" });
});
