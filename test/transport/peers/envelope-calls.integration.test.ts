// Tests each outcome of sending an envelope: which groups are notified of losses, what is counted, and what is retried.

import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import type { GroupId } from "../../../src/core/types.js";
import type { Message } from "../../../src/gen/eraftpb_pb.js";
import {
  ErrorDetailSchema,
  type GroupRejection,
  SendRaftMessageRequestSchema,
  SendRaftMessageResponseSchema,
} from "../../../src/gen/service_pb.js";
import { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import type { UnaryCall } from "../../../src/rpc/exchange/pending-call.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { unknownGroup } from "../../../src/transport/group-routing.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/transport/limits.js";
import { removedSender } from "../../../src/transport/peers/admission.js";
import { EnvelopeCalls } from "../../../src/transport/peers/envelope-calls.js";
import { FailureLog } from "../../../src/transport/peers/failure-log.js";
import { groupRejection } from "../../../src/transport/peers/group-rejections.js";
import { encodeMessages } from "../../../src/transport/wire/envelope.js";
import { messageBytesBound } from "../../../src/transport/wire/message-size.js";
import { append, heartbeat, RecordingLogger } from "../support/doubles.js";

type Reply = Uint8Array | Error;

/** Returns the given responses in order. */
class ScriptedExchange extends ExchangeClient {
  readonly calls: UnaryCall[] = [];

  constructor(private readonly responses: readonly Reply[]) {
    const source = {
      request: () => Promise.reject(new Error("nothing is sent here")),
      notifyResponseByteRead: () => undefined,
      isCurrent: () => true,
      connection: undefined,
    };
    super({ source, clock: new ManualClock(), maxResponseBytes: 1_000 });
  }

  override async call(call: UnaryCall): Promise<Uint8Array> {
    const response = this.responses[this.calls.length];
    this.calls.push(call);
    if (response instanceof Uint8Array) return response;
    throw response ?? new Error("unexpected call");
  }
}

/** Creates calls to node 2 over an exchange with these responses. */
function open(...responses: readonly Reply[]) {
  const clock = new ManualClock();
  const contact: string[] = [];
  const notifications = { unreachable: [] as GroupId[], removed: [] as GroupId[] };
  const log = { peer: 2n, address: "two:1", logger: new RecordingLogger(), clock, logIntervalMs: 1_000 };
  const failures = new FailureLog(log);
  const exchange = new ScriptedExchange(responses);
  const calls = new EnvelopeCalls({
    to: 2n,
    limits: DEFAULT_TRANSPORT_LIMITS,
    clock,
    failures,
    headers: () => ({ attempt: String(exchange.calls.length + 1) }),
    contact: {
      sent: () => contact.push("sent"),
      responded: () => contact.push("responded"),
      failed: (failure) => contact.push(failure),
    },
  });
  const groupOf = (id: GroupId) => ({
    id,
    reportUnreachable: (peer: bigint) => void (peer === 2n && notifications.unreachable.push(id)),
    reportRemoved: () => void notifications.removed.push(id),
  });
  const deliver = async (...parts: readonly (readonly [GroupId, ...Message[]])[]): Promise<GroupId[]> => {
    const batches = parts.map(([id, ...messages]) => ({
      group: groupOf(id),
      messages,
      bytes: messages.reduce((sum, message) => sum + messageBytesBound(message), 0),
    }));
    const bytes = batches.reduce((sum, batch) => sum + batch.bytes, 0);
    return (await calls.deliver(exchange, { batches, bytes, deferrable: false })).map(({ id }) => id);
  };
  return { logger: log.logger, calls, exchange, contact, notifications, failures, deliver, groupOf };
}

const TAKEN = new Uint8Array();
const rejecting = (...rejected: readonly GroupRejection[]): Uint8Array =>
  toBinary(SendRaftMessageResponseSchema, create(SendRaftMessageResponseSchema, { rejected: [...rejected] }));
const FULL = new ConnectError("full", Code.ResourceExhausted, undefined, [
  { desc: ErrorDetailSchema, value: { reason: "busy" } },
]);
const NO_MEMBER = new ConnectError("no member", Code.PermissionDenied, undefined, [
  { desc: ErrorDetailSchema, value: { reason: "another" } },
]);
const CLOSING = new TransportError("closing", "it is shutting down");

interface Outcome {
  readonly peer: string;
  readonly responses: readonly Reply[];
  /** Groups whose messages were lost. The same groups are notified, unless `unreachable` is set. */
  readonly lost: readonly GroupId[];
  readonly unreachable?: readonly GroupId[];
  readonly removed?: readonly GroupId[];
  /** The failure class that is logged. */
  readonly failure?: string;
  readonly contact?: string;
}

const OUTCOMES: readonly Outcome[] = [
  { peer: "accepts all messages", responses: [TAKEN], lost: [] },
  {
    peer: "has no capacity for one group",
    responses: [rejecting(groupRejection(7n, FULL))],
    lost: [7n],
    failure: "busy",
  },
  // The group may be opened there shortly, so this is not a failure of the peer.
  {
    peer: "has not opened one group",
    responses: [rejecting(groupRejection(7n, unknownGroup(7n)))],
    lost: [7n],
  },
  {
    peer: "has removed this node from one group",
    responses: [rejecting(groupRejection(7n, removedSender(1n, "c")))],
    lost: [7n],
    removed: [7n],
    failure: "rejected",
  },
  {
    peer: "has no capacity for group 0, and lacks group 7",
    responses: [rejecting(groupRejection(0n, FULL), groupRejection(7n, unknownGroup(7n)))],
    lost: [0n, 7n],
    failure: "busy",
  },
  {
    peer: "does not know yet that this node is a member",
    responses: [rejecting(groupRejection(7n, NO_MEMBER))],
    lost: [7n],
    failure: "rejected",
  },
  {
    peer: "rejects every sender",
    responses: [NO_MEMBER],
    lost: [0n, 7n],
    failure: "rejected",
    contact: "rejected",
  },
  {
    peer: "is not a member itself",
    responses: [
      new ConnectError("no", Code.FailedPrecondition, undefined, [
        { desc: ErrorDetailSchema, value: { reason: "notMember" } },
      ]),
    ],
    lost: [0n, 7n],
    failure: "rejected",
    contact: "rejected",
  },
  {
    peer: "cannot be reached",
    responses: [new TransportError("refused", "connection refused")],
    lost: [0n, 7n],
    failure: "refused",
    contact: "refused",
  },
  {
    peer: "takes too long",
    responses: [new TransportError("deadline", "no response")],
    lost: [0n, 7n],
    failure: "deadline",
    contact: "deadline",
  },
  {
    peer: "resets the stream",
    responses: [new TransportError("reset", "it was reset")],
    lost: [0n, 7n],
    failure: "reset",
    contact: "reset",
  },
  {
    peer: "closes a connection, and accepts all messages on the next",
    responses: [CLOSING, TAKEN],
    lost: [],
  },
  {
    peer: "closes",
    responses: [CLOSING, CLOSING],
    lost: [0n, 7n],
    failure: "closing",
    contact: "closing",
  },
  {
    peer: "disconnects before it responds",
    responses: [new TransportError("killed", "the connection ended")],
    lost: [0n, 7n],
    failure: "killed",
    contact: "killed",
  },
  {
    // Earlier versions know only group 0.
    peer: "has removed this node",
    responses: [removedSender(1n, "c")],
    lost: [0n, 7n],
    removed: [0n],
    failure: "rejected",
    contact: "rejected",
  },
  {
    peer: "is dropped because this node closes",
    responses: [new TransportError("stopped", "this node is closing")],
    lost: [0n, 7n],
    unreachable: [],
    failure: "stopped",
    contact: "stopped",
  },
];

test.each(OUTCOMES)("an envelope to a peer that $peer", async ({ responses, lost, ...expected }) => {
  const { calls, exchange, contact, notifications, failures, deliver } = open(...responses);
  const result = await deliver([0n, heartbeat(1n, 2n), append(1n, 2n, 1n)], [7n, heartbeat(1n, 2n)]);
  expect(result).toEqual(lost);
  expect(notifications).toEqual({
    unreachable: expected.unreachable ?? lost,
    removed: expected.removed ?? [],
  });
  expect(exchange.calls).toHaveLength(responses.length);
  expect(failures.counts()).toEqual(expected.failure === undefined ? {} : { [expected.failure]: 1 });
  expect(contact).toEqual(["sent", expected.contact ?? "responded"]);
  // Group 0 has two messages and group 7 has one. Each includes a heartbeat.
  const lostMessages = lost.reduce((sum, id) => sum + (id === 0n ? 2 : 1), 0);
  expect([calls.metrics.view().messages, calls.lostHeartbeats]).toEqual([3 - lostMessages, lost.length]);
});

test("any response body acknowledges group 0, as other implementations need", async () => {
  const { failures, deliver } = open(Uint8Array.of(0xff, 0xff), rejecting(groupRejection(0n, FULL)));
  for (const _ of [1, 2]) expect(await deliver([0n, heartbeat(1n, 2n)])).toEqual([]);
  expect(failures.counts()).toEqual({});
});

test("a liveness probe is an empty envelope and does not count as traffic", async () => {
  const { calls, exchange, contact } = open(TAKEN, CLOSING, TAKEN, FULL);
  for (const _ of [1, 2, 3]) await calls.sendHeartbeat(exchange);
  expect(exchange.calls.map(({ body, deferrable }) => [body.length, deferrable])).toEqual(
    Array.from({ length: 4 }, () => [0, false]),
  );
  expect(contact).toEqual(["responded", "responded", "busy"]);
});

test("sendAlone reports the outcome to its caller", async () => {
  const { calls, exchange, groupOf, notifications } = open(CLOSING, TAKEN, FULL);
  await calls.sendAlone(exchange, groupOf(0n), heartbeat(1n, 2n));
  await expect(calls.sendAlone(exchange, groupOf(0n), heartbeat(1n, 2n))).rejects.toBe(FULL);
  expect(notifications).toEqual({ unreachable: [], removed: [] });
  expect(
    exchange.calls.filter(({ deferrable }) => deferrable),
    "a call whose response is awaited is not deferrable",
  ).toEqual([]);
});

test("sendAlone fails when the response rejects its group", async () => {
  const { calls, exchange, groupOf } = open(TAKEN, rejecting(groupRejection(7n, FULL)), Uint8Array.of(0xff));
  await calls.sendAlone(exchange, groupOf(7n), heartbeat(1n, 2n));
  await expect(calls.sendAlone(exchange, groupOf(7n), heartbeat(1n, 2n))).rejects.toThrow("full");
  // Other implementations may return any body for group 0.
  await calls.sendAlone(exchange, groupOf(0n), heartbeat(1n, 2n));
});

test.each([true, false])(
  "each attempt is a separate call with current headers: deferrable is %s",
  async (deferrable) => {
    const { calls, exchange, groupOf } = open(CLOSING, TAKEN);
    const message = append(1n, 2n, 1n);
    const bytes = messageBytesBound(message);
    await calls.deliver(exchange, {
      batches: [{ group: groupOf(0n), messages: [message], bytes }],
      bytes,
      deferrable,
    });
    const request = create(SendRaftMessageRequestSchema, { message: encodeMessages([message]) });
    const body = Buffer.from(toBinary(SendRaftMessageRequestSchema, request));
    const call = {
      path: "/raftnode.v1.PlacementCenterService/SendRaftMessage",
      body,
      deferrable,
      deadlineMs: DEFAULT_TRANSPORT_LIMITS.envelopeDeadlineMs,
    };
    expect(exchange.calls).toEqual(["1", "2"].map((attempt) => ({ ...call, headers: { attempt } })));
    expect(calls.metrics.view()).toMatchObject({
      calls: 2,
      failures: { closing: 1 },
      messages: 1,
      bytes: body.length,
      duration: { count: deferrable ? 0 : 1 },
    });
  },
);

test("every heartbeat of a lost envelope is counted", async () => {
  const { calls, deliver } = open(FULL, FULL);
  for (const _ of [1, 2]) await deliver([7n, heartbeat(1n, 2n), append(1n, 2n, 1n), heartbeat(1n, 2n)]);
  expect(calls.lostHeartbeats).toBe(4);
});

test.each([
  ["again after a response", TAKEN, true],
  ["no more after a failure, because it may still be in flight", FULL, false],
])("a large envelope's buffer is used %s", async (_, response, isSame) => {
  const { exchange, deliver } = open(response, TAKEN);
  for (const index of [1n, 2n]) await deliver([0n, append(1n, 2n, index, 100_000)]);
  const [first, second] = exchange.calls.map(({ body }) => body.buffer);
  expect(first === second).toBe(isSame);
});

test("a peer is logged as reachable again after a partly failed envelope", async () => {
  const { logger, deliver } = open(rejecting(groupRejection(7n, FULL)), TAKEN);
  for (const levels of [["warn"], ["warn", "info"]]) {
    await deliver([7n, heartbeat(1n, 2n)]);
    expect(logger.lines.map(({ level }) => level)).toEqual(levels);
  }
});
