// Tests how the client routes calls: discovering and forgetting members, and keeping calls for a specific node on that node.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { ReadConsistency } from "../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { toConnectError } from "../../src/protocol/connect-errors.js";
import { ServiceError } from "../../src/raft/routing/errors.js";
import { PlacementClient, type ReadOptions } from "../../src/store/client/client.js";
import { FaultyNetwork } from "../store/client/faulty-network.js";
import { turnsUntil } from "../store/memory-node.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

const NO_LEADER = { leaderId: undefined, leaderAddress: undefined };
/** Longer than the client's interval for refreshing the members. */
const QUIET_MS = 61_000;

async function* progressMarks() {
  for (;;) yield { revision: 1n };
}

/** Simulates three nodes that serve every call, unless `befall` injects a fault for a node and method. */
function start(endpoints: readonly string[]) {
  const attempts: string[] = [];
  const reads: object[] = [];
  const cluster = {
    members: ["a:1"],
    index: 1n,
    clusterId: "first",
    befall: (_endpoint: string, _method: string): "refused" | undefined => undefined,
  };
  const respond = (request: object) => {
    reads.push(request);
    return { revision: 1n };
  };
  const node = createRouterTransport((router) => {
    router.service(KvService, { get: respond, exists: respond, range: respond, watch: progressMarks });
    router.service(RaftMetricsService, {
      members: () => {
        const { members, index, clusterId } = cluster;
        return { clusterId, membership: { index, members: members.map((address) => ({ address })) } };
      },
      metrics: () => ({}),
    });
    router.service(RaftAdminService, { takeSnapshot: () => ({}) });
  });
  const networks = new Map<string, FaultyNetwork>();
  const wayTo = (endpoint: string) => {
    const network = networks.get(endpoint) ?? new FaultyNetwork(node);
    networks.set(endpoint, network);
    network.befall = (method) => {
      attempts.push(`${endpoint} ${method}`);
      return cluster.befall(endpoint, method);
    };
    return network;
  };
  const dialer = {
    dial: (endpoint: string) => wayTo(endpoint).dial(),
    neverSent: (error: unknown) => [...networks.values()].some((network) => network.neverSent(error)),
    close: async () => {},
  };
  const client = new PlacementClient({ endpoints, dialer, random: () => 0 });
  onTestFinished(() => client.close());
  return { client, cluster, attempts, reads };
}

/**
 * Returns a function that sets the members, advances a minute and calls `use` so that the client learns them. That function
 * returns the client's endpoints.
 */
function teacherOf(
  { client, cluster, attempts }: ReturnType<typeof start>,
  use: () => Promise<unknown> = () => client.get("k"),
) {
  return async (...members: readonly string[]) => {
    cluster.members = [...members];
    await vi.advanceTimersByTimeAsync(QUIET_MS);
    const before = attempts.length;
    await inTime(use());
    await turnsUntil(() => attempts.slice(before).some((call) => call.endsWith("Members")));
    // The response arrives a few turns after the request.
    let turns = 0;
    await turnsUntil(() => turns++ === 20);
    return client.endpoints;
  };
}

test("a client tracks the current members in addition to its configured endpoints", async () => {
  const started = start(["a:1"]);
  const { cluster } = started;
  const learn = teacherOf(started);
  expect(await learn("a:1", "b:1")).toEqual(["a:1", "b:1"]);
  // A member without an address is ignored.
  expect(await learn("b:1", "c:1", "")).toEqual(["a:1", "b:1", "c:1"]);
  expect(await learn("c:1")).toEqual(["a:1", "c:1"]);
  cluster.befall = (_, method) => (method === "Members" ? "refused" : undefined);
  expect(await learn("a:1", "c:1")).toEqual(["a:1", "c:1"]);
  cluster.befall = () => undefined;
  expect(await learn("d:1")).toEqual(["a:1", "d:1"]);
});

test("a client asks again within seconds if its node has given it no addresses", async () => {
  const started = start(["a:1"]);
  const { client, cluster } = started;
  expect(await teacherOf(started)("", "")).toEqual(["a:1"]);
  cluster.members = ["a:1", "b:1"];
  await vi.advanceTimersByTimeAsync(2_000);
  await inTime(client.get("k"));
  await turnsUntil(() => client.endpoints.length > 1);
  expect(client.endpoints).toEqual(["a:1", "b:1"]);
});

test("a client that only watches discovers new members without reconnecting", async () => {
  const started = start(["a:1"]);
  const updates = started.client.watch({ prefix: "" })[Symbol.asyncIterator]();
  const learn = teacherOf(started, () => updates.next());
  expect(await learn("a:1", "b:1")).toEqual(["a:1", "b:1"]);
  expect(await learn("a:1", "c:1")).toEqual(["a:1", "c:1"]);
  expect(started.attempts.filter((call) => call.endsWith("Watch"))).toHaveLength(1);
  await updates.return?.(undefined);
});

test("a stale member list removes no newer member, unless the cluster id changes", async () => {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  const started = start(["a:1"]);
  const { cluster } = started;
  const learn = teacherOf(started);
  cluster.index = 9n;
  expect(await learn("new:1")).toEqual(["a:1", "new:1"]);
  cluster.index = 5n;
  expect(await learn("old:1")).toEqual(["a:1", "new:1", "old:1"]);
  expect(await learn("older:1")).toEqual(["a:1", "new:1", "older:1"]);
  cluster.clusterId = "restored";
  expect(await learn("other:1")).toEqual(["a:1", "other:1"]);
});

/**
 * Each row has the endpoints, the call interval, whether each call fails once, and the minimum and maximum number of member
 * requests in 24 calls.
 */
const QUESTIONS: readonly (readonly [
  endpoints: string[],
  everyMs: number,
  fails: boolean,
  number,
  number,
])[] = [
  [["a:1", "b:1"], 5_000, false, 1, 3],
  [["a:1", "b:1"], 500, true, 6, 13],
  [["a:1"], 500, true, 6, 13],
];

test.each(QUESTIONS)(
  "limits member refreshes: endpoints %j, a call every %i ms, failures: %s",
  async (endpoints, everyMs, fails, least, most) => {
    const { client, cluster, attempts } = start(endpoints);
    await inTime(client.get("k"));
    attempts.length = 0;
    for (let call = 0; call < 24; call += 1) {
      await vi.advanceTimersByTimeAsync(everyMs);
      let isDue = fails;
      cluster.befall = (_, method) => {
        if (method !== "Get" || !isDue) return undefined;
        isDue = false;
        return "refused";
      };
      await inTime(client.get("k"));
    }
    const questions = attempts.filter((call) => call.endsWith("Members")).length;
    expect(questions).toBeGreaterThanOrEqual(least);
    expect(questions).toBeLessThanOrEqual(most);
  },
);

test("only one member request is in flight at a time, and it times out", async () => {
  let attempts = 0;
  const node = createRouterTransport(({ service }) => {
    service(KvService, { get: () => ({}) });
    service(RaftMetricsService, {
      members: (_, { signal }) => {
        attempts += 1;
        return new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
      },
    });
  });
  const client = new PlacementClient({ endpoints: "a:1", dialer: new FaultyNetwork(node) });
  onTestFinished(() => client.close());
  for (const minutes of [1, 2]) {
    await vi.advanceTimersByTimeAsync(QUIET_MS);
    await inTime(Promise.all(["a", "b", "c"].map((key) => client.get(key))));
    await turnsUntil(() => attempts >= minutes);
    expect(attempts).toBe(minutes);
    await vi.advanceTimersByTimeAsync(QUIET_MS);
  }
});

test("calls stick to the last node that responded until it fails", async () => {
  const { client, cluster, attempts } = start(["a:1", "b:1", "c:1"]);
  const triedWhileDown = async (...down: readonly string[]) => {
    cluster.befall = (endpoint) => (down.includes(endpoint) ? "refused" : undefined);
    attempts.length = 0;
    await inTime(client.get("k", { deadlineMs: 100 }).catch(() => undefined));
    return attempts.flatMap((call) => (call.endsWith("Get") ? call.slice(0, 3) : []));
  };
  expect(await triedWhileDown("a:1")).toEqual(["a:1", "b:1"]);
  expect(await triedWhileDown()).toEqual(["b:1"]);
  expect((await triedWhileDown("a:1", "b:1", "c:1")).slice(0, 3)).toEqual(["b:1", "a:1", "c:1"]);
  expect(await triedWhileDown()).toEqual(["a:1"]);
});

test("a call to a specific node is retried only there, and does not redirect others", async () => {
  const { client, cluster, attempts } = start(["a:1", "b:1", "c:1"]);
  const leader = { leaderId: 2n, leaderAddress: "b:1" };
  const calls: Readonly<Record<string, () => Promise<unknown>>> = {
    Metrics: () => client.metrics("c:1"),
    TakeSnapshot: () => client.takeSnapshot("c:1"),
  };
  for (const [method, call] of Object.entries(calls)) {
    let failures = 0;
    cluster.befall = (_, name) => {
      if (name !== method) return undefined;
      failures += 1;
      if (failures === 1) return "refused";
      if (failures === 2) throw toConnectError(new ServiceError("shuttingDown", "later"), "write", leader);
      return undefined;
    };
    attempts.length = 0;
    await inTime(call());
    await inTime(client.get("k"));
    expect(attempts.filter((each) => !each.endsWith("Members"))).toEqual([
      ...Array(3).fill(`c:1 ${method}`),
      "a:1 Get",
    ]);
  }
});

test.each(["metrics", "takeSnapshot", "compact"] as const)(
  "%s without an endpoint calls no node",
  async (method) => {
    const { client } = start(["a:1"]);
    await expect(inTime(Reflect.apply(client[method], client, []))).rejects.toThrow(
      "endpoint must be host:port",
    );
  },
);

test("a write carries its sequence, the finished writes and the newest known revision", async () => {
  const received: unknown[] = [];
  const node = createRouterTransport((router) =>
    router.service(KvService, {
      exists: () => ({ revision: 5n }),
      set: ({ writeId }) => {
        received.push([writeId?.sequence, writeId?.finishedBelow, writeId?.knownRevision]);
        return { revision: 5n + BigInt(received.length) };
      },
    }),
  );
  const client = new PlacementClient({ endpoints: "a:1", dialer: new FaultyNetwork(node) });
  for (let write = 0; write < 3; write += 1) await inTime(client.set("k", "v"));
  expect(received).toEqual([
    [1n, 1n, 5n],
    [2n, 2n, 6n],
    [3n, 3n, 7n],
  ]);
  await client.close();
});

test("a client rejects calls while closing, and a namespace leaves connections open", async () => {
  const network = new FaultyNetwork(createRouterTransport(() => {}));
  network.befall = () => "refused";
  const closed: unknown[] = [];
  const dialer = {
    dial: () => network.dial(),
    neverSent: (error: unknown) => network.neverSent(error),
    close: async () => {
      closed.push(await client.get("k").catch((error: unknown) => error));
    },
  };
  const client = new PlacementClient({ endpoints: "a:1", dialer });
  await client.namespace("part/").close();
  expect(closed).toEqual([]);
  await client.close();
  expect(closed).toMatchObject([{ message: expect.stringContaining("the client was closed") }]);
});

/** Creates a client for one node that handles writes with `set`. */
function writerTo(set: () => Promise<{ revision: bigint }>) {
  const node = createRouterTransport((router) =>
    router.service(KvService, { set, exists: () => ({ revision: 1n }) }),
  );
  const client = new PlacementClient({ endpoints: "a:1", dialer: new FaultyNetwork(node), random: () => 0 });
  onTestFinished(() => client.close());
  return client;
}

test.each([1_000, Number.POSITIVE_INFINITY])(
  "a write without retryUnknown waits for its whole deadline: %d ms",
  async (deadlineMs) => {
    const client = writerTo(async () => {
      await new Promise((resolve) => setTimeout(resolve, 900));
      return { revision: 2n };
    });
    const written = client.set("k", "v", { deadlineMs, retryUnknown: false });
    expect(await inTime(written)).toMatchObject({ revision: 2n });
  },
);

test("a write without retryUnknown is not retried shortly before its deadline", async () => {
  const sentMs: number[] = [];
  const client = writerTo(async () => {
    sentMs.push(performance.now());
    throw toConnectError(new ServiceError("shuttingDown", "later"), "write", NO_LEADER);
  });
  const startedMs = performance.now();
  const writing = client.set("k", "v", { deadlineMs: 2_000, retryUnknown: false });
  await expect(inTime(writing)).rejects.toMatchObject({ reason: "shuttingDown", outcome: "notApplied" });
  expect(sentMs.length).toBeGreaterThan(3);
  expect(Math.max(...sentMs) - startedMs).toBeLessThanOrEqual(1_750);
});

const { LINEARIZABLE, LEADER_LEASE, SERIALIZABLE } = ReadConsistency;
const LEVELS: readonly (readonly [ReadOptions | undefined, ReadConsistency, number])[] = [
  [undefined, LINEARIZABLE, 0],
  [{ consistency: "leaderLease" }, LEADER_LEASE, 0],
  [{ consistency: "serializable" }, SERIALIZABLE, 0],
  [{ consistency: "serializable", maxStalenessMs: 500 }, SERIALIZABLE, 500],
  // The services would treat 0 as unlimited staleness.
  [{ consistency: "serializable", maxStalenessMs: 0 }, LINEARIZABLE, 0],
  [{ consistency: "serializable", maxStalenessMs: -1 }, LINEARIZABLE, 0],
  [{ consistency: "serializable", maxStalenessMs: Number.NaN }, LINEARIZABLE, 0],
];

test("every kind of read sends the requested consistency level", async () => {
  const { client, reads } = start(["a:1"]);
  for (const [options, consistency, maxStalenessMs] of LEVELS) {
    reads.length = 0;
    await inTime(client.get("k", options));
    await inTime(client.exists("k", options));
    await inTime(client.range({ prefix: "" }, options));
    expect([options, reads]).toMatchObject([options, Array(3).fill({ consistency, maxStalenessMs })]);
  }
});
