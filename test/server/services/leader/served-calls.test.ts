// Tests what calls request from their node, and with which deadlines. The node is a fake that records requests, and the clock is
// manual.

import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ReadConsistency } from "../../../../src/gen/raftnode/common_pb.js";
import { toConnectError } from "../../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../../src/raft/routing/errors.js";
import type { RoutedNode } from "../../../../src/raft/routing/leader-router.js";
import type { CallOptions } from "../../../../src/raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { ForwardOptions } from "../../../../src/server/services/leader/forwarding.js";
import { LeaderCalls, type LeaderCallsOptions } from "../../../../src/server/services/leader/leader-calls.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { RecordingLogger } from "../../../raft/transport/support/doubles.js";
import { outcomeOf } from "../../../support/calls.js";
import { FAKE_DIALER, FakeNode, contextOf as newContext } from "../fakes.js";

function setUp(change: Partial<RoutedNode> = {}, options: Partial<LeaderCallsOptions> = {}) {
  const clock = new ManualClock();
  const requested: object[] = [];
  const node: RoutedNode = {
    id: 1n,
    isLeader: true,
    leaderId: 1n,
    leaderAddress: "h1:1",
    isMember: true,
    on: () => () => {},
    readIndex: async ({ signal: _, ending: __, deadlineMs: ___, ...kind } = {}) => {
      requested.push(kind);
      return 1n;
    },
    ...change,
  };

  return {
    clock,
    requested,
    calls: new LeaderCalls({ node, dialer: FAKE_DIALER, clock, random: () => 0, ...options }),
  };
}

/** Creates a context whose remaining time does not decrease. */
function contextOf(timeoutMs?: number, requestHeader: Record<string, string> = {}) {
  return Object.assign(newContext({ requestHeader }), { timeoutMs: () => timeoutMs });
}

const LEADER = {};
const FOLLOWER = { isLeader: false, leaderId: 2n, leaderAddress: "h2:1" };
const REMOVED = { isLeader: false, leaderId: undefined, leaderAddress: undefined, isMember: false };

test.each([
  ["a default read", {}, { lease: false }, "notLeader"],
  ["a linearizable read", { consistency: ReadConsistency.LINEARIZABLE }, { lease: false }, "notLeader"],
  ["a lease read", { consistency: ReadConsistency.LEADER_LEASE }, { lease: true }, "notLeader"],
  [
    "a linearizable read with maxStalenessMs",
    { consistency: ReadConsistency.LINEARIZABLE, maxStalenessMs: 500 },
    { lease: false },
    "notLeader",
  ],
  [
    "a read with bounded staleness",
    { consistency: ReadConsistency.SERIALIZABLE, maxStalenessMs: 500 },
    { maxStalenessMs: 500 },
    "ok",
  ],
  ["a serializable read", { consistency: ReadConsistency.SERIALIZABLE }, undefined, "ok"],
] as const)(
  "%s requests only the confirmation that it needs, and fails on a non-member",
  async (_, level, kind, refused) => {
    const expected = kind === undefined ? [] : [{ lease: false, maxStalenessMs: 0, ...kind }];
    for (const node of [LEADER, FOLLOWER]) {
      for (const forwarding of ["forward", "refuse"] as const) {
        const { calls, requested } = setUp(node, { forwarding });
        const outcome = node === FOLLOWER && forwarding === "refuse" ? refused : "ok";
        expect(await outcomeOf(calls.read(contextOf(), level, () => "read"))).toBe(outcome);
        expect(requested).toEqual(outcome === "ok" ? expected : []);
      }
    }
    const { calls, requested } = setUp(REMOVED);
    expect(await outcomeOf(calls.read(contextOf(), level, () => "read"))).toBe("notMember");
    expect(requested).toEqual([]);
  },
);

test.each([
  ["no client timeout", undefined, {}, 5_000],
  ["a configured default", undefined, { defaultDeadlineMs: 7_000 }, 7_000],
  ["a default above the maximum", undefined, { defaultDeadlineMs: 7_000, maxDeadlineMs: 6_000 }, 6_000],
  ["a short client timeout", 100, {}, 90],
  ["a client timeout of seconds", 3_000, { defaultDeadlineMs: 1_000 }, 2_900],
  ["a very long client timeout", 10 ** 9, {}, 60_000],
  ["a configured maximum", 9_000, { maxDeadlineMs: 8_000 }, 8_000],
])("a call's deadline follows the client and the limits: %s", async (_, timeoutMs, budget, expected) => {
  const here: (number | undefined)[] = [];
  const there: number[] = [];
  const record = async ({ deadlineMs }: CallOptions) => void here.push(deadlineMs);
  const operation = {
    here: record,
    there: async (_: unknown, call: ForwardOptions) => void there.push(call.timeoutMs),
  };
  const { calls } = setUp(LEADER, { budget });
  await calls.write(contextOf(timeoutMs), operation);
  await calls.write(contextOf(timeoutMs), { ...operation, withoutSignal: true });
  await calls.own(contextOf(timeoutMs), record);
  await setUp(FOLLOWER, { budget }).calls.write(contextOf(timeoutMs), operation);
  expect([here, there]).toEqual([[expected, expected, expected], [expected]]);
});

test.each([
  ["no option", {}, true],
  ["withoutSignal", { withoutSignal: true }, false],
])("a forwarded call uses its context's signal unless it opts out: %s", async (_, option, expected) => {
  const ending = { hasEnded: false, onEnd: () => () => {} };
  const context = Object.assign(contextOf(), { ending, hasRequestHeader: () => false });
  const usesSignal = await setUp(FOLLOWER).calls.write(context, {
    ...option,
    here: () => expect.unreachable("another node leads"),
    there: async (_transport, { signal }) => signal === context.signal,
  });
  expect(usesSignal).toBe(expected);
});

test("the wait for a leader counts against a call's deadline", async () => {
  const node = new FakeNode();
  const { calls, clock } = setUp({}, { node, random: () => 0.5 });
  const written = calls.write(contextOf(), {
    here: async ({ deadlineMs }) => deadlineMs,
    there: () => expect.unreachable("no other node leads"),
  });
  await clock.advance(2_000);
  node.lead(1n);
  expect(await written).toBe(3_000);
});

test.each([
  ["a token", { authorization: "Bearer own" }, { authorization: "Bearer own" }],
  ["etcd's token header", { token: "etcds" }, { authorization: "Bearer etcds" }],
  ["both token headers", { authorization: "Bearer own", token: "etcds" }, { authorization: "Bearer own" }],
  ["a request ID", { "x-request-id": "order-7" }, { "x-request-id": "order-7" }],
  ["unrelated headers", { cookie: "a=b", host: "shop" }, {}],
])("only credentials and the request ID are forwarded to the leader: %s", async (_, sent, expected) => {
  const { calls } = setUp(FOLLOWER);
  const seen = await calls.write(contextOf(undefined, sent), {
    here: () => expect.unreachable("another node leads"),
    there: async (_transport, { headers }) => headers,
  });
  expect(seen).toEqual({ ...expected, "raft-forwarded": "1" });
});

test("a draining node refuses new calls, ends streams, and waits no longer than its grace period", async () => {
  const { calls, clock } = setUp();
  const streamed: string[] = [];
  const begin = (name: string) =>
    calls.stream(contextOf(), async function* (signal) {
      streamed.push(name);
      yield "first";
      if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
    });
  const open = begin("before");
  expect((await open.next()).value).toBe("first");
  const endless = { here: () => new Promise<string>(() => {}), there: async () => "there" };
  void calls.write(contextOf(), endless);
  let isDrained = false;
  const draining = calls.drain(1_000).then(() => {
    isDrained = true;
  });
  expect(await outcomeOf(open.next())).toBe("shuttingDown");
  const late = [
    calls.write(contextOf(), endless),
    calls.read(contextOf(), { consistency: ReadConsistency.SERIALIZABLE }, () => "read"),
    calls.own(contextOf(), async () => "own"),
    begin("late").next(),
  ];
  expect(await Promise.all(late.map(outcomeOf))).toEqual(Array(4).fill("shuttingDown"));
  expect(streamed).toEqual(["before"]);
  await clock.advance(990);
  expect(isDrained).toBe(false);
  await clock.advance(20);
  expect(isDrained).toBe(true);
  await draining;
});

test("a stream that fails reports the reason to its client", async () => {
  const { calls } = setUp();
  const failing = calls.stream(contextOf(), async function* () {
    yield 1;
    throw new ConnectError("the peer failed", Code.DataLoss);
  });
  await failing.next();
  await expect(failing.next()).rejects.toMatchObject({ code: Code.DataLoss, rawMessage: "the peer failed" });
});

test("a node counts as in use for a second after a read or write", async () => {
  const { calls, clock } = setUp();
  const operation = { here: async () => "here", there: async () => "there" };
  const uses = [
    () => calls.write(contextOf(), operation),
    () => calls.read(contextOf(), {}, () => "read"),
    () => calls.read(contextOf(), { consistency: ReadConsistency.SERIALIZABLE }, () => "read"),
  ];
  expect(calls.isInUse).toBe(false);
  for (const use of uses) {
    await use();
    clock.jump(999);
    expect(calls.isInUse).toBe(true);
    clock.jump(1);
    expect(calls.isInUse).toBe(false);
  }
});

test("a wrong leader hint is followed only once", async () => {
  const node = new FakeNode().lead(2n);
  const dialed: string[] = [];
  const dial = (address: string) => {
    dialed.push(address);
    return createRouterTransport(() => {});
  };
  const clock = new ManualClock();
  const calls = new LeaderCalls({ node, dialer: { dial, neverSent: () => true }, clock, random: () => 0 });
  const steps = [
    () => {
      const leader = { leaderId: 3n, leaderAddress: "h3:1" };
      throw toConnectError(new RaftNodeError("notLeader", "not any more"), "write", leader);
    },
    () => {
      node.leaderAddress = "h4:1";
      throw new Error("no node responds");
    },
    () => "there",
  ];
  const written = calls.write(contextOf(), {
    here: () => expect.unreachable("another node leads"),
    there: async () => steps[dialed.length - 1]?.(),
  });
  await clock.advance(1_000);
  expect([await written, dialed]).toEqual(["there", ["h2:1", "h3:1", "h4:1"]]);
});

test("only unexpected errors are logged as errors, with their details", async () => {
  const logger = new RecordingLogger();
  const { calls } = setUp(LEADER, { logger });
  const bug = new TypeError("undefined is not a function");
  const thrown = [new RaftNodeError("noSpace", "full"), new ServiceError("compacted", "forgotten"), bug];
  for (const error of thrown) {
    const here = () => Promise.reject(error);
    await outcomeOf(calls.write(contextOf(undefined, { "x-request-id": "7" }), { here, there: here }));
  }
  const call = { requestId: "7", method: "KvService/Set" };
  expect(logger.lines.map(({ level, fields }) => [level, fields])).toEqual([
    ["debug", { ...call, reason: "noSpace" }],
    ["debug", { ...call, reason: "compacted" }],
    ["error", { ...call, reason: "internal", error: bug }],
  ]);
});
