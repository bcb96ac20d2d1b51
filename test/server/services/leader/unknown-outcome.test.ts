// A forwarded write that got no response may have been applied. Whatever prevents its retry, its caller is never told that it was
// not applied.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { ERROR_TABLE, errorDetail } from "../../../../src/protocol/connect-errors.js";
import { isKnownReason } from "../../../../src/raft/runtime/outcomes.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { contextOf, FAKE_DIALER, FakeNode } from "../fakes.js";

interface Options {
  readonly maxWaiting?: number | undefined;
  readonly repeatable?: boolean;
  /** The error of the first attempt. */
  readonly first?: ConnectError;
}

const LOST = new ConnectError("the connection broke", Code.Unavailable);

/** Node 1 forwards a write to node 2. The first attempt is lost, and later ones fail with `refusal` or succeed. */
function setUp(
  refusal: ConnectError | undefined,
  { maxWaiting, repeatable = true, first = LOST }: Options = {},
) {
  const clock = new ManualClock();
  const node = new FakeNode().lead(2n);
  const calls = new LeaderCalls({ node, dialer: FAKE_DIALER, clock, maxWaiting, random: () => 0.5 });
  const client = new AbortController();
  const context = contextOf({ requestSignal: client.signal });
  let attempts = 0;
  const outcome = calls
    .write(context, {
      repeatable,
      here: () => expect.unreachable("another node leads"),
      there: async () => {
        attempts += 1;
        const failure = attempts === 1 ? first : refusal;
        if (failure !== undefined) throw failure;
        return "written";
      },
    })
    .catch((error: unknown) => errorDetail(error));
  return { clock, node, client, outcome, attempts: () => attempts };
}

type Parts = ReturnType<typeof setUp>;

function usualOutcome(reason: string): ErrorDetail_Outcome {
  return isKnownReason(reason) ? ERROR_TABLE[reason].outcome : ErrorDetail_Outcome.NOT_APPLIED;
}

function refusalFor(reason: string, outcome = usualOutcome(reason)): ConnectError {
  const value = { reason, outcome };
  return new ConnectError(`refused: ${reason}`, Code.Unavailable, undefined, [
    { desc: ErrorDetailSchema, value },
  ]);
}

const DEADLINE_MS = 5_000;

test.each<[string, number | undefined, (parts: Parts) => unknown]>([
  ["too many calls are waiting", 0, () => {}],
  [
    "its client disconnects",
    undefined,
    ({ client }) => client.abort(new ConnectError("gone", Code.Canceled)),
  ],
  [
    "no leader is found in time",
    undefined,
    ({ node, clock }) => {
      node.leaderAddress = undefined;
      return clock.advance(DEADLINE_MS);
    },
  ],
])("a lost write that is not retried because %s keeps an unknown outcome", async (_, maxWaiting, prevent) => {
  const parts = setUp(refusalFor("noSpace"), { maxWaiting });
  await parts.clock.settle();
  await prevent(parts);
  expect(await parts.outcome).toMatchObject({ outcome: ErrorDetail_Outcome.UNKNOWN });
  expect(parts.attempts()).toBe(1);
});

/** Excludes `leaseNotFound`, which keeps its reason. */
const REFUSALS = Object.entries(ERROR_TABLE)
  .filter(
    ([reason, { outcome }]) => outcome === ErrorDetail_Outcome.NOT_APPLIED && reason !== "leaseNotFound",
  )
  .map(([reason]) => reason);

test.each(REFUSALS)("a lost write whose retry is refused as %s keeps an unknown outcome", async (reason) => {
  const { clock, outcome, attempts } = setUp(refusalFor(reason));
  await clock.advance(DEADLINE_MS);
  expect(await outcome).toMatchObject({ reason: "outcomeUnknown", outcome: ErrorDetail_Outcome.UNKNOWN });
  expect(attempts()).toBeGreaterThan(1);
});

test.each([
  // A client that got `sessionExpired` would resend the write under a new number, applying it twice.
  ["sessionExpired", "outcomeUnknown"],
  ...["answerLost", "txnAnswerLost", "leaseNotFound", "deadlineExceeded"].map((reason) => [reason, reason]),
  ["an unknown reason", "an unknown reason"],
])("a lost write whose retry fails with %s fails with %s", async (reason, expected = "") => {
  const { clock, outcome } = setUp(refusalFor(reason));
  await clock.advance(DEADLINE_MS);
  expect(await outcome).toMatchObject({ reason: expected });
  expect(await outcome).not.toMatchObject({ outcome: ErrorDetail_Outcome.NOT_APPLIED });
});

test("a write that a stopping leader had not started runs on the next leader", async () => {
  const { NOT_APPLIED, UNKNOWN } = ErrorDetail_Outcome;
  const stopped = (outcome: ErrorDetail_Outcome) =>
    setUp(undefined, { repeatable: false, first: refusalFor("nodeStopped", outcome) });
  const notStarted = stopped(NOT_APPLIED);
  await notStarted.clock.advance(DEADLINE_MS);
  expect([await notStarted.outcome, notStarted.attempts()]).toEqual(["written", 2]);
  const started = stopped(UNKNOWN);
  await started.clock.advance(DEADLINE_MS);
  expect([await started.outcome, started.attempts()]).toEqual([
    expect.objectContaining({ outcome: UNKNOWN }),
    1,
  ]);
});

test("a lost write keeps an unknown outcome when the leader stops before its retry", async () => {
  const { clock, outcome } = setUp(refusalFor("nodeStopped", ErrorDetail_Outcome.NOT_APPLIED));
  await clock.advance(DEADLINE_MS);
  expect(await outcome).toMatchObject({ reason: "outcomeUnknown", outcome: ErrorDetail_Outcome.UNKNOWN });
});
