// Tests how the client handles each kind of failed attempt: which node it tries next, when it gives up, and what it reports.

import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, test, vi } from "vitest";
import { failureOf, PlacementError } from "../../src/client/error.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import { ERROR_TABLE } from "../../src/protocol/connect-errors.js";
import { type ErrorReason, isKnownReason } from "../../src/raft/runtime/outcomes.js";
import { DeadlineBeforeSending, TransportError } from "../../src/rpc/transport-errors.js";
import {
  endOf,
  failsWith,
  inOrder,
  LOST,
  REFUSED,
  type Reply,
  scriptedClient,
  UNTRUSTED,
} from "./scripted-nodes.js";

const endpoints = ["a:1", "b:1", "c:1"];

/** `nowhere`: every node would return the error. `elsewhere`: this node always will. `later`: the error may be temporary. */
const RETRY_POLICY: Readonly<Record<ErrorReason, "never" | "onAnotherNode" | "afterBackoff">> = {
  invalidArgument: "never",
  tooLarge: "never",
  membershipRefused: "never",
  compacted: "never",
  sessionExpired: "never",
  answerLost: "never",
  txnAnswerLost: "never",
  leaseNotFound: "never",
  unsupported: "never",
  unauthenticated: "never",
  permissionDenied: "never",
  notMember: "onAnotherNode",
  unknownGroup: "onAnotherNode",
  otherCluster: "afterBackoff",
  notLeader: "afterBackoff",
  noLeader: "afterBackoff",
  proposalDropped: "afterBackoff",
  readDropped: "afterBackoff",
  outcomeUnknown: "afterBackoff",
  deadlineExceeded: "afterBackoff",
  aborted: "afterBackoff",
  internal: "afterBackoff",
  nodeStopped: "afterBackoff",
  shuttingDown: "afterBackoff",
  inboxFull: "afterBackoff",
  noSpace: "afterBackoff",
  watcherTooSlow: "afterBackoff",
};
const RETRY_TITLES = {
  never: "not retried",
  onAnotherNode: "retried on another node",
  afterBackoff: "retried after a backoff",
};
const ENDPOINTS_TRIED = {
  never: ["a:1"],
  onAnotherNode: ["a:1", "b:1"],
  afterBackoff: ["a:1", "b:1", "a:1"],
};
const OUTCOMES = new Map([
  [ErrorDetail_Outcome.NOT_APPLIED, "notApplied"],
  [ErrorDetail_Outcome.UNKNOWN, "unknown"],
  [ErrorDetail_Outcome.APPLIED, "applied"],
]);

describe.each(Object.keys(ERROR_TABLE).filter(isKnownReason))("%s", (reason) => {
  test(`a read is ${RETRY_TITLES[RETRY_POLICY[reason]]}`, async () => {
    const script = inOrder("Get", failsWith(reason), failsWith(reason), {});
    const { client, callsOf } = scriptedClient(script, { endpoints: "a:1,b:1" });
    await endOf(client.get("k"));
    expect(callsOf("Get").map(({ endpoint }) => endpoint)).toEqual(ENDPOINTS_TRIED[RETRY_POLICY[reason]]);
  });

  // The client starts a new session after this error; see forgotten-sessions.test.ts.
  if (reason === "sessionExpired") return;

  test("a write reports the node's reason and outcome", async () => {
    const cause = failsWith(reason);
    const { client } = scriptedClient(inOrder("Set", cause), { deadlineMs: 10 });
    const error = await endOf(client.set("k", "v"));
    expect(error).toBeInstanceOf(PlacementError);
    const outcome = OUTCOMES.get(ERROR_TABLE[reason].outcome);
    expect(error).toMatchObject({ reason, outcome, cause, endpoint: "a:1", requestId: undefined });
  });
});

test.each(["missing EndStreamResponse", "incomplete envelope", "promised 9 bytes, received 2"])(
  "a response that a proxy cuts short is retried, and its outcome is unknown: %s",
  (problem) => {
    const error = new ConnectError(`protocol error: ${problem}`, Code.InvalidArgument);
    expect(failureOf(error, "a:1", true, () => false)).toMatchObject({
      reason: "connectionLost",
      outcome: "unknown",
      isTransient: true,
    });
  },
);

test("an unrecognized reason is not retried, and a missing outcome counts as unknown", async () => {
  const value = { reason: "tooHot", requestId: "17" };
  const cause = new ConnectError("internal failure", Code.Unavailable, undefined, [
    { desc: ErrorDetailSchema, value },
  ]);
  const { client, callsOf } = scriptedClient(inOrder("Set", cause), { endpoints });
  const error = await endOf(client.set("k", "v"));
  expect(error).toMatchObject({
    reason: "tooHot",
    outcome: "unknown",
    message: "internal failure",
    requestId: "17",
  });
  expect(callsOf("Set")).toHaveLength(1);
});

describe("transport errors", () => {
  const tooLarge = new TransportError("tooLarge", "the response is too large");

  test.each([
    ["a refused connection", REFUSED, false, "unreachable", true, true],
    ["a connect timeout", new DeadlineBeforeSending(5), false, "deadlineExceeded", true, true],
    ["a broken connection", LOST, true, "connectionLost", false, true],
    ["a response timeout", new Error("late"), true, "deadlineExceeded", false, true],
    ["an oversized response", tooLarge, true, "resourceexhausted", false, false],
    ["a request that a proxy rejects as too large", new Error("no"), true, "resourceexhausted", true, false],
  ])("classifies %s", (_, cause, wasSent, reason, notApplied, isRetryable) => {
    const codes = new Map([
      ["deadlineExceeded", Code.DeadlineExceeded],
      ["resourceexhausted", Code.ResourceExhausted],
    ]);
    const error = new ConnectError("why", codes.get(reason) ?? Code.Unavailable, undefined, undefined, cause);
    const failure = (changes: boolean) => failureOf(error, "a:1", changes, () => !wasSent);
    const always = { reason, isTransient: isRetryable, isPermanentThere: false };
    expect(failure(true), "write").toMatchObject({
      ...always,
      outcome: notApplied ? "notApplied" : "unknown",
    });
    expect(failure(false), "read").toMatchObject({ ...always, outcome: "notApplied" });
  });

  test("the message names the node once", () => {
    const messageOf = (message: string) =>
      failureOf(new ConnectError(message), "a:1", true, () => true).message;
    expect([messageOf("it broke"), messageOf("a:1 is down")]).toEqual(["a:1: it broke", "a:1 is down"]);
  });
});

describe("retry order and backoff", () => {
  /** Returns the node and time of each attempt of a read that gets these replies. */
  async function attemptsOf(...replies: readonly Reply[]): Promise<string[]> {
    const { client, callsOf } = scriptedClient(inOrder("Get", ...replies), { endpoints });
    await endOf(client.get("k"));
    return callsOf("Get").map(({ endpoint, atMs }) => `${endpoint} at ${atMs}`);
  }
  const follows = (leaderAddress: string) => failsWith("notLeader", { leaderAddress });

  test("follows a leader hint at once, unless that node was tried in this round", async () => {
    const attempts = await attemptsOf(follows("c:1"), follows("a:1"), {});
    expect(attempts).toEqual(["a:1 at 0", "c:1 at 0", "b:1 at 0"]);
  });

  test("starts the next round at the last hinted leader", async () => {
    const attempts = await attemptsOf(REFUSED, REFUSED, follows("b:1"), {});
    expect(attempts).toEqual(["a:1 at 0", "b:1 at 0", "c:1 at 0", "b:1 at 10"]);
  });

  test("honours retryAfterMs only after every node has been tried", async () => {
    const busy = failsWith("inboxFull", { retryAfterMs: 700 });
    expect(await attemptsOf(busy, busy, busy, {})).toEqual([
      "a:1 at 0",
      "b:1 at 0",
      "c:1 at 0",
      "a:1 at 700",
    ]);
  });

  test("doubles the backoff each round up to 500 ms, even if a node advises less", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Get", failsWith("noLeader", { retryAfterMs: 1 })));
    await endOf(client.get("k", { deadlineMs: 1_000 }));
    expect(callsOf("Get").map(({ atMs }) => atMs)).toEqual([0, 10, 30, 70, 150, 310, 560, 810]);
  });

  test("randomizes the node order, to spread the clients of a failed node", async () => {
    const script = inOrder("Get", REFUSED, REFUSED, REFUSED, {});
    const { client, callsOf } = scriptedClient(script, { endpoints, random: () => 0.8 });
    await endOf(client.get("k"));
    const attempts = callsOf("Get").map(({ endpoint, atMs }) => `${endpoint} at ${atMs}`);
    expect(attempts).toEqual(["c:1 at 0", "b:1 at 0", "a:1 at 0", "c:1 at 18"]);
  });

  test("fails over to discovered members without backoff", async () => {
    const members = { membership: { members: [{ address: "new:1" }] } };
    const reads = inOrder("Get", REFUSED, {}, REFUSED, {});
    const { client, callsOf } = scriptedClient((call) => (call.method === "Members" ? members : reads(call)));
    for (const key of ["first", "second"]) await endOf(client.get(key));
    expect(callsOf("Get").slice(2)).toMatchObject([
      { endpoint: "a:1", atMs: 10 },
      { endpoint: "new:1", atMs: 10 },
    ]);
  });

  test("stops after a round in which every node fails permanently", async () => {
    const notMember = failsWith("notMember");
    expect(await attemptsOf(REFUSED, notMember)).toEqual([
      "a:1 at 0",
      "b:1 at 0",
      "c:1 at 0",
      "a:1 at 10",
      "b:1 at 10",
      "c:1 at 10",
    ]);
  });

  test("times out an attempt after half the remaining time, but no sooner than 500 ms", async () => {
    expect(await attemptsOf("silence")).toEqual([
      "a:1 at 0",
      "b:1 at 2500",
      "c:1 at 3750",
      "a:1 at 4385",
      "b:1 at 4885",
    ]);
  });

  test("attempt timeouts are whole milliseconds and never 0, which means no limit", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Get", {}));
    for (const deadlineMs of [0.2, 100.5, Number.POSITIVE_INFINITY]) await client.get("k", { deadlineMs });
    expect(callsOf("Get").map(({ timeoutMs }) => timeoutMs)).toEqual([1, 101, 2 ** 30]);
  });

  test("a retryable write leaves a silent node and is retried until the deadline", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Set", "silence"), { endpoints });
    await endOf(client.set("k", "v", { deadlineMs: 1_100 }));
    expect(callsOf("Set").map(({ atMs }) => atMs)).toEqual([0, 550, 1_050]);
  });

  test("a failed call to a specific node does not change the preferred node", async () => {
    const script = inOrder("Metrics", failsWith("invalidArgument"));
    let isDown = true;
    const { client, callsOf } = scriptedClient(
      (call) => (call.endpoint === "a:1" && isDown ? REFUSED : script(call)),
      { endpoints },
    );
    await endOf(client.get("k"));
    isDown = false;
    await endOf(client.metrics("c:1"));
    await endOf(client.get("k"));
    expect(callsOf("Get").map(({ endpoint }) => endpoint)).toEqual(["a:1", "b:1", "b:1"]);
  });
});

describe("the error reported at the deadline", () => {
  test.each<[string, readonly Reply[], object]>([
    [
      "reports the last error from a node",
      [failsWith("inboxFull"), failsWith("noLeader"), REFUSED],
      { reason: "noLeader" },
    ],
    [
      "reports a broken connection rather than a later timeout",
      [LOST, "silence"],
      { reason: "connectionLost" },
    ],
    [
      "reports an untrusted certificate rather than a later refused connection",
      [UNTRUSTED, REFUSED],
      { cause: UNTRUSTED },
    ],
    [
      "reports a long timeout rather than an earlier refused connection",
      [REFUSED, "silence"],
      { reason: "deadlineExceeded" },
    ],
    ["reports a refused connection that follows a timeout", ["silence", REFUSED], { reason: "unreachable" }],
  ])("%s", async (_, replies, messageOf) => {
    const { client } = scriptedClient(inOrder("Get", ...replies), { endpoints, deadlineMs: 1_200 });
    const error = await endOf(client.get("k"));
    expect(error).toMatchObject({ ...messageOf, message: expect.stringContaining("within 1200 ms") });
  });
});

test("a short final attempt does not hide the earlier errors", async () => {
  const { client } = scriptedClient(inOrder("Get", REFUSED, "silence"), { endpoints, deadlineMs: 499 });
  expect(await endOf(client.get("k"))).toMatchObject({ reason: "unreachable", endpoint: "a:1" });
});

describe("cancellation", () => {
  test.each([
    [REFUSED, { reason: "aborted", outcome: "notApplied" }],
    [LOST, { reason: "aborted", outcome: "unknown" }],
    [failsWith("noLeader"), { reason: "noLeader", outcome: "notApplied" }],
  ])("aborting between attempts ends the backoff and reports the outcome: %s", async (reply, messageOf) => {
    const { client, callsOf, nowMs } = scriptedClient(inOrder("Set", reply));
    const leaving = new AbortController();
    setTimeout(() => leaving.abort(), 5);
    const error = await endOf(client.set("k", "v", { signal: leaving.signal }));
    const message = expect.stringMatching(/^the caller cancelled the call; last error: /);
    expect(error).toMatchObject({ ...messageOf, message });
    expect({ attempts: callsOf("Set").length, atMs: nowMs() }).toEqual({ attempts: 1, atMs: 5 });
    expect(vi.getTimerCount()).toBe(0);
  });

  test.each([
    [failsWith("answerLost"), { outcome: "applied", message: "failed with answerLost" }],
    [REFUSED, { outcome: "notApplied", reason: "aborted" }],
  ])("aborting during an attempt prevents retries and reports the outcome: %s", async (reply, messageOf) => {
    const leaving = new AbortController();
    const cancel = () => {
      leaving.abort();
      return reply;
    };
    const { client, callsOf } = scriptedClient(({ method }) => (method === "Set" ? cancel() : {}), {
      endpoints,
    });
    expect(await endOf(client.set("k", "v", { signal: leaving.signal }))).toMatchObject(messageOf);
    expect(callsOf("Set")).toHaveLength(1);
  });
});

test("a non-retryable write reports its last failure, not an earlier node error", async () => {
  const { client } = scriptedClient(inOrder("Set", failsWith("noLeader"), "silence"), { endpoints });
  const error = await endOf(client.set("k", "v", { retryUnknown: false }));
  expect(error).toMatchObject({ reason: "deadlineExceeded", outcome: "unknown", endpoint: "b:1" });
});

test("a write is reported as applied once a node confirms it, even after an unknown outcome", async () => {
  const { client } = scriptedClient(inOrder("Set", LOST, failsWith("answerLost")));
  expect(await endOf(client.set("k", "v"))).toMatchObject({ reason: "answerLost", outcome: "applied" });
});

test("the next write marks a failed write as finished, so the store can forget it", async () => {
  const { client, callsOf } = scriptedClient(inOrder("Set", failsWith("tooLarge"), {}));
  await endOf(client.set("k", "v"));
  await client.set("k", "v");
  expect(callsOf("Set")[1]?.request).toMatchObject({ writeId: { sequence: "2", finishedBelow: "2" } });
});

test("after a failover, a client refreshes the members from the new node unless closed", async () => {
  for (const isClosed of [false, true]) {
    const { client, callsOf } = scriptedClient(
      async ({ endpoint }) => {
        if (endpoint === "a:1") return REFUSED;
        if (isClosed) await client.close();
        return {};
      },
      { endpoints },
    );
    await client.get("k");
    expect(callsOf("Members").map(({ endpoint }) => endpoint)).toEqual(isClosed ? [] : ["b:1"]);
  }
});

describe.each(["watchMetrics", "downloadSnapshot"] as const)("%s", (name) => {
  test.each([
    [REFUSED, "unreachable"],
    [LOST, "connectionLost"],
    [failsWith("nodeStopped"), "nodeStopped"],
  ])("fails without trying another node: %s", async (cause, reason) => {
    const { client, sent } = scriptedClient(() => cause, { endpoints });
    const error = await endOf(client[name]("z:1").next());
    expect(error).toMatchObject({ reason, outcome: "notApplied", endpoint: "z:1", cause });
    expect([sent.length, vi.getTimerCount()]).toEqual([1, 0]);
  });

  test("reports aborted, not a node failure, when the client is closed", async () => {
    const { client } = scriptedClient(() => client.close().then(() => LOST));
    const error = await endOf(client[name]("z:1").next());
    expect(error).toMatchObject({ reason: "aborted", message: "the client was closed" });
  });
});
