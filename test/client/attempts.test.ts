// Tests the client's deadlines and backoff, and which calls it must not retry.

import {
  Code,
  ConnectError,
  createClient,
  createRouterTransport,
  type HandlerContext,
} from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { FailoverTransport } from "../../src/client/cluster/failover-transport.js";
import { PlacementConfigInvalid } from "../../src/client/endpoints.js";
import { ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import {
  ERROR_TABLE,
  errorDetail,
  statedOutcome,
  toConnectError,
} from "../../src/protocol/connect-errors.js";
import { ServiceError } from "../../src/raft/routing/errors.js";
import { overloaded } from "../../src/raft/runtime/requests/request-errors.js";
import { PlacementClient, type PlacementClientOptions } from "../../src/store/client/client.js";
import { FaultyNetwork } from "../store/client/faulty-network.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

type Routes = Parameters<typeof createRouterTransport>[0];

const AT = "a:1";

function start(routes: Routes, options: Partial<PlacementClientOptions> = {}) {
  const network = new FaultyNetwork(createRouterTransport(routes));
  /** The endpoint and time of each dial. */
  const dialled: { readonly endpoint: string; readonly atMs: number }[] = [];
  const dialer = {
    dial: (endpoint: string) => {
      dialled.push({ endpoint, atMs: performance.now() });
      return network.dial();
    },
    neverSent: (error: unknown) => network.neverSent(error),
    close: async () => {},
  };
  const client = new PlacementClient({ endpoints: AT, dialer, random: () => 0, ...options });
  onTestFinished(() => client.close());
  return { client, network, dialled };
}

const NOBODY = { leaderId: undefined, leaderAddress: undefined };

const silence = (_: unknown, { signal }: HandlerContext) =>
  new Promise<never>((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

const forgetfulNode = (): Routes => (router) => {
  let writes = 0;
  router.service(KvService, {
    exists: () => ({ revision: 8n }),
    set: async (request, context) => {
      writes += 1;
      if (writes > 1) return silence(request, context);
      await pause(400);
      throw toConnectError(new ServiceError("sessionExpired", "forgotten"), "write", NOBODY);
    },
    txn: async () => {
      await pause(400);
      return { revision: 8n };
    },
  });
};

/** Nodes on which one write takes, or would take, several calls. */
const SLOW_NODES: Readonly<Record<string, () => Routes>> = {
  "never responds": () => (router) => router.service(KvService, { exists: silence, set: silence }),
  "has expired its session": forgetfulNode,
};

test.each(Object.entries(SLOW_NODES))("a write ends at its deadline on a node that %s", async (_, routes) => {
  for (const [usualMs, deadlineMs] of [
    [5_000, 300],
    [5_000, 1_200],
    [1_500, undefined],
  ] as const) {
    const { client } = start(routes(), { deadlineMs: usualMs });
    const startedMs = performance.now();
    const written = client.set("k", "v", { deadlineMs });
    await expect(inTime(written)).rejects.toMatchObject({ outcome: "unknown" });
    const tookMs = performance.now() - startedMs - (deadlineMs ?? usualMs);
    // The tolerance is the resolution of the simulated time.
    expect(Math.abs(tookMs), `${deadlineMs} ms`).toBeLessThanOrEqual(60);
  }
});

test("a rejected write is not retried when too little time is left to learn the outcome", async () => {
  const { client } = start(forgetfulNode());
  const written = client.set("k", "v", { deadlineMs: 1_000 });
  await expect(inTime(written)).rejects.toMatchObject({ reason: "sessionExpired", outcome: "notApplied" });
});

test.each([
  { refusesAfterMs: 100, succeedsAt: 3, expected: "applied" },
  { refusesAfterMs: 1_400, succeedsAt: 2, expected: "notApplied" },
])("a refused command is retried only if it has time for the queue: %j", async (node) => {
  let attempts = 0;
  const transport = createRouterTransport((router) =>
    router.service(DatabaseService, {
      command: async () => {
        attempts += 1;
        await pause(node.refusesAfterMs);
        if (attempts === node.succeedsAt) return {};
        throw toConnectError(overloaded("the leader is overloaded"), "write", NOBODY);
      },
    }),
  );
  const dialer = { dial: () => transport, neverSent: () => false, close: async () => {} };
  const cluster = new FailoverTransport({ endpoints: [AT], dialer, isBrowser: false }, { endpoints: [AT] });
  onTestFinished(() => cluster.close());
  const outcome = createClient(DatabaseService, cluster)
    .command({}, { timeoutMs: 2_000 })
    .then(
      () => "applied",
      (error: unknown) => statedOutcome(errorDetail(error) ?? expect.fail()),
    );
  expect(await inTime(outcome)).toBe(node.expected);
});

test("a write with an expired session ends at its deadline while refetching the revision", async () => {
  const { client } = start((router) =>
    router.service(KvService, {
      exists: () => ({ revision: 8n }),
      set: async () => {
        await pause(400);
        throw toConnectError(new ServiceError("sessionExpired", "forgotten"), "write", NOBODY);
      },
      txn: silence,
    }),
  );
  const startedMs = performance.now();
  await expect(inTime(client.set("k", "v", { deadlineMs: 800 }))).rejects.toMatchObject({
    outcome: "notApplied",
  });
  expect(performance.now() - startedMs).toBeLessThan(900);
});

test.each([-1, Number.NaN])("the constructor rejects a deadline of %s ms", (deadlineMs) => {
  expect(() => start(() => {}, { deadlineMs })).toThrow(PlacementConfigInvalid);
});

test.each([
  [0, 1_000],
  [0.8, 1_200],
])("adds jitter to a retry delay of one second: random %d waits %d ms", async (random, ms) => {
  const requestedMs: number[] = [];
  const get = () => {
    requestedMs.push(performance.now());
    if (requestedMs.length > 1) return {};
    const { code, outcome } = ERROR_TABLE.inboxFull;
    const value = { reason: "inboxFull", outcome, retryAfterMs: 1_000 };
    throw new ConnectError("busy", code, undefined, [{ desc: ErrorDetailSchema, value }]);
  };
  const { client } = start((router) => router.service(KvService, { get }), { random: () => random });
  await inTime(client.get("k"));
  const [first = 0, second = 0] = requestedMs;
  expect(second - first).toBeGreaterThanOrEqual(ms);
  expect(second - first).toBeLessThan(ms + 100);
});

test.each([
  [0, "a:1"],
  [0.5, "b:1"],
  [0.99, "c:1"],
])("calls and watches start at a random node: random %d picks %s", async (random, first) => {
  const watch = async function* () {
    yield { revision: 1n };
  };
  const { client, dialled } = start((router) => router.service(KvService, { get: () => ({}), watch }), {
    endpoints: ["a:1", "b:1", "c:1"],
    random: () => random,
  });
  await inTime(client.get("k"));
  const updates = client.watch({ key: "k" });
  await inTime(updates.next());
  await updates.return(undefined);
  expect(new Set(dialled.map(({ endpoint }) => endpoint))).toEqual(new Set([first]));
});

/** Status codes that, without further detail, mean that nothing was applied and that no other node would do better. */
const REFUSING: readonly string[] = [
  "InvalidArgument",
  "NotFound",
  "PermissionDenied",
  "Unauthenticated",
  "Unimplemented",
  "ResourceExhausted",
];

test("a bare status code determines a write's outcome and whether a read is retried", async () => {
  const codes = Object.values(Code).filter((code) => typeof code === "number");
  expect(codes.length).toBeGreaterThan(REFUSING.length);
  for (const code of codes) {
    const attempts = { Set: 0, Get: 0 };
    const refuse = (method: keyof typeof attempts) => () => {
      attempts[method] += 1;
      throw new ConnectError("no", code);
    };
    const { client } = start((router) =>
      router.service(KvService, { exists: () => ({ revision: 1n }), set: refuse("Set"), get: refuse("Get") }),
    );
    const isRefusal = REFUSING.includes(Code[code]);
    const outcome = isRefusal ? "notApplied" : "unknown";
    const written = client.set("k", "v", { retryUnknown: false });
    await expect(inTime(written), Code[code]).rejects.toMatchObject({ outcome });
    const read = client.get("k", { deadlineMs: 1_000 });
    await expect(inTime(read), Code[code]).rejects.toMatchObject({ outcome: "notApplied" });
    expect([attempts.Set, attempts.Get > 1], Code[code]).toEqual([1, !isRefusal]);
  }
});

const MEMBERS = [{ id: 1n, address: AT, learner: false }];

test("calls to a specific node reject an address without a port", async () => {
  const { client, dialled } = start(() => {});
  const calls: Readonly<Record<string, (endpoint: string) => Promise<unknown>>> = {
    metrics: (endpoint) => client.metrics(endpoint),
    watchMetrics: (endpoint) => client.watchMetrics(endpoint).next(),
    initialize: (endpoint) => client.initialize(endpoint, MEMBERS),
    takeSnapshot: (endpoint) => client.takeSnapshot(endpoint),
    downloadSnapshot: (endpoint) => client.downloadSnapshot(endpoint).next(),
    compact: (endpoint) => client.compact(endpoint),
  };
  for (const [name, call] of Object.entries(calls)) {
    const error = await inTime(
      Promise.resolve()
        .then(() => call("nowhere"))
        .catch((thrown: unknown) => thrown),
    );
    expect(error, name).toBeInstanceOf(PlacementConfigInvalid);
    expect(error, name).toMatchObject({ message: expect.stringContaining('"nowhere" has no port') });
  }
  expect(dialled).toEqual([]);
});
