// RaftAdminService and RaftClientService on fake nodes, without sockets: which node runs each call, which addresses are probed,
// and how downloads release their resources.

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { type Client, createClient, createRouterTransport, type Transport } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { type ChangeMembershipRequestSchema, RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { newConfState, newSnapshot } from "../../../src/raft/core/messages.js";
import type { RoutedNode } from "../../../src/raft/routing/leader-router.js";
import { membershipOf } from "../../../src/raft/runtime/membership/membership.js";
import type { SnapshotReader } from "../../../src/raft/runtime/ports/snapshot-store.js";
import type { PeerDialer } from "../../../src/rpc/dialing/peer-dialer.js";
import type { AdministeredNode } from "../../../src/server/services/admin-service.js";
import { clientRoutes, type WritableNode } from "../../../src/server/services/client-service.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { membershipCalls } from "../../../src/server/services/membership/membership-calls.js";
import { SnapshotDownloads } from "../../../src/server/services/snapshot-download.js";
import { adminRoutes } from "../../../src/start/admin-routes.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { crc32 } from "../../../src/util/checksum.js";
import { refusalOf } from "../../support/calls.js";
import { contextOf } from "./fakes.js";

const IDS = [1n, 2n, 3n];
const addressOf = (id: bigint) => `h${id}:1`;
const CONF_STATE = newConfState({ voters: [1n, 2n], learners: [3n] });
/** Node 3 has an address without a port, which an earlier version accepted. */
const OLD_ADDRESS = "h3";
const ADDRESSES = new Map([...IDS.map((id): [bigint, string] => [id, addressOf(id)]), [3n, OLD_ADDRESS]]);
const MEMBERSHIP = membershipOf(CONF_STATE, 7n, ADDRESSES);

const BODY = Buffer.alloc(600 * 1024, "body");
const DESCRIPTOR = create(SnapshotDescriptorSchema, { sizeBytes: BigInt(BODY.length), crc32: crc32(BODY) });
const SNAPSHOT = newSnapshot(9n, 2n, CONF_STATE, toBinary(SnapshotDescriptorSchema, DESCRIPTOR));

const reader: SnapshotReader = {
  sizeBytes: BODY.length,
  read: async (offset, maxBytes) => BODY.subarray(offset, offset + maxBytes),
  close: async () => {},
};

/** What routing asks of a node that neither sleeps nor waits for its cluster. */
const QUIET_INTERNALS: NonNullable<RoutedNode["internals"]> = {
  waitingFor: undefined,
  awaitedVoters: undefined,
  copyWarning: undefined,
  forming: { enable() {}, ignoresPeers: false, refusal: undefined },
  wake() {},
  markInUse() {},
  watchProgress: () => () => {},
};

/** A fake node that only records its calls. */
function recordingNode(id: bigint) {
  const done: string[] = [];
  const record = async <T>(response: T, method: string, ...given: readonly unknown[]): Promise<T> => {
    const shown = JSON.stringify(given, (name, value: unknown) => {
      if (["signal", "ending", "$typeName"].includes(name)) return undefined;
      // Slow operations get a longer deadline than ordinary calls.
      if (name === "deadlineMs") return Number(value) > 60_000 ? "long" : undefined;
      return typeof value === "bigint" ? `${value}` : value;
    });
    done.push(`${method} ${shown}`);
    return response;
  };
  const node: AdministeredNode & WritableNode & RoutedNode = {
    id,
    isLeader: id === 1n,
    leaderId: 1n,
    leaderAddress: addressOf(1n),
    clusterId: "c",
    membership: MEMBERSHIP,
    on: () => () => {},
    readIndex: async () => 9n,
    initialize: (...given) => record(MEMBERSHIP, "initialize", ...given),
    addLearner: (...given) => record(MEMBERSHIP, "addLearner", ...given),
    promote: (...given) => record(MEMBERSHIP, "promote", ...given),
    removeNode: (...given) => record(MEMBERSHIP, "removeNode", ...given),
    updateAddress: (...given) => record(MEMBERSHIP, "updateAddress", ...given),
    transferLeadership: (...given) => record(2n, "transferLeadership", ...given),
    takeSnapshot: (...given) => record(SNAPSHOT, "takeSnapshot", ...given),
    compact: (...given) => record({ firstIndex: 4n, fileBytes: 5, freeBytes: 6 }, "compact", ...given),
    rebuildState: (...given) =>
      record(
        { rebuilt: true, comparison: { index: 9n, majority: IDS, differing: [] } },
        "rebuildState",
        ...given,
      ),
    propose: (data) => record({ index: 9n, result: data }, "propose", [...data]),
    internals: {
      changeMembershipTo: (...given) => record(MEMBERSHIP, "changeMembershipTo", ...given),
      openSnapshot: (...given) => record({ snapshot: SNAPSHOT, body: reader }, "openSnapshot", ...given),
      inspectState: ({ buckets }) => {
        done.push(`inspectState ${[...buckets]}`);
        return () => {};
      },
      ...QUIET_INTERNALS,
    },
  };
  return { node, done };
}

interface ProbedNode {
  readonly id: bigint;
  readonly clusterId?: string;
  readonly commandFormat?: number;
  readonly typedMachineFormat?: number;
}

/** Creates a group of leader 1 and follower 2. `nodeAt` returns the node at a probed address. */
function groupOf(nodeAt: (address: string) => ProbedNode | undefined = () => undefined) {
  const dialed: string[] = [];
  const transports = new Map<string, Transport>();
  const dial = (address: string): Transport => transports.get(address) ?? createRouterTransport(() => {});
  const dialer: PeerDialer = {
    dial,
    dialAnew: (address) => {
      dialed.push(address);
      return createRouterTransport(({ service }) => {
        service(RaftMetricsService, {
          metrics: () => {
            const response = nodeAt(address);
            if (response === undefined) throw new Error("no node responds");
            return { clusterId: "c", ...response };
          },
        });
      });
    },
    neverSent: () => false,
  };
  const stateMachine = { appliedIndex: 9n, query: async (query: Uint8Array) => query };
  const members = [1n, 2n].map((id) => {
    const { node, done } = recordingNode(id);
    let level = "info";
    const logLevel = {
      levels: ["info", "debug"],
      current: async () => level,
      change: async (next: string) => {
        done.push(`logLevel ${next}`);
        level = next;
      },
    };
    const calls = new LeaderCalls({ node, dialer, clock: new ManualClock() });
    const mounts = [
      adminRoutes({ node, calls, dialer, logLevel, commandFormat: () => 3, typedMachineFormat: () => 2 }),
      clientRoutes({ node, calls, stateMachine }),
    ];
    const openPort = () =>
      createRouterTransport((router) => {
        for (const mount of mounts) mount(router);
      });
    const transport = openPort();
    transports.set(addressOf(id), transport);
    const changes = membershipCalls({
      node,
      calls,
      dialer,
      commandFormat: () => 3,
      typedMachineFormat: () => 2,
    });
    return { done, transport, openPort, changes, admin: createClient(RaftAdminService, transport) };
  });
  const [leader, follower] = members;
  if (leader === undefined || follower === undefined) throw new Error("the group needs two members");
  return { leader, follower, dialed, stateMachine };
}

const expectedNode = (address: string): ProbedNode => ({
  id: BigInt(address.slice(1, -2)),
  commandFormat: 3,
  typedMachineFormat: 2,
});

type Admin = Client<typeof RaftAdminService>;

interface AdminCall {
  readonly runsOn: "leader" | "called node";
  readonly call: (admin: Admin) => Promise<unknown>;
  readonly done: string;
}

const at = (id: bigint) => ({ nodeId: id, address: addressOf(id) });
const CALLS: Readonly<Record<string, AdminCall>> = {
  initialize: {
    runsOn: "called node",
    call: (admin) =>
      admin.initialize({
        members: [
          { id: 1n, address: "h1:1" },
          { id: 2n, address: "h2:1", learner: true },
        ],
      }),
    done: 'initialize [[{"id":"1","address":"h1:1","learner":false},{"id":"2","address":"h2:1","learner":true}],{}]',
  },
  addLearner: {
    runsOn: "leader",
    call: (admin) => admin.addLearner(at(4n)),
    done: 'addLearner ["4","h4:1",{"force":false}]',
  },
  promoteLearner: {
    runsOn: "leader",
    call: (admin) => admin.promoteLearner({ nodeId: 3n, force: true }),
    done: 'promote ["3",{"force":true}]',
  },
  removeNode: {
    runsOn: "leader",
    call: (admin) => admin.removeNode({ nodeId: 2n, force: true }),
    done: 'removeNode ["2",{"force":true,"handOver":true}]',
  },
  changeMembership: {
    runsOn: "leader",
    call: (admin) => admin.changeMembership({ members: [{ id: 1n }] }),
    done: 'changeMembershipTo [[{"id":"1","address":"","learner":false}],{"force":false,"handOver":true}]',
  },
  updateAddress: {
    runsOn: "leader",
    call: (admin) => admin.updateAddress({ ...at(2n), force: true }),
    done: 'updateAddress ["2","h2:1",{"force":true}]',
  },
  transferLeader: {
    runsOn: "leader",
    call: (admin) => admin.transferLeader({ nodeId: 2n }),
    done: 'transferLeadership ["2",{}]',
  },
  takeSnapshot: {
    runsOn: "called node",
    call: (admin) => admin.takeSnapshot({}),
    done: 'takeSnapshot [{"deadlineMs":"long"}]',
  },
  compact: {
    runsOn: "called node",
    call: (admin) => admin.compact({ upToIndex: 8n, file: true }),
    done: 'compact [{"deadlineMs":"long","upTo":"8","file":true}]',
  },
  logLevel: {
    runsOn: "called node",
    call: (admin) => admin.logLevel({ level: "debug" }),
    done: "logLevel debug",
  },
  inspectState: {
    runsOn: "called node",
    call: async (admin) =>
      (
        await admin
          .inspectState({ buckets: [7] })
          [Symbol.asyncIterator]()
          .next()
      ).value,
    done: "inspectState 7",
  },
  rebuildState: {
    runsOn: "called node",
    call: (admin) => admin.rebuildState({ force: true }),
    done: 'rebuildState [{"deadlineMs":"long","force":true}]',
  },
  downloadSnapshot: {
    runsOn: "called node",
    call: async (admin) => {
      const parts: unknown[] = [];
      for await (const { part } of admin.downloadSnapshot({ take: true })) parts.push(part.case);
      return parts;
    },
    done: 'openSnapshot [{"take":true,"deadlineMs":"long"}]',
  },
};

describe("an administrative call", () => {
  // Skipping involves every member, and reading needs a typed machine, so test/server covers them.
  test.each(
    RaftAdminService.methods
      .map(({ localName }) => localName)
      .filter((name) => !name.startsWith("skipEntry") && name !== "readState"),
  )("%s runs once, on the right node", async (name) => {
    const known = CALLS[name];
    if (known === undefined) throw new Error(`CALLS has no entry for ${name}`);
    const { runsOn, call, done } = known;
    const direct = groupOf(expectedNode);
    const response = await call(direct.leader.admin);
    expect([direct.leader.done, direct.follower.done]).toEqual([[done], []]);

    const viaFollower = groupOf(expectedNode);
    expect(await call(viaFollower.follower.admin)).toEqual(response);
    const runner = runsOn === "leader" ? viaFollower.leader : viaFollower.follower;
    expect(runner.done).toEqual([done]);
    expect([...viaFollower.leader.done, ...viaFollower.follower.done]).toHaveLength(1);
  });

  test("treats an omitted index as all entries, and an omitted target as any voter", async () => {
    const { leader, follower } = groupOf(expectedNode);
    await leader.admin.transferLeader({});
    await follower.admin.compact({});
    await follower.admin.downloadSnapshot({})[Symbol.asyncIterator]().next();
    expect(leader.done).toEqual(["transferLeadership [null,{}]"]);
    expect(follower.done).toEqual([
      'compact [{"deadlineMs":"long","file":false}]',
      'openSnapshot [{"take":false,"deadlineMs":"long"}]',
    ]);
    // An empty request reports the current level without changing it.
    expect(await leader.admin.logLevel({})).toMatchObject({ level: "info", levels: ["info", "debug"] });
    await leader.admin.logLevel({ level: "debug" });
    expect(await leader.admin.logLevel({})).toMatchObject({ level: "debug" });
    expect(leader.done.slice(1)).toEqual(["logLevel debug"]);
  });

  test("is rejected before it reaches a node if an argument is invalid", async () => {
    const { leader, dialed } = groupOf(expectedNode);
    const nowhere = { nodeId: 4n, address: "nowhere" };
    const { admin, done } = leader;
    for (const call of [
      admin.initialize({ members: [{ id: 0n, address: "h1:1" }] }),
      admin.initialize({ members: [{ id: 1n, address: "nowhere" }] }),
      admin.addLearner(nowhere),
      admin.addLearner(at(0n)),
      admin.addLearner({ ...nowhere, force: true }),
      admin.updateAddress(nowhere),
      admin.updateAddress(at(0n)),
      admin.promoteLearner({}),
      admin.removeNode({}),
      admin.changeMembership({}),
      admin.changeMembership({ members: [{ id: 1n }, { id: 2n, address: "nowhere" }], force: true }),
      admin.logLevel({ level: "loud" }),
    ]) {
      expect((await refusalOf(call)).reason).toBe("invalidArgument");
    }
    expect([done, dialed]).toEqual([[], []]);
  });
});

describe("a member's address", () => {
  test("is probed only if it is new", async () => {
    const { leader, dialed } = groupOf((address) => ({
      id: BigInt(address.slice(1, 2)),
      commandFormat: 3,
      typedMachineFormat: 2,
    }));
    // A member is absent, has its current address implicitly or explicitly, or has a new address.
    const choices = (id: bigint) => [undefined, "", ADDRESSES.get(id), `h${id}:2`];
    for (const one of choices(1n)) {
      for (const three of choices(3n)) {
        for (const four of [undefined, "h4:1"]) {
          for (const force of [false, true]) {
            const members: NonNullable<MessageInitShape<typeof ChangeMembershipRequestSchema>["members"]> = [
              { id: 2n },
              ...(one === undefined ? [] : [{ id: 1n, address: one }]),
              ...(three === undefined ? [] : [{ id: 3n, address: three, learner: true }]),
              ...(four === undefined ? [] : [{ id: 4n, address: four }]),
            ];
            dialed.length = 0;
            await leader.admin.changeMembership({ members, force });
            const elsewhere = [one, three].filter((address) => address?.endsWith(":2"));
            const expected = [...elsewhere, ...(four === undefined ? [] : [four])];
            expect(dialed, JSON.stringify([one, three, four, force])).toEqual(expected);
          }
        }
      }
    }
  });

  test("is not probed if it is unchanged", async () => {
    const { leader, dialed } = groupOf();
    await leader.admin.updateAddress({ nodeId: 3n, address: OLD_ADDRESS });
    expect([leader.done, dialed]).toEqual([[`updateAddress ["3","${OLD_ADDRESS}",{"force":false}]`], []]);
  });

  test.each<[string, ProbedNode | undefined, RegExp, "may be forced" | "never"]>([
    ["a server that is not a node", undefined, /does not identify itself as a node/, "may be forced"],
    [
      "another node",
      { id: 5n, commandFormat: 3, typedMachineFormat: 2 },
      /node 5 responds there/,
      "may be forced",
    ],
    [
      "a node of another cluster",
      { id: 4n, clusterId: "d", commandFormat: 3, typedMachineFormat: 2 },
      /a node of cluster "d"/,
      "may be forced",
    ],
    [
      "an older version",
      { id: 4n, commandFormat: 2, typedMachineFormat: 2 },
      /runs an older version/,
      "never",
    ],
    [
      "a version with an older format of typed machines",
      { id: 4n, commandFormat: 3 },
      /runs an older version/,
      "never",
    ],
    ["a version that reports no format", { id: 4n }, /runs an older version/, "never"],
  ])("is rejected by every call if it belongs to %s", async (_, nodeAt, problem, whenForced) => {
    const { leader } = groupOf(() => nodeAt);
    const { admin, done } = leader;
    const calls = (force: boolean) => [
      admin.addLearner({ ...at(4n), force }),
      admin.updateAddress({ ...at(4n), force }),
      admin.changeMembership({ members: [{ id: 1n }, { id: 4n, address: addressOf(4n) }], force }),
    ];
    for (const call of [...calls(false), ...(whenForced === "never" ? calls(true) : [])]) {
      expect(await refusalOf(call)).toEqual({
        reason: "membershipRefused",
        message: expect.stringMatching(problem),
      });
    }
    expect(done).toEqual([]);
    // A lookup by address alone accepts any node of this cluster.
    const found = leader.changes.idAt(addressOf(4n), contextOf());
    if (nodeAt?.id === 5n) expect(await found).toBe(5n);
    else expect((await refusalOf(found)).message).toMatch(problem);
    if (whenForced === "never") return;
    await Promise.all(calls(true));
    expect(done).toHaveLength(3);
  });
});

describe("a query", () => {
  test("reports the index that was applied when it began", async () => {
    const { follower, stateMachine } = groupOf();
    stateMachine.query = async (query) => {
      await Promise.resolve();
      stateMachine.appliedIndex += 1n;
      return query;
    };
    const client = createClient(RaftClientService, follower.transport);
    expect(await client.read({ query: Uint8Array.of(7) })).toMatchObject({
      applied: 9n,
      result: Uint8Array.of(7),
    });
    expect((await client.read({})).applied).toBe(10n);
  });
});

describe("a download that ends early", () => {
  type Step = "snapshot" | "description" | "first chunk" | "last chunk";
  const STEPS: readonly Step[] = ["snapshot", "description", "first chunk", "last chunk"];
  const MAX_DOWNLOADS = 4;

  function setUp() {
    const state = { failing: undefined as Step | undefined, open: 0 };
    const failAt = (step: Step) => {
      if (state.failing === step) throw new Error(`no ${step}`);
    };
    const body: SnapshotReader = {
      ...reader,
      read: async (offset, maxBytes) => {
        const chunk = await reader.read(offset, maxBytes);
        if (offset === 0) failAt("first chunk");
        if (offset + chunk.length === BODY.length) failAt("last chunk");
        return chunk;
      },
      close: async () => {
        state.open -= 1;
      },
    };
    const internals = {
      openSnapshot: async () => {
        failAt("snapshot");
        state.open += 1;
        const data = state.failing === "description" ? Uint8Array.of(255) : SNAPSHOT.data;
        return { snapshot: { ...SNAPSHOT, data }, body };
      },
    };
    const downloads = new SnapshotDownloads({ ...recordingNode(1n).node, internals });
    const download = async (signal = new AbortController().signal) => {
      const chunks: Uint8Array[] = [];
      for await (const { part } of downloads.download(false, signal)) {
        if (part.case === "chunk") chunks.push(part.value.data);
      }
      return Buffer.concat(chunks);
    };
    return { state, downloads, download };
  }

  test.each(STEPS)("after failing to read the %s releases its file and only its own slot", async (step) => {
    const { state, download } = setUp();
    state.failing = step;
    for (let time = 0; time <= MAX_DOWNLOADS; time += 1) {
      const error = await download().catch((thrown: unknown) => thrown);
      expect(error).toBeInstanceOf(Error);
      expect(error).not.toMatchObject({ code: "inboxFull" });
    }
    expect(state.open).toBe(0);
    state.failing = undefined;
    expect((await download()).equals(BODY)).toBe(true);
    expect(state.open).toBe(0);
  });

  test("because its client disconnected releases its file and slot, at any point", async () => {
    const { state, downloads, download } = setUp();
    for (let taken = 1; taken <= MAX_DOWNLOADS; taken += 1) {
      const controller = new AbortController();
      const stream = downloads.download(false, controller.signal);
      for (let part = 0; part < taken; part += 1) await stream.next();
      controller.abort();
      expect(await stream.next()).toMatchObject({ done: true });
      const left = downloads.download(false, new AbortController().signal);
      for (let part = 0; part < taken; part += 1) await left.next();
      await left.return(undefined);
    }
    expect(state.open).toBe(0);
    expect((await download()).equals(BODY)).toBe(true);
  });
});

test("downloads on all ports share one limit", async () => {
  const { leader } = groupOf();
  // This stalls all downloads.
  const read = vi.spyOn(reader, "read").mockReturnValue(new Promise(() => {}));
  onTestFinished(() => read.mockRestore());
  const ports = [leader.admin, createClient(RaftAdminService, leader.openPort())];
  const begin = async (nth: number) => {
    const response = await ports[nth % 2]?.downloadSnapshot({})[Symbol.asyncIterator]().next();
    return response?.value?.part.case;
  };
  for (let nth = 0; nth < 4; nth += 1) expect(await begin(nth)).toBe("snapshot");
  for (const port of [0, 1]) expect((await refusalOf(begin(port))).reason).toBe("inboxFull");
});
