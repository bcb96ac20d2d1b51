// What a client makes of each way in which an attempt fails: where it goes next, when it gives up, and what it says then.

import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, test, vi } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/service_pb.js";
import { failureOf, PlacementError } from "../../../src/placement/client/error.js";
import { DeadlineBeforeSending, TransportError } from "../../../src/rpc/transport-errors.js";
import { ERROR_TABLE, type ErrorReason, isKnownReason } from "../../../src/services/connect-errors.js";
import {
  endOf,
  inOrder,
  LOST,
  REFUSED,
  type Reply,
  says,
  scriptedClient,
  UNTRUSTED,
} from "./scripted-nodes.js";

const endpoints = ["a:1", "b:1", "c:1"];

/** `nowhere`: all nodes would say so. `elsewhere`: this one will always say so. `later`: it may pass. */
const TRIED_AGAIN: Readonly<Record<ErrorReason, "nowhere" | "elsewhere" | "later">> = {
  invalidArgument: "nowhere",
  tooLarge: "nowhere",
  membershipRefused: "nowhere",
  compacted: "nowhere",
  sessionExpired: "nowhere",
  answerLost: "nowhere",
  txnAnswerLost: "nowhere",
  leaseNotFound: "nowhere",
  unsupported: "nowhere",
  unauthenticated: "nowhere",
  permissionDenied: "nowhere",
  notMember: "elsewhere",
  unknownGroup: "elsewhere",
  notLeader: "later",
  noLeader: "later",
  proposalDropped: "later",
  readDropped: "later",
  outcomeUnknown: "later",
  deadlineExceeded: "later",
  aborted: "later",
  internal: "later",
  nodeStopped: "later",
  shuttingDown: "later",
  inboxFull: "later",
  noSpace: "later",
  watcherTooSlow: "later",
};
const ASKED = { nowhere: ["a:1"], elsewhere: ["a:1", "b:1"], later: ["a:1", "b:1", "a:1"] };
const OUTCOMES = new Map([
  [ErrorDetail_Outcome.NOT_APPLIED, "notApplied"],
  [ErrorDetail_Outcome.UNKNOWN, "unknown"],
  [ErrorDetail_Outcome.APPLIED, "applied"],
]);

describe.each(Object.keys(ERROR_TABLE).filter(isKnownReason))("%s", (reason) => {
  test(`is tried again ${TRIED_AGAIN[reason]}`, async () => {
    const script = inOrder("Get", says(reason), says(reason), {});
    const { client, callsOf } = scriptedClient(script, { endpoints: "a:1,b:1" });
    await endOf(client.get("k"));
    expect(callsOf("Get").map(({ endpoint }) => endpoint)).toEqual(ASKED[TRIED_AGAIN[reason]]);
  });

  // After this one a client begins anew: see forgotten-sessions.test.ts.
  if (reason === "sessionExpired") return;

  test("is told of a write as the node has said it", async () => {
    const cause = says(reason);
    const { client } = scriptedClient(inOrder("Set", cause), { deadlineMs: 10 });
    const error = await endOf(client.set("k", "v"));
    expect(error).toBeInstanceOf(PlacementError);
    const outcome = OUTCOMES.get(ERROR_TABLE[reason].outcome);
    expect(error).toMatchObject({ reason, outcome, cause, endpoint: "a:1", requestId: undefined });
  });
});

test("a reason that only newer nodes know ends the call, and a write that says nothing of its outcome may be applied", async () => {
  const value = { reason: "tooHot", requestId: "17" };
  const cause = new ConnectError("too hot", Code.Unavailable, undefined, [
    { desc: ErrorDetailSchema, value },
  ]);
  const { client, callsOf } = scriptedClient(inOrder("Set", cause), { endpoints });
  const error = await endOf(client.set("k", "v"));
  expect(error).toMatchObject({ reason: "tooHot", outcome: "unknown", message: "too hot", requestId: "17" });
  expect(callsOf("Set")).toHaveLength(1);
});

describe("an error that is no node's own", () => {
  const tooLarge = new TransportError("tooLarge", "the answer is too large");

  test.each([
    ["no connection", REFUSED, false, "unreachable", true, true],
    ["no connection in time", new DeadlineBeforeSending(5), false, "deadlineExceeded", true, true],
    ["a broken connection", LOST, true, "connectionLost", false, true],
    ["no answer in time", new Error("late"), true, "deadlineExceeded", false, true],
    ["an answer that is too large to be taken", tooLarge, true, "resourceexhausted", false, false],
    ["a request that a proxy finds too large", new Error("no"), true, "resourceexhausted", true, false],
  ])("is %s", (_, cause, wasSent, reason, notApplied, isRetryable) => {
    const codes = new Map([
      ["deadlineExceeded", Code.DeadlineExceeded],
      ["resourceexhausted", Code.ResourceExhausted],
    ]);
    const error = new ConnectError("why", codes.get(reason) ?? Code.Unavailable, undefined, undefined, cause);
    const failure = (changes: boolean) => failureOf(error, "a:1", changes, () => !wasSent);
    const always = { reason, isRetryable, applied: false, isPermanentThere: false };
    expect(failure(true), "of a write").toMatchObject({ ...always, notApplied });
    expect(failure(false), "of a read").toMatchObject({ ...always, notApplied: true });
  });

  test("names the node once", () => {
    const told = (message: string) => failureOf(new ConnectError(message), "a:1", true, () => true).message;
    expect([told("it broke"), told("a:1 is down")]).toEqual(["a:1: it broke", "a:1 is down"]);
  });
});

describe("the way of a call", () => {
  /** Whom a read asks, and when, if it gets these replies. */
  async function wayOf(...replies: readonly Reply[]): Promise<string[]> {
    const { client, callsOf } = scriptedClient(inOrder("Get", ...replies), { endpoints });
    await endOf(client.get("k"));
    return callsOf("Get").map(({ endpoint, atMs }) => `${endpoint} at ${atMs}`);
  }
  const follows = (leaderAddress: string) => says("notLeader", { leaderAddress });

  test("leads at once to the leader that is named, but not back to a node that was asked in this round", async () => {
    const way = await wayOf(follows("c:1"), follows("a:1"), {});
    expect(way).toEqual(["a:1 at 0", "c:1 at 0", "b:1 at 0"]);
  });

  test("begins its next round at the leader that was named last", async () => {
    const way = await wayOf(REFUSED, REFUSED, follows("b:1"), {});
    expect(way).toEqual(["a:1 at 0", "b:1 at 0", "c:1 at 0", "b:1 at 10"]);
  });

  test("does not wait for a busy node while others are left, and then for as long as the last one advises", async () => {
    const busy = says("inboxFull", { retryAfterMs: 700 });
    expect(await wayOf(busy, busy, busy, {})).toEqual(["a:1 at 0", "b:1 at 0", "c:1 at 0", "a:1 at 700"]);
  });

  test("waits twice as long after each round, up to half a second, also where less is advised", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Get", says("noLeader", { retryAfterMs: 1 })));
    await endOf(client.get("k", { deadlineMs: 1_000 }));
    expect(callsOf("Get").map(({ atMs }) => atMs)).toEqual([0, 10, 30, 70, 150, 310, 560, 810]);
  });

  test("is another one for each client, so that those of a failed node do not all go to the same next", async () => {
    const script = inOrder("Get", REFUSED, REFUSED, REFUSED, {});
    const { client, callsOf } = scriptedClient(script, { endpoints, random: () => 0.8 });
    await endOf(client.get("k"));
    const way = callsOf("Get").map(({ endpoint, atMs }) => `${endpoint} at ${atMs}`);
    expect(way).toEqual(["c:1 at 0", "b:1 at 0", "a:1 at 0", "c:1 at 18"]);
  });

  test("leads at once to members that were learned, too", async () => {
    const members = { membership: { members: [{ address: "new:1" }] } };
    const reads = inOrder("Get", REFUSED, {}, REFUSED, {});
    const { client, callsOf } = scriptedClient((call) => (call.method === "Members" ? members : reads(call)));
    for (const key of ["first", "second"]) await endOf(client.get(key));
    expect(callsOf("Get").slice(2)).toMatchObject([
      { endpoint: "a:1", atMs: 10 },
      { endpoint: "new:1", atMs: 10 },
    ]);
  });

  test("goes on while one node of a round may get better, and ends with a round in which none can", async () => {
    const stranger = says("notMember");
    expect(await wayOf(REFUSED, stranger)).toEqual([
      ...["a:1 at 0", "b:1 at 0", "c:1 at 0"],
      ...["a:1 at 10", "b:1 at 10", "c:1 at 10"],
    ]);
  });

  test("leaves a silent node after half of the time that is left, but not within half a second", async () => {
    expect(await wayOf("silence")).toEqual([
      ...["a:1 at 0", "b:1 at 2500", "c:1 at 3750"],
      ...["a:1 at 4385", "b:1 at 4885"],
    ]);
  });

  test("has whole milliseconds for each attempt, and never 0, which would be no limit", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Get", {}));
    for (const deadlineMs of [0.2, 100.5, Number.POSITIVE_INFINITY]) await client.get("k", { deadlineMs });
    expect(callsOf("Get").map(({ timeoutMs }) => timeoutMs)).toEqual([1, 101, 2 ** 30]);
  });

  test("of a write that may be repeated leaves a silent node, too, and goes on until its last moments", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Set", "silence"), { endpoints });
    await endOf(client.set("k", "v", { deadlineMs: 1_100 }));
    expect(callsOf("Set").map(({ atMs }) => atMs)).toEqual([0, 550, 1_050]);
  });

  test("stays with the node that answers when a call to another one fails", async () => {
    const script = inOrder("Metrics", says("invalidArgument"));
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

describe("when its time is over, a call tells", () => {
  test.each<[string, readonly Reply[], object]>([
    [
      "the last thing that a node has said",
      [says("inboxFull"), says("noLeader"), REFUSED],
      { reason: "noLeader" },
    ],
    ["a broken connection before a silence", [LOST, "silence"], { reason: "connectionLost" }],
    ["a certificate that is not trusted", [UNTRUSTED, REFUSED], { cause: UNTRUSTED }],
    ["a long silence, and not the refusal before it", [REFUSED, "silence"], { reason: "deadlineExceeded" }],
    ["a refusal after a silence", ["silence", REFUSED], { reason: "unreachable" }],
  ])("%s", async (_, replies, told) => {
    const { client } = scriptedClient(inOrder("Get", ...replies), { endpoints, deadlineMs: 1_200 });
    const error = await endOf(client.get("k"));
    expect(error).toMatchObject({ ...told, message: expect.stringContaining("within 1200 ms") });
  });
});

test("an attempt that had only the last moments of a call does not hide why those before it failed", async () => {
  const { client } = scriptedClient(inOrder("Get", REFUSED, "silence"), { endpoints, deadlineMs: 499 });
  expect(await endOf(client.get("k"))).toMatchObject({ reason: "unreachable", endpoint: "a:1" });
});

describe("a caller that gives up", () => {
  test.each([
    [REFUSED, { reason: "aborted", outcome: "notApplied" }],
    [LOST, { reason: "aborted", outcome: "unknown" }],
    [says("noLeader"), { reason: "noLeader", outcome: "notApplied" }],
  ])("between two attempts ends the wait, and hears what became of the write: %s", async (reply, told) => {
    const { client, callsOf, nowMs } = scriptedClient(inOrder("Set", reply));
    const leaving = new AbortController();
    setTimeout(() => leaving.abort(), 5);
    const error = await endOf(client.set("k", "v", { signal: leaving.signal }));
    const message = expect.stringMatching(/^the caller cancelled the call; last error: /);
    expect(error).toMatchObject({ ...told, message });
    expect({ attempts: callsOf("Set").length, atMs: nowMs() }).toEqual({ attempts: 1, atMs: 5 });
    expect(vi.getTimerCount()).toBe(0);
  });

  test.each([
    [says("answerLost"), { outcome: "applied", message: "says answerLost" }],
    [REFUSED, { outcome: "notApplied", reason: "aborted" }],
  ])(
    "during an attempt goes to no other node, and hears what became of the write: %s",
    async (reply, told) => {
      const leaving = new AbortController();
      const giveUp = () => {
        leaving.abort();
        return reply;
      };
      const { client, callsOf } = scriptedClient(({ method }) => (method === "Set" ? giveUp() : {}), {
        endpoints,
      });
      expect(await endOf(client.set("k", "v", { signal: leaving.signal }))).toMatchObject(told);
      expect(callsOf("Set")).toHaveLength(1);
    },
  );
});

test("a write that may not be repeated ends with its last failure, and not with what a node said before", async () => {
  const { client } = scriptedClient(inOrder("Set", says("noLeader"), "silence"), { endpoints });
  const error = await endOf(client.set("k", "v", { retryUnknown: false }));
  expect(error).toMatchObject({ reason: "deadlineExceeded", outcome: "unknown", endpoint: "b:1" });
});

test("a write is called applied as soon as a node says so, whatever was unknown before", async () => {
  const { client } = scriptedClient(inOrder("Set", LOST, says("answerLost")));
  expect(await endOf(client.set("k", "v"))).toMatchObject({ reason: "answerLost", outcome: "applied" });
});

test("a write that has failed counts as finished in the next one, so that the store can forget it", async () => {
  const { client, callsOf } = scriptedClient(inOrder("Set", says("tooLarge"), {}));
  await endOf(client.set("k", "v"));
  await client.set("k", "v");
  expect(callsOf("Set")[1]?.request).toMatchObject({ writeId: { sequence: "2", finishedBelow: "2" } });
});

test("a client asks for the members where it was answered after a failure, unless it was closed meanwhile", async () => {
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
    [says("nodeStopped"), "nodeStopped"],
  ])("is tried nowhere else, and ends with what went wrong: %s", async (cause, reason) => {
    const { client, sent } = scriptedClient(() => cause, { endpoints });
    const error = await endOf(client[name]("z:1").next());
    expect(error).toMatchObject({ reason, outcome: "notApplied", endpoint: "z:1", cause });
    expect([sent.length, vi.getTimerCount()]).toEqual([1, 0]);
  });

  test("does not blame the node when the client was closed", async () => {
    const { client } = scriptedClient(() => client.close().then(() => LOST));
    const error = await endOf(client[name]("z:1").next());
    expect(error).toMatchObject({ reason: "aborted", message: "the client was closed" });
  });
});
