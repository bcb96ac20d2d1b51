// Tests sending to one peer over channels whose outcomes the test decides: which channel a message uses, when it leaves, which
// messages are lost together, and who hears of it.

import { create, fromBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type Message, MessageSchema, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { ErrorDetailSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { GroupRejectionSchema, SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import type { Envelope, Outcome } from "../../../../src/raft/transport/carriers/carrier.js";
import { unknownGroup } from "../../../../src/raft/transport/group-routing.js";
import { type TransportLimits, transportLimits } from "../../../../src/raft/transport/limits.js";
import { removedSender } from "../../../../src/raft/transport/peers/admission.js";
import type { Channel } from "../../../../src/raft/transport/peers/envelope-channel.js";
import { FailureLog } from "../../../../src/raft/transport/peers/failure-log.js";
import { PeerSender } from "../../../../src/raft/transport/peers/peer-sender.js";
import { messageBytesBound } from "../../../../src/raft/transport/wire/message-size.js";
import { TransportError } from "../../../../src/rpc/transport-errors.js";
import { callErrorOf } from "../../../../src/rpc/wire/call-error.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { append, RecordingLogger } from "../support/doubles.js";
import { stateOf } from "../support/waiting.js";

/** Returns a message that is identified by its index. */
function message(msgType: MessageType, index: number, bytes = 0): Message {
  return { ...append(1n, 2n, BigInt(index), bytes), msgType };
}

const small = (index: number) => message(MessageType.MsgAppend, index);
/** Larger than an envelope, so it uses the bulk channel when groups share the peer. */
const large = (index: number) => message(MessageType.MsgAppend, index, 2_000);
const beat = (index: number) => message(MessageType.MsgHeartbeat, index);
const vote = (index: number) => message(MessageType.MsgRequestVote, index);
const LARGE_BYTES = messageBytesBound(large(1));

const ACCEPTED: Outcome = { isDelivered: true, rejected: [] };
const failing = (error: unknown): Outcome => ({ isDelivered: false, error });
const rejecting = (...groups: readonly (readonly [bigint, ConnectError])[]): Outcome => ({
  isDelivered: true,
  rejected: groups.map(([groupId, error]) =>
    create(GroupRejectionSchema, { groupId, error: callErrorOf(error) }),
  ),
});

function indexesIn({ body }: Envelope): number[] {
  const { message: own, groups } = fromBinary(SendRaftMessageRequestSchema, body);
  return [...own, ...groups.flatMap((group) => group.message)].map((bytes) =>
    Number(fromBinary(MessageSchema, bytes).index),
  );
}

/** By default, each channel allows one envelope in flight. */
function open(changes: Partial<TransportLimits> = {}, isStreaming = true) {
  const limits = transportLimits({ maxEnvelopesInFlight: 1, maxEnvelopeBytes: 2_000, ...changes });
  const clock = new ManualClock();
  const failures = new FailureLog({
    peer: 2n,
    address: "two:1",
    logger: new RecordingLogger(),
    clock,
    logIntervalMs: 1,
  });
  const inFlight: {
    readonly channel: string;
    readonly indexes: readonly number[];
    readonly envelope: Envelope;
  }[] = [];
  const names = ["control", "appends", "bulk"];
  const seen = { contact: [] as string[], unreachable: [] as bigint[], removed: [] as bigint[] };
  const confirmed: string[] = [];
  const createChannel = (channel = names.shift() ?? ""): Channel => ({
    isStreaming,
    send: (envelope) => inFlight.push({ channel, indexes: indexesIn(envelope), envelope }),
    confirm: () => confirmed.push(channel),
    close: () => {},
  });
  const contact = {
    responded: () => seen.contact.push("responded"),
    failed: (failure: string) => seen.contact.push(failure),
    reachedWrongParty: () => seen.contact.push("wrong party"),
  };
  const sender = new PeerSender({ to: 2n, createChannel, limits, clock, failures, contact });
  const groups = [0n, 1n, 2n].map((id) => ({
    id,
    reportUnreachable: () => seen.unreachable.push(id),
    reportRemoved: () => seen.removed.push(id),
  }));
  const groupOf = (id: number) => groups[id] ?? expect.unreachable();
  const send = (id: number, ...messages: readonly Message[]): void => {
    for (const each of messages) sender.push(groupOf(id), each);
    sender.flush();
  };
  /** Ends the envelope that contains this message. */
  const settle = (index: number, outcome = ACCEPTED): void => {
    const at = inFlight.findIndex(({ indexes }) => indexes.includes(index));
    expect(at, `message ${index} is in flight`).not.toBe(-1);
    inFlight.splice(at, 1)[0]?.envelope.settle(outcome);
  };
  const sent = () => inFlight.map(({ channel, indexes }) => `${channel}: ${indexes.join(" ")}`);
  return { clock, sender, failures, seen, confirmed, inFlight, groupOf, send, settle, sent };
}

describe("messages", () => {
  test("of the types append and proposal use one channel, and all others another", () => {
    const types = Object.values(MessageType).filter((type) => typeof type === "number");
    const { send, inFlight } = open({ maxEnvelopeBytes: 100_000 });
    send(1, ...types.map((type) => message(type, type)));
    const appends = inFlight.find(({ channel }) => channel === "appends")?.indexes ?? [];
    expect(appends.map((type) => MessageType[type])).toEqual(["MsgPropose", "MsgAppend"]);
  });

  test("of one group leave at once without a timer, and those of several groups once per turn", async () => {
    const { clock, send, sent } = open({ maxEnvelopesInFlight: 10 });
    for (const index of [1, 2]) send(1, small(index));
    expect({ sent: sent(), timers: clock.timerCount }).toEqual({
      sent: ["appends: 1", "appends: 2"],
      timers: 0,
    });
    send(2, small(3));
    send(1, small(4));
    await clock.settle();
    expect(sent().slice(2)).toEqual(["appends: 3 4"]);
  });

  test("wait for a confirmation or envelopeSpacingMs once half of the limit is in flight", async () => {
    const { clock, send, settle, sent } = open({ maxEnvelopesInFlight: 4, envelopeSpacingMs: 30 });
    for (const index of [1, 2, 3, 4]) send(1, small(index));
    await clock.advance(29);
    expect(sent()).toEqual(["appends: 1", "appends: 2"]);
    settle(1);
    send(1, small(5));
    await clock.advance(30);
    expect(sent()).toEqual(["appends: 2", "appends: 3 4", "appends: 5"]);
  });

  test("go in one envelope at a time to a peer that takes no stream", () => {
    const { send, settle, sent } = open({ maxEnvelopesInFlight: 32 }, false);
    for (const index of [1, 2, 3]) send(1, small(index));
    settle(1);
    expect(sent()).toEqual(["appends: 2 3"]);
  });

  test("of a busy group move to the bulk channel once its earlier ones are confirmed", async () => {
    const { clock, send, settle, sent, confirmed } = open({ maxEnvelopesInFlight: 10 });
    send(1, small(1));
    send(2, small(2));
    send(1, large(3), small(4));
    await clock.settle();
    expect({ sent: sent(), confirmed }).toEqual({
      sent: ["appends: 1", "appends: 2"],
      confirmed: ["appends"],
    });
    settle(1);
    expect(sent()).toEqual(["appends: 2", "bulk: 3", "bulk: 4"]);
  });

  test("that are heartbeats evict only the oldest heartbeat", () => {
    const { sender, send, settle, sent, seen } = open({ maxQueuedHeartbeats: 2 });
    send(1, beat(1));
    send(1, vote(2), beat(3), vote(4), beat(5), beat(6));
    expect(sender.metrics()).toMatchObject({ queued: 4, droppedMessages: 1, lostHeartbeats: 1 });
    settle(1);
    expect({ sent: sent(), unreachable: seen.unreachable }).toEqual({
      sent: ["control: 2 4 5 6"],
      unreachable: [],
    });
  });

  test("that are too large are dropped individually", () => {
    const { failures, send, sent, seen } = open({ maxMessageBytes: LARGE_BYTES });
    send(1, message(MessageType.MsgAppend, 1, 2_001), large(2));
    expect({ sent: sent(), failures: failures.counts(), unreachable: seen.unreachable }).toEqual({
      sent: ["appends: 2"],
      failures: { tooLarge: 1 },
      unreachable: [1n],
    });
  });

  test.each([
    { lost: "small appends", index: 1, droppedMessages: 1 },
    { lost: "votes", index: 2, droppedMessages: 0 },
    { lost: "large appends", index: 3, droppedMessages: 2 },
  ])("that are queued appends are dropped only with appends of their group: $lost", async (row) => {
    const { clock, sender, send, settle } = open();
    send(1, small(1), vote(2));
    send(2, large(3));
    send(1, small(4));
    send(2, large(5), large(6));
    await clock.settle();
    settle(row.index, failing(new TransportError("reset", "it was reset")));
    expect(sender.metrics().droppedMessages).toBe(row.droppedMessages);
  });

  test("of a group are sent once and in order, or counted as dropped, whatever the order of confirmations", async () => {
    const group = fc.constantFrom(1, 2);
    const step = fc.oneof(
      {
        weight: 3,
        arbitrary: fc.record({ group, sizes: fc.array(fc.constantFrom(0, 600, 3_000), { maxLength: 4 }) }),
      },
      { weight: 2, arbitrary: fc.record({ confirms: fc.nat(5) }) },
      fc.record({ waitMs: fc.constantFrom(0, 1, 5) }),
    );
    const property = fc.property(fc.array(step, { maxLength: 40, size: "max" }), async (steps) => {
      const { clock, sender, send, settle, inFlight, seen } = open({
        maxEnvelopesInFlight: 4,
        maxQueuedAppendBytes: 8_000,
      });
      // The index of a message is its number, times ten, plus its group.
      let count = 0;
      const arrived = new Set<number>();
      const check = (): void => {
        for (const id of [1, 2]) {
          const own = inFlight.filter(({ indexes }) => indexes.some((index) => index % 10 === id));
          expect(new Set(own.map(({ channel }) => channel)).size, "channels in use").toBeLessThanOrEqual(1);
          // An envelope can hold messages of both groups.
          for (const index of own.flatMap(({ indexes }) => indexes))
            if (index % 10 === id) arrived.add(index);
          const order = [...arrived].filter((index) => index % 10 === id);
          expect(order).toEqual(order.toSorted((a, b) => a - b));
        }
        expect(inFlight.filter(({ channel }) => channel === "appends").length).toBeLessThanOrEqual(4);
        expect(sender.metrics().inFlight).toBe(inFlight.flatMap(({ indexes }) => indexes).length);
      };
      const confirm = (nth: number): void => {
        const [index] = inFlight[nth % inFlight.length]?.indexes ?? [];
        if (index !== undefined) settle(index);
      };
      for (const action of steps) {
        if ("sizes" in action) {
          const indexOf = () => 10 * ++count + action.group;
          send(
            action.group,
            ...action.sizes.map((bytes) => message(MessageType.MsgAppend, indexOf(), bytes)),
          );
        } else if ("confirms" in action) confirm(action.confirms);
        else await clock.advance(action.waitMs);
        check();
      }
      const idle = sender.idle();
      for (await clock.settle(); inFlight.length > 0; confirm(0)) check();
      await idle;
      const { queued, queuedBytes, droppedMessages, sendRaftMessage } = sender.metrics();
      expect({ queued, queuedBytes, timers: clock.timerCount }).toEqual({
        queued: 0,
        queuedBytes: 0,
        timers: 0,
      });
      expect({ sent: sendRaftMessage.messages, dropped: droppedMessages }).toEqual({
        sent: arrived.size,
        dropped: count - arrived.size,
      });
      expect(seen.unreachable.length > 0).toBe(droppedMessages > 0);
    });
    await fc.assert(property, propertyRuns(50));
    // With this seed, a group moves to the bulk stream while its messages wait for the spacing timer.
    await fc.assert(property, { seed: 888_376_272, numRuns: 16 });
  });
});

const errorWith = (code: Code, reason: string) =>
  new ConnectError(reason, code, undefined, [{ desc: ErrorDetailSchema, value: { reason } }]);
const FULL = errorWith(Code.ResourceExhausted, "busy");
const REMOVED = removedSender(1n, "c");
const MISADDRESSED = errorWith(Code.InvalidArgument, "wrongRecipient");

interface Row {
  readonly peer: string;
  readonly outcome: Outcome;
  /** The groups whose messages are lost. They are notified, unless `unreachable` is set. */
  readonly lost: readonly bigint[];
  readonly unreachable?: readonly bigint[];
  readonly removed?: readonly bigint[];
  /** The class of failure that is logged. */
  readonly failure?: string;
  readonly contact: readonly string[];
}

const failsAll = (peer: string, error: Error, failure: string, contact = failure): Row => ({
  peer,
  outcome: failing(error),
  lost: [0n, 1n],
  failure,
  contact: [contact],
});
const responded = ["responded"];

test.each<Row>([
  { peer: "accepts all messages", outcome: ACCEPTED, lost: [], contact: responded },
  {
    peer: "has no capacity for a group",
    outcome: rejecting([0n, FULL]),
    lost: [0n],
    failure: "busy",
    contact: responded,
  },
  // The group may be opened there shortly, so this is not a failure of the peer.
  {
    peer: "has not opened a group",
    outcome: rejecting([1n, unknownGroup(1n)]),
    lost: [1n],
    contact: responded,
  },
  {
    peer: "has removed this node from a group",
    outcome: rejecting([1n, REMOVED]),
    lost: [1n],
    removed: [1n],
    failure: "rejected",
    contact: responded,
  },
  {
    peer: "is another node of an earlier release",
    outcome: rejecting([1n, MISADDRESSED]),
    lost: [1n],
    failure: "rejected",
    contact: ["responded", "wrong party"],
  },
  // Earlier releases know only group 0.
  { ...failsAll("has removed this node", REMOVED, "rejected"), removed: [0n] },
  failsAll("cannot read a message", errorWith(Code.InvalidArgument, "unknownEnum"), "rejected"),
  failsAll("is another node", MISADDRESSED, "rejected", "wrong party"),
  failsAll("is this node itself", new ConnectError("", Code.InvalidArgument), "rejected", "wrong party"),
  failsAll("is in another cluster", new ConnectError("", Code.PermissionDenied), "rejected", "wrong party"),
  failsAll("is another service", new ConnectError("", Code.Unimplemented), "rejected", "wrong party"),
  failsAll("cannot be reached", new TransportError("refused", ""), "refused"),
  failsAll("takes too long", new TransportError("deadline", ""), "deadline"),
  {
    ...failsAll("is dropped because this node closes", new TransportError("stopped", ""), "stopped"),
    unreachable: [],
  },
])("an envelope to a peer that $peer", async ({ outcome, lost, contact, failure, ...row }) => {
  const { clock, sender, failures, seen, groupOf, send, settle } = open();
  sender.push(groupOf(0), beat(1));
  send(1, beat(2));
  await clock.settle();
  settle(1, outcome);
  expect(seen).toEqual({ unreachable: row.unreachable ?? lost, removed: row.removed ?? [], contact });
  expect(failures.counts()).toEqual(failure === undefined ? {} : { [failure]: 1 });
  expect(sender.metrics()).toMatchObject({
    lostHeartbeats: lost.length,
    sendRaftMessage: { calls: 1, inFlight: 0, messages: 2 - lost.length },
  });
});

test("any response confirms an envelope of group 0 alone, as other implementations need", () => {
  const { send, settle, seen } = open();
  send(0, beat(1));
  settle(1, rejecting([0n, FULL]));
  expect(seen.unreachable).toEqual([]);
});

test.each([failing(FULL), rejecting([1n, FULL])])(
  "an inline snapshot fails with its envelope",
  async (outcome) => {
    const { sender, groupOf, settle } = open();
    const sending = sender.sendSnapshot(groupOf(1), vote(1));
    settle(1, outcome);
    await expect(sending).rejects.toThrow("busy");
  },
);

test.each([
  { after: "a confirmation", outcome: ACCEPTED, isReused: true },
  { after: "a failure, when it may still be in flight", outcome: failing(FULL), isReused: false },
])("after $after, the reuse of a large envelope's memory is $isReused", ({ outcome, isReused }) => {
  const { send, settle, inFlight } = open();
  const [first, second] = [1, 2].map((index) => {
    send(1, message(MessageType.MsgAppend, index, 100_000));
    const memory = inFlight[0]?.envelope.memory;
    settle(index, outcome);
    return memory;
  });
  expect(first === second).toBe(isReused);
});

test("a sender that should become idle asks for confirmations, and waits for the last one", async () => {
  const { sender, send, settle, inFlight, confirmed } = open();
  send(1, small(1), vote(2));
  send(1, vote(3));
  const idle = sender.idle();
  expect(confirmed.toSorted()).toEqual(["appends", "control"]);
  for (const index of [1, 2]) settle(index);
  expect({ idle: await stateOf(idle), isAwaited: inFlight[0]?.envelope.isAwaited }).toEqual({
    idle: "pending",
    isAwaited: true,
  });
  settle(3);
  await idle;
});
