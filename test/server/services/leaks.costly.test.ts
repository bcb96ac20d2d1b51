// However a call ends, it leaves no timer, listener or occupied slot, and nothing that would delay a graceful shutdown.

import { getEventListeners } from "node:events";
import {
  Code,
  ConnectError,
  type ConnectRouter,
  createClient,
  createRouterTransport,
  type HandlerContext,
  type Interceptor,
  type Transport,
} from "@connectrpc/connect";
import { expect, test } from "vitest";
import { Health } from "../../../src/gen/grpc/health/v1/health_pb.js";
import { ServerReflection } from "../../../src/gen/grpc/reflection/v1/reflection_pb.js";
import { ServerReflection as Alpha } from "../../../src/gen/grpc/reflection/v1alpha/reflection_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { healthRoutes } from "../../../src/server/services/monitoring/health-service.js";
import { metricsRoutes } from "../../../src/server/services/monitoring/metrics-service.js";
import { Readiness } from "../../../src/server/services/monitoring/readiness.js";
import { reflectionRoutes } from "../../../src/server/services/reflection-service.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { serve } from "../../support/calls.js";
import { dialerOf } from "../../support/client.js";
import { kept } from "../../support/garbage.js";
import { gate } from "../../support/gate.js";
import { nodeStatus } from "../../support/node-status.js";
import { contextOf, FAKE_DIALER, FakeNode } from "./fakes.js";

/** Sets up node 1. Other nodes respond only when the test calls `respond`. */
function setUp() {
  const clock = new ManualClock();
  const node = new FakeNode();
  const calls = new LeaderCalls({ node, dialer: FAKE_DIALER, clock, maxWaiting: 1, random: () => 0.5 });
  const controller = new AbortController();

  let respond: (text: string) => void = () => {};
  const write = (context: HandlerContext) =>
    calls
      .write(context, {
        here: async () => "here",
        there: (_, { signal }) =>
          new Promise<string>((resolve, reject) => {
            respond = resolve;
            signal.addEventListener("abort", () => reject(new ConnectError("gone", Code.Canceled)), {
              once: true,
            });
          }),
      })
      .catch((error: unknown) => errorDetail(error)?.reason);
  return {
    clock,
    calls,
    lead: (leaderId: bigint | undefined) => node.lead(leaderId),
    listeners: node.listeners,
    write,
    context: contextOf({ requestSignal: controller.signal }),
    cancel: () => controller.abort(new ConnectError("gone", Code.Canceled)),
    respond: (text: string) => respond(text),
  };
}

type Parts = ReturnType<typeof setUp>;

test.each<[string, bigint | undefined, (parts: Parts) => unknown, string]>([
  ["a leader was found", undefined, ({ lead }) => lead(1n), "here"],
  ["no leader was found in time", undefined, ({ clock }) => clock.advance(5_000), "noLeader"],
  ["its client cancelled while it waited for a leader", undefined, ({ cancel }) => cancel(), "aborted"],
  ["the leader responded", 2n, ({ respond }) => respond("there"), "there"],
  ["its client cancelled after it was forwarded", 2n, ({ cancel }) => cancel(), "aborted"],
  [
    "a replaced leader never responded",
    2n,
    async ({ lead, clock }) => {
      lead(3n);
      await clock.advance(500);
    },
    "outcomeUnknown",
  ],
  [
    "a replaced leader responded",
    2n,
    async ({ lead, clock, respond }) => {
      lead(3n);
      await clock.advance(499);
      respond("there");
    },
    "there",
  ],
  [
    "a re-elected leader responded late",
    2n,
    async ({ lead, clock, respond }) => {
      lead(undefined);
      lead(2n);
      await clock.advance(4_000);
      respond("there");
    },
    "there",
  ],
])("a write leaks nothing when it ends because %s", async (_, leaderId, end, outcome) => {
  const parts = setUp();
  const { clock, calls, lead, listeners, context, write } = parts;
  lead(leaderId);
  const listening = () => getEventListeners(context.signal, "abort").length;
  const before = listening();
  const ended = write(context);
  await clock.settle();
  expect(listeners.size).toBe(1);
  await end(parts);
  expect(await ended).toBe(outcome);
  await clock.settle();
  expect([clock.timerCount, listeners.size]).toEqual([0, 0]);
  // The fake remote node adds one listener itself.
  const own = leaderId === undefined ? 0 : 1;
  if (!context.signal.aborted) expect(listening() - before).toBe(own);

  // The only waiting slot is free again.
  lead(undefined);
  const next = write(contextOf());
  await clock.settle();
  lead(1n);
  expect(await next).toBe("here");
  let isDrained = false;
  const draining = calls.drain(60_000).then(() => {
    isDrained = true;
  });
  await clock.settle();
  expect(isDrained).toBe(true);
  await draining;
});

test("a write that waits for a leader ends at once on shutdown", async () => {
  const { clock, calls, listeners, context, write } = setUp();
  const ended = write(context);
  await clock.settle();
  await calls.drain(0);
  expect(await ended).toBe("shuttingDown");
  expect([clock.timerCount, listeners.size]).toEqual([0, 0]);
});

test("a stream whose client has already cancelled does not start", async () => {
  const { calls } = setUp();
  const started: AbortSignal[] = [];
  const gone = contextOf({ requestSignal: AbortSignal.abort(new ConnectError("gone", Code.Canceled)) });
  const stream = calls.stream(gone, async function* (signal) {
    started.push(signal);
    yield 1;
  });
  const error = await stream.next().catch((thrown: unknown) => thrown);
  expect([errorDetail(error)?.reason, started]).toEqual(["aborted", []]);
});

test("a reflection stream does not retain its requests", async () => {
  const received = new Map<string, WeakRef<object>>();
  async function* recorded<T extends object>(messages: AsyncIterable<T>) {
    for await (const message of messages) {
      received.set(`request ${received.size}`, new WeakRef(message));
      yield message;
    }
  }
  const record: Interceptor = (next) => (request) =>
    next(request.stream ? { ...request, message: recorded(request.message) } : request);
  const routes = reflectionRoutes({ calls: setUp().calls, services: () => [] });
  const client = createClient(
    ServerReflection,
    createRouterTransport(routes, { router: { interceptors: [record] } }),
  );
  const { open: end, opened: ended } = gate();
  async function* requests() {
    for (let nth = 0; nth < 20; nth += 1) {
      yield { messageRequest: { case: "listServices" as const, value: "" } };
    }
    await ended;
  }
  const responses = client.serverReflectionInfo(requests())[Symbol.asyncIterator]();
  for (let nth = 0; nth < 20; nth += 1) await responses.next();
  // The last request is still referenced until the next one arrives.
  expect((await kept(received)).filter((name) => name !== "request 19")).toEqual([]);
  end();
  expect((await responses.next()).done).toBe(true);
});

/** Starts a stream and resolves with its first response. */
type Opener = (signal: AbortSignal) => Promise<unknown>;

const MAX_STREAMS = 3;

interface Limited {
  readonly routes: (router: ConnectRouter) => void;
  readonly openersAt: (port: Transport) => readonly Opener[];
}

/** Every kind of stream that has a concurrency limit. */
const LIMITED: Readonly<Record<string, (calls: LeaderCalls, clock: ManualClock) => Limited>> = {
  health: (calls, clock) => {
    const readiness = new Readiness({ node: { status: nodeStatus }, probeDisk: async () => {} });
    const options = { readiness, calls, clock, services: () => ["a.B"], maxWatches: MAX_STREAMS };
    const openersAt = (port: Transport) => {
      const client = createClient(Health, port);
      return ["", "a.B", "unknown"].map(
        (service) => (signal: AbortSignal) => firstOf(client.watch({ service }, { signal })),
      );
    };
    return { routes: healthRoutes(options), openersAt };
  },
  metrics: (calls, clock) => {
    const options = { node: { status: nodeStatus }, calls, clock, version: "1", maxWatches: MAX_STREAMS };
    const openersAt = (port: Transport) => [
      (signal: AbortSignal) => firstOf(createClient(RaftMetricsService, port).watchMetrics({}, { signal })),
    ];
    return { routes: metricsRoutes(options), openersAt };
  },
  reflection: (calls) => {
    async function* requests(signal: AbortSignal) {
      yield { messageRequest: { case: "listServices" as const, value: "" } };
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    }
    const openersAt = (port: Transport) => [
      (signal: AbortSignal) =>
        firstOf(createClient(ServerReflection, port).serverReflectionInfo(requests(signal), { signal })),
      (signal: AbortSignal) =>
        firstOf(createClient(Alpha, port).serverReflectionInfo(requests(signal), { signal })),
    ];
    return { routes: reflectionRoutes({ calls, services: () => [], maxStreams: MAX_STREAMS }), openersAt };
  },
};

async function openPort(routes: (router: ConnectRouter) => void): Promise<Transport> {
  const { address } = await serve(routes);
  const dialer = dialerOf();
  return dialer.dial(address);
}

async function firstOf(responses: AsyncIterable<unknown>): Promise<unknown> {
  return (await responses[Symbol.asyncIterator]().next()).value;
}

test.each(Object.keys(LIMITED))(
  "%s streams share one limit across ports and free their slots",
  async (kind) => {
    const { calls, clock } = setUp();
    const limited = LIMITED[kind]?.(calls, clock);
    if (limited === undefined) throw new Error(`unknown kind of stream: ${kind}`);
    // The same services are mounted on every port of a process.
    const ports = await Promise.all([openPort(limited.routes), openPort(limited.routes)]);
    const openers = ports.flatMap(limited.openersAt);
    const clients: AbortController[] = [];
    const begin = (nth: number) => {
      const client = new AbortController();
      clients.push(client);
      return openers[nth % openers.length]?.(client.signal);
    };
    for (let nth = 0; nth < MAX_STREAMS; nth += 1) expect(await begin(nth)).toBeDefined();
    for (let nth = 0; nth < openers.length; nth += 1) {
      await expect(begin(nth)).rejects.toMatchObject({ code: Code.ResourceExhausted });
    }
    for (const left of [0, 1]) {
      clients[left]?.abort();
      const next = () =>
        begin(left)?.then(
          () => "begun",
          () => "refused",
        );
      await expect.poll(next, { interval: 5 }).toBe("begun");
      await expect(begin(left)).rejects.toMatchObject({ code: Code.ResourceExhausted });
    }
    for (const client of clients) client.abort();
    await expect.poll(() => clock.timerCount, { interval: 5 }).toBe(0);
  },
);

test("concurrent forwarded writes leak nothing when they end out of order", async () => {
  const { clock, lead, listeners, write } = setUp();
  lead(2n);
  const callers = Array.from({ length: 3 }, () => new AbortController());
  const ended = callers.map(({ signal }) => write(contextOf({ requestSignal: signal })));
  await clock.settle();
  for (const at of [1, 2, 0]) {
    callers[at]?.abort(new ConnectError("gone", Code.Canceled));
    expect(await ended[at]).toBe("aborted");
  }
  expect([clock.timerCount, listeners.size]).toEqual([0, 0]);
});
