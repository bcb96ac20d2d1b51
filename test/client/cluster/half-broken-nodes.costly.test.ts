// In simulated time: clients leave a node that makes no progress, also behind a load balancer, and stay on one that is only slow.

import {
  createClient,
  createRouterTransport,
  type HandlerContext,
  type Transport,
} from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { resumeStream } from "../../../src/client/cluster/resume-stream.js";
import type { ClientDialer } from "../../../src/client/options.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import { encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import type { CandidateConnection } from "../../../src/rpc/dialing/peer-dialer.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { delay } from "../../../src/util/delay.js";
import { MAX_DELAY_MS, systemClock } from "../../../src/util/system-clock.js";
import type { machine } from "../../database/client/jobs.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { endOf, failsWith, REFUSED } from "../scripted-nodes.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  vi.spyOn(Math, "random").mockReturnValue(0);
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

const MEMBERS = ["a:1", "b:1", "c:1"];
const BALANCER = "balancer:1";

/** How a node differs from a healthy one. */
interface Fault {
  readonly stuck?: boolean;
  readonly leaderId?: bigint;
  readonly probeMs?: number;
  readonly callMs?: number;
}

const STUCK: Fault = { stuck: true, callMs: MAX_DELAY_MS };
const CUT_OFF: Fault = { leaderId: 0n, callMs: MAX_DELAY_MS };
const FROZEN: Fault = { probeMs: MAX_DELAY_MS, callMs: MAX_DELAY_MS };

type Route = "directly" | "through a balancer";

/** Three nodes, of which clients first use node 0. A balancer sends each new connection to the next one, and hides the members. */
function fakeCluster(route: Route) {
  const faults: Fault[] = [];
  /** The node of each write and of each stream, the times of new connections, and how many of those are open and in use. */
  const seen = {
    writes: [] as number[],
    streams: [] as number[],
    candidates: [] as number[],
    openCandidates: 0,
    moves: 0,
  };
  let current = 0;
  const balancer = {
    pick: (): number => current,
    connect: (): Transport => nodes[seen.candidates.length % MEMBERS.length] ?? expect.fail(),
  };
  const wait = async (ms: number | undefined, { signal }: HandlerContext): Promise<void> => {
    if (ms !== undefined) await delay(systemClock, ms, signal);
    signal.throwIfAborted();
  };
  const nodes: Transport[] = MEMBERS.map((_, id) => {
    async function write(_request: unknown, context: HandlerContext) {
      seen.writes.push(id);
      await wait(faults[id]?.callMs, context);
      return { resultText: encodeValue(id), revision: 1n };
    }
    async function* stream(_request: unknown, context: HandlerContext) {
      seen.streams.push(id);
      for (let reset = true; faults[id]?.stuck !== true; reset = false) {
        yield { index: 1n, revision: 1n, rowsText: "[]", reset, isComplete: true };
        await wait(1_000, context);
      }
      throw failsWith("readDropped");
    }
    return createRouterTransport((router) =>
      router
        .service(RaftMetricsService, {
          members: () => ({ membership: { members: MEMBERS.map((address) => ({ address })) } }),
          async leader(_request, context) {
            const { stuck = false, leaderId = 1n, probeMs } = faults[id] ?? {};
            await wait(probeMs, context);
            return { stuck, leaderId, isLeader: id === 0 && leaderId === 1n };
          },
        })
        .service(DatabaseService, { describe: () => ({}), command: write, changes: stream, view: stream })
        .service(KvService, { exists: () => ({}), set: write, watch: stream }),
    );
  });
  const timeOut = (): Promise<never> => delay(systemClock, 1_000).then(() => Promise.reject(REFUSED));
  const dial = (endpoint: string): Transport => {
    if (route !== "directly" && endpoint !== BALANCER) return { unary: timeOut, stream: timeOut };
    return nodes[endpoint === BALANCER ? balancer.pick() : MEMBERS.indexOf(endpoint)] ?? expect.fail();
  };
  const pageDialer: ClientDialer = { dial, neverSent: (error) => error === REFUSED, close: async () => {} };
  const dialCandidate = (): CandidateConnection => {
    seen.candidates.push(performance.now());
    seen.openCandidates += 1;
    const transport = balancer.connect();
    const close = (): void => {
      seen.openCandidates -= 1;
    };
    const adopt = (): void => {
      close();
      seen.moves += 1;
      current = nodes.indexOf(transport);
    };
    return { transport, adopt, close };
  };
  const dialer = { ...pageDialer, dialCandidate };
  const options = { endpoints: route === "directly" ? MEMBERS : [BALANCER], deadlineMs: 30_000 };
  const connect = (isBrowser: boolean) =>
    remoteDatabase<typeof machine>(
      new FailoverTransport({ ...options, dialer: isBrowser ? pageDialer : dialer, isBrowser }, options),
      options,
    );
  const program = connect(false);
  const page = connect(true);
  const store = new PlacementClient({ ...options, dialer });
  const transport = new FailoverTransport({ ...options, dialer, isBrowser: false }, options);
  onTestFinished(async () => {
    for (const client of [program, page, store, transport]) await client.close();
  });
  const write = {
    program: () => program.commands.write([]),
    page: () => page.commands.write([]),
    PlacementClient: () => store.set("key", "value"),
  };
  return { faults, seen, nodes, balancer, program, store, transport, write };
}

async function durationOf(call: Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  expect(await endOf(call)).not.toBeInstanceOf(Error);
  return performance.now() - startedMs;
}

describe.each([
  ["program", "directly"],
  ["page", "directly"],
  ["PlacementClient", "directly"],
  ["program", "through a balancer"],
  ["PlacementClient", "through a balancer"],
] as const)("a %s that connects %s", (client, route) => {
  async function connected() {
    const cluster = fakeCluster(route);
    await durationOf(cluster.write[client]());
    cluster.seen.writes.length = 0;
    return { ...cluster, write: cluster.write[client] };
  }

  test.each([0, 800, 3_000])("stays on its node if a call takes 12 s, and probes %i ms", async (probeMs) => {
    const { faults, seen, write } = await connected();
    faults.push(...MEMBERS.map(() => ({ probeMs, callMs: 12_000 })));
    await durationOf(write());
    expect(seen).toMatchObject({ writes: [0], candidates: [] });
  });

  test("stays on its node during an election", async () => {
    const { faults, seen, write } = await connected();
    faults.push(...MEMBERS.map(() => ({ leaderId: 0n, callMs: 6_000 })));
    setTimeout(() => faults.splice(0), 2_500);
    await durationOf(write());
    expect(seen).toMatchObject({ writes: [0], candidates: [] });
  });

  test.each([
    ["stuck", STUCK, route === "directly" ? 1_500 : 3_500],
    ["cut off", CUT_OFF, 5_000],
  ])("leaves a node that is %s", async (_, fault, limitMs) => {
    const { faults, seen, write } = await connected();
    faults[0] = fault;
    expect(await durationOf(write())).toBeLessThan(limitMs);
    await durationOf(write());
    expect(seen.writes).toEqual([0, 1, 1]);
  });

  test("leaves a stuck node over a slow link", async () => {
    const { faults, seen, write } = await connected();
    faults.push({ ...STUCK, probeMs: 400 }, { probeMs: 400 }, { probeMs: 400 });
    expect(await durationOf(write())).toBeLessThan(5_000);
    expect(seen.writes).toEqual([0, 1]);
  });

  test("repeats no call while every node is stuck, and tries new connections only to a balancer, about once a second", async () => {
    const { faults, seen, write } = await connected();
    faults.push(...MEMBERS.map(() => ({ stuck: true, callMs: 10_000 })));
    await durationOf(write());
    expect(seen.writes).toEqual([0]);
    expect(seen.candidates.length).toBeOneOf(route === "directly" ? [0] : [7, 8, 9, 10]);
    expect(seen).toMatchObject({ moves: 0, openCandidates: 0 });
  });
});

test("a call leaves a stuck node at its first check, although a later call has found that node healthy", async () => {
  const { faults, write } = fakeCluster("directly");
  await durationOf(write.program());
  await vi.advanceTimersByTimeAsync(800);
  faults[0] = { ...STUCK, stuck: false };
  const later = delay(systemClock, 300).then(write.program);
  setTimeout(() => faults.fill(STUCK), 500);
  expect(await durationOf(Promise.all([write.program(), later]))).toBeLessThan(1_500);
});

test("a PlacementClient behind a balancer keeps its default deadline if its node needs 3 s to find itself stuck", async () => {
  const { faults, store, write } = fakeCluster("through a balancer");
  await durationOf(write.PlacementClient());
  faults[0] = { ...STUCK, stuck: false };
  setTimeout(() => faults.fill(STUCK), 3_100);
  expect(await durationOf(store.set("key", "value", { deadlineMs: 5_000 }))).toBeLessThan(5_000);
});

test("a client behind a balancer leaves a near node that is cut off for distant ones", async () => {
  const { faults, seen, write } = fakeCluster("through a balancer");
  await durationOf(write.program());
  faults.push(CUT_OFF, { probeMs: 3_000 }, { probeMs: 3_000 });
  await durationOf(write.program());
  expect(seen).toMatchObject({ writes: [0, 0, 1], moves: 1 });
});

test("a client behind a proxy that balances each request does not wait for a candidate's probe of a frozen node", async () => {
  const { faults, seen, nodes, balancer, write } = fakeCluster("through a balancer");
  await durationOf(write.program());
  faults.push(CUT_OFF, FROZEN);
  const turns = [1];
  const next = (): Transport => nodes[turns.shift() ?? 2] ?? expect.fail();
  balancer.connect = () => ({ ...(nodes[2] ?? expect.fail()), unary: (...call) => next().unary(...call) });
  // The fake balancer cannot tell which node such a connection leads to.
  balancer.pick = () => (seen.moves === 0 ? 0 : 2);
  expect(await durationOf(write.program())).toBeLessThan(5_000);
  expect(seen).toMatchObject({ writes: [0, 0, 2], moves: 1 });
});

test("a PlacementClient accepts the response of a node that it has left", async () => {
  const { faults, seen, store, write } = fakeCluster("directly");
  await durationOf(write.PlacementClient());
  faults.push(...MEMBERS.map((_, id) => ({ stuck: id === 0, callMs: 2_200 })));
  expect(await durationOf(store.set("key", "value", { deadlineMs: 5_000 }))).toBeLessThan(2_500);
  expect(seen.writes).toEqual([0, 0, 1]);
});

describe("during an outage behind a balancer", () => {
  const REFUSING: Transport = { unary: () => Promise.reject(REFUSED), stream: () => Promise.reject(REFUSED) };
  const SILENT: Transport = {
    unary: (_method, _signal, timeoutMs = 0) =>
      delay(systemClock, timeoutMs).then(() => Promise.reject(REFUSED)),
    stream: () => expect.fail("a candidate carries no calls"),
  };

  /** Every node has lost its leader, but serves calls, as it does serializable reads. `callFor` makes five a second. */
  async function outage() {
    const cluster = fakeCluster("through a balancer");
    await durationOf(cluster.write.program());
    const begin = () => cluster.faults.push(...MEMBERS.map(() => ({ leaderId: 0n })));
    begin();
    const durations: number[] = [];
    const callFor = async (durationMs: number): Promise<void> => {
      for (const endMs = performance.now() + durationMs; performance.now() < endMs;) {
        durations.push(await durationOf(cluster.write.program()));
        await vi.advanceTimersByTimeAsync(200);
      }
    };
    return { ...cluster, begin, callFor, durations };
  }

  const pausesOf = (times: number[]): number[] => times.slice(1).map((ms, at) => ms - (times[at] ?? 0));

  test.each([
    ["are refused", REFUSING],
    ["hang", SILENT],
  ])("calls stay on the client's connection while new ones %s", async (_, connection) => {
    const { seen, balancer, callFor, durations } = await outage();
    balancer.connect = () => connection;
    await callFor(20_000);
    expect(seen.candidates.length).toBeGreaterThan(1);
    expect(seen.openCandidates).toBeLessThan(2);
    expect([seen.moves, new Set(seen.writes)]).toEqual([0, new Set([0])]);
    expect(Math.max(...durations)).toBeLessThan(1_500);
  });

  test.each([
    ["has seen", 2_000],
    ["has missed", 0],
  ])(
    "the pauses between candidates grow after ten seconds, also if the client %s the end of an earlier one",
    async (_, callingMs) => {
      const { faults, seen, begin, callFor } = await outage();
      vi.mocked(Math.random).mockReturnValue(0.999);
      await callFor(30_000);
      faults.length = 0;
      await callFor(callingMs);
      await vi.advanceTimersByTimeAsync(callingMs === 0 ? 20_000 : 0);
      seen.candidates.length = 0;
      begin();
      await callFor(50_000);
      const pauses = pausesOf(seen.candidates);
      expect(Math.max(...pauses.slice(0, 5))).toBeLessThan(2_500);
      for (const pauseMs of pauses.slice(-3)) expect(pauseMs).toBeGreaterThan(4_900);
      expect(Math.max(...pauses)).toBeLessThan(7_000);
    },
  );
});

test.each([
  ["stays on its node if that has recovered", true, {}, [0]],
  ["moves to a healthy node if it can be resumed", true, CUT_OFF, [0, expect.toBeOneOf([1, 2])]],
  ["stays open if it cannot be resumed", false, CUT_OFF, [0]],
])("after an outage behind a balancer, a stream %s", async (_, resumes, fault, streams) => {
  const { faults, seen, transport } = fakeCluster("through a balancer");
  const { changes } = createClient(DatabaseService, transport);
  const read = async (): Promise<void> => {
    for await (const _ of resumes ? resumeStream(changes, {}, () => ({})) : changes({}));
  };
  const errors: unknown[] = [];
  read().catch((error: unknown) => errors.push(error));
  await vi.advanceTimersByTimeAsync(3_000);
  faults.push(...MEMBERS.map(() => CUT_OFF));
  await vi.advanceTimersByTimeAsync(6_000);
  faults.splice(0, faults.length, fault);
  await vi.advanceTimersByTimeAsync(5_000);
  expect([errors, seen.streams]).toEqual([[], streams]);
});

test("a write that must not be repeated stays on a stuck node", async () => {
  const { faults, seen, store } = fakeCluster("directly");
  faults[0] = { stuck: true, callMs: 10_000 };
  await durationOf(store.set("key", "value", { retryUnknown: false }));
  expect(seen.writes).toEqual([0]);
});

describe.each(["directly", "through a balancer"] as const)(
  "a client that connects %s and makes no calls",
  (route) => {
    test.each(["feed", "view", "watch"] as const)(
      "resumes its %s on another node than a stuck one",
      async (kind) => {
        const { faults, seen, program, store } = fakeCluster(route);
        const open = {
          feed: () => program.changes({ after: 1n }),
          view: () => program.views.ofWorker(7),
          watch: () => store.watch({ prefix: "" }),
        };
        const read = async (): Promise<void> => {
          for await (const _ of await open[kind]());
        };
        read().catch(() => {});
        await vi.advanceTimersByTimeAsync(5_000);
        expect(seen.streams).toEqual([0]);
        faults[0] = STUCK;
        await vi.advanceTimersByTimeAsync(route === "directly" ? 2_000 : 8_000);
        expect(seen.streams.at(-1)).toBe(1);
      },
    );
  },
);

describe("a page behind a proxy that balances each request", () => {
  test("does not wait for a probe that has reached a frozen node", async () => {
    const { faults, balancer, write } = fakeCluster("through a balancer");
    const turns = [0, 0];
    faults[0] = FROZEN;
    balancer.pick = () => turns.shift() ?? 1;
    expect(await durationOf(write.page())).toBeLessThan(1_000);
  });

  test.each([
    ["frozen", FROZEN, [0, 0, 1]],
    ["stuck", STUCK, [0, 0, 1]],
    ["slow", { probeMs: 1_000, callMs: 4_000 }, [0, 0]],
  ])("repeats a call only if its node is broken (%s)", async (_, fault, writes) => {
    const { faults, seen, balancer, write } = fakeCluster("through a balancer");
    await durationOf(write.page());
    const turns = [0, 0];
    faults[0] = fault;
    balancer.pick = () => turns.shift() ?? 1;
    expect(await durationOf(write.page())).toBeLessThan(5_000);
    expect(seen.writes).toEqual(writes);
  });
});
