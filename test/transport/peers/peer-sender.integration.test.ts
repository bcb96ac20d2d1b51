// Tests sending to one peer: which queue a message uses, when it leaves, and which messages are dropped together.

import { expect, onTestFinished, test } from "vitest";
import { type Message, MessageType } from "../../../src/gen/eraftpb_pb.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { unknownGroup } from "../../../src/transport/group-routing.js";
import {
  DEFAULT_TRANSPORT_LIMITS,
  type TransportLimits,
  transportLimits,
} from "../../../src/transport/limits.js";
import { FailureLog } from "../../../src/transport/peers/failure-log.js";
import { groupRejection } from "../../../src/transport/peers/group-rejections.js";
import { PeerSender } from "../../../src/transport/peers/peer-sender.js";
import { messageBytesBound } from "../../../src/transport/wire/message-size.js";
import { append, RecordingLogger } from "../support/doubles.js";
import { startManualPeer } from "../support/manual-peer.js";
import { LONG_TIMEOUTS } from "../support/pair.js";
import { expectSoon, stateOf } from "../support/waiting.js";

/** Returns a message that is identified by its index. */
function message(msgType: MessageType, index: number, bytes = 0): Message {
  return { ...append(1n, 2n, BigInt(index), bytes), msgType };
}

const small = (index: number) => message(MessageType.MsgAppend, index);
/** Larger than an envelope, so it uses the bulk stream when groups share the peer. */
const large = (index: number) => message(MessageType.MsgAppend, index, 2_000);
const beat = (index: number) => message(MessageType.MsgHeartbeat, index);
const vote = (index: number) => message(MessageType.MsgRequestVote, index);
const SMALL_BYTES = messageBytesBound(small(1));
const LARGE_BYTES = messageBytesBound(large(1));

/** By default, each stream allows one envelope in flight. */
async function open(changes: Partial<TransportLimits> = {}) {
  const limits = transportLimits({
    ...LONG_TIMEOUTS,
    maxEnvelopesInFlight: 1,
    maxEnvelopeBytes: 2_000,
    ...changes,
  });
  const [peer, clock] = [await startManualPeer(), new ManualClock()];
  const session = new Http2Session({ authority: `http://${peer.address}`, clock, random: () => 0, limits });
  onTestFinished(() => {
    session.reset(new TransportError("stopped", "the test has ended"));
    return session.close();
  });
  const logger = new RecordingLogger();
  const failures = new FailureLog({ peer: 2n, address: peer.address, logger, clock, logIntervalMs: 1 });
  const headers = {};
  const sender = new PeerSender({ to: 2n, session, headers: () => headers, limits, clock, failures });
  const unreachable: string[] = [];
  const senderOf = (id: bigint) => {
    const reportUnreachable = (to: bigint) => unreachable.push(`node ${to} for group ${id}`);
    const group = { id, reportUnreachable, reportRemoved: () => undefined };
    return (...messages: readonly Message[]) => sender.send(group, messages);
  };
  const arrived = (...envelopes: readonly string[]) =>
    expectSoon(clock, () => peer.arrived).toEqual(expect.arrayContaining([...envelopes]));
  return {
    peer,
    clock,
    session,
    sender,
    failures,
    unreachable,
    arrived,
    first: senderOf(1n),
    second: senderOf(2n),
  };
}

test("appends and proposals share one queue, and all other messages another", async () => {
  const types = Object.values(MessageType).filter((type) => typeof type === "number");
  const { sender, first } = await open({ maxEnvelopesInFlight: types.length, maxEnvelopeBytes: 1 });
  // These votes fill the in-flight limit.
  first(...types.map(vote));
  const leaving = types.filter((type) => {
    const { inFlight } = sender.metrics();
    first(message(type, 3));
    return sender.metrics().inFlight > inFlight;
  });
  expect(leaving.map((type) => MessageType[type])).toEqual(["MsgPropose", "MsgAppend"]);
});

test("a heartbeat evicts only the oldest heartbeat", async () => {
  const { peer, sender, first, arrived, unreachable } = await open({ maxQueuedHeartbeats: 2 });
  first(beat(1));
  first(vote(2), beat(3), vote(4), beat(5), beat(6));
  expect(sender.metrics()).toMatchObject({ queued: 4, droppedMessages: 1, lostHeartbeats: 1 });
  await arrived("1");
  peer.respond("1");
  await arrived("2 4 5 6");
  expect(unreachable).toEqual([]);
});

test("appends are limited by bytes, not by count", async () => {
  const { sender, first } = await open({
    maxQueuedControlMessages: 1,
    maxQueuedAppendBytes: 3 * SMALL_BYTES,
  });
  first(...[1, 2, 3, 4].map(small));
  expect(sender.metrics()).toMatchObject({ inFlight: 3, droppedMessages: 1 });
});

test("a response may reject an envelope's maximum of groups and accept the rest", async () => {
  const { peer, clock, sender, first, arrived, unreachable } = await open();
  first(small(1));
  await arrived("1");
  const others = Array.from({ length: DEFAULT_TRANSPORT_LIMITS.maxEnvelopeMessages }, (_, nth) =>
    BigInt(nth + 2),
  );
  peer.respond("1", ...others.map((id) => groupRejection(id, unknownGroup(id))));
  await expectSoon(clock, () => sender.metrics().inFlight).toBe(0);
  expect([sender.metrics().sendRaftMessage.messages, unreachable]).toEqual([1, []]);
});

test("oversized messages are dropped individually, and their group is notified once", async () => {
  const { sender, failures, first, arrived, unreachable } = await open({ maxMessageBytes: LARGE_BYTES });
  const tooLarge = [MessageType.MsgAppend, MessageType.MsgReadIndex].map((type) => message(type, 1, 2_001));
  first(...tooLarge, large(2));
  expect([sender.metrics().droppedMessages, failures.counts()]).toEqual([2, { tooLarge: 2 }]);
  expect(unreachable).toEqual(["node 2 for group 1"]);
  await arrived("2");
});

test("one group's messages leave at once, and several groups' are batched per turn", async () => {
  const { clock, sender, first, second, arrived } = await open({ maxEnvelopesInFlight: 10 });
  for (const index of [1, 2]) first(small(index));
  expect(sender.metrics()).toMatchObject({ inFlight: 2, queued: 0 });
  for (const index of [3, 5]) {
    second(small(index));
    first(small(index + 1));
    expect(sender.metrics().queued).toBe(2);
    await clock.advance(10);
    await arrived(`${index} ${index + 1}`);
  }
});

test("a message waits up to envelopeSpacingMs for the previous response", async () => {
  const { clock, sender, first } = await open({ maxEnvelopesInFlight: 10, envelopeSpacingMs: 30 });
  for (const index of [1, 2]) first(beat(index));
  await clock.advance(29);
  expect(sender.metrics().inFlight).toBe(1);
  await clock.advance(1);
  expect(sender.metrics().inFlight).toBe(2);
});

test.each([
  { lost: "small appends", envelope: "1", group: 1n, droppedMessages: 1 },
  { lost: "votes", envelope: "2", group: 1n, droppedMessages: 0 },
  { lost: "large appends", envelope: "3", group: 2n, droppedMessages: 2 },
])(
  "queued appends are dropped only with lost appends of their group: $lost",
  async ({ envelope, group, droppedMessages }) => {
    const { peer, clock, sender, first, second, arrived, unreachable } = await open();
    first(small(1), vote(2));
    second(large(3));
    first(small(4));
    second(large(5), large(6));
    await arrived(envelope);
    peer.respond(envelope, groupRejection(group, unknownGroup(group)));
    await expectSoon(clock, () => unreachable).toEqual([`node 2 for group ${group}`]);
    expect(sender.metrics().droppedMessages).toBe(droppedMessages);
  },
);

test("appends that overflow the bulk stream are dropped, and their group is notified", async () => {
  const { peer, clock, sender, first, second, arrived, unreachable } = await open({
    maxQueuedAppendBytes: LARGE_BYTES,
  });
  first(small(1));
  second(large(2));
  second(large(3));
  first(large(4));
  await arrived("1");
  peer.respond("1");
  await expectSoon(clock, () => unreachable).toEqual(["node 2 for group 1"]);
  expect(sender.metrics()).toMatchObject({ queued: 1, droppedMessages: 1 });
});

test.each([
  ["1", "2"],
  ["2", "1"],
])("a sender is idle once appends and votes are acknowledged: %s before %s", async (early, late) => {
  const { peer, clock, sender, first, arrived } = await open();
  first(small(1), vote(2));
  const idle = sender.idle();
  await arrived("1", "2");
  peer.respond(early);
  await expectSoon(clock, () => sender.metrics().inFlight).toBe(1);
  expect(await stateOf(idle)).toBe("pending");
  peer.respond(late);
  await idle;
});

test("close() clears all queues and ends the streams after their last responses", async () => {
  const { peer, session, sender, first, second, arrived } = await open();
  first(small(1), vote(2));
  second(large(3));
  first(small(4), vote(5));
  second(small(6));
  await arrived("1", "2", "3");
  expect(sender.metrics()).toMatchObject({ inFlight: 3, queued: 3, queuedBytes: 3 * SMALL_BYTES });
  sender.close();
  expect(sender.metrics()).toMatchObject({ inFlight: 3, queued: 0, queuedBytes: 0 });
  for (const envelope of peer.arrived) peer.respond(envelope);
  // The clock is stopped, so this cannot end through the grace period.
  await session.close();
  expect(sender.metrics()).toMatchObject({ inFlight: 0, sendRaftMessage: { messages: 3 } });
});
