// Pins the bytes of the signals that runtimes exchange on top of Raft's messages. A group is upgraded node by node, so the
// previous version must understand them.

import { expect, test } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../src/raft/core/messages.js";
import {
  acceptsLeadership,
  encodeAsleep,
  encodeSleepRequest,
  markDeclinesLeadership,
  markDeferrable,
  markRestoring,
  READY,
  readAsleep,
  readSleepRequest,
  says,
  WAKE_UP,
} from "../../../src/raft/runtime/signals.js";

const { MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse } = MessageType;
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");
/** Returns a heartbeat whose context is a view into a larger buffer, as after decoding an envelope. */
const received = (context: string) =>
  newMessage(MsgHeartbeat, 1n, { context: Buffer.from(`ffff${context}ffff`, "hex").subarray(2, -2) });

test("the encoding of sleep signals in heartbeats is stable", () => {
  const request = { round: 0x01020304, successor: 5n };
  expect([READY, encodeSleepRequest(request), encodeAsleep(request.round), WAKE_UP].map(hex)).toEqual([
    "01",
    "02010203040000000000000005",
    "0301020304",
    "04",
  ]);
  expect(readSleepRequest(received("02010203040000000000000005"))).toEqual(request);
  expect(readAsleep(received("0301020304"))).toBe(request.round);
  expect(says(received("04"), READY), "04 is READY").toBe(false);
  expect(says(received("04"), WAKE_UP), "04 is WAKE_UP").toBe(true);
  // A read token (8 bytes) and signals of a later version are not mistaken for these.
  for (const other of ["", "05", "0301020304050607", "0501020304", "05010203040000000000000005"])
    expect([readSleepRequest(received(other)), readAsleep(received(other))]).toEqual([undefined, undefined]);
});

test("the encoding of the deferrable, out-of-space and restoring marks is stable", () => {
  const marked = Object.values(MessageType).flatMap((type) => {
    if (typeof type !== "number") return [];
    const message = newMessage(type, 1n, { commit: 9n });
    for (const mark of [markDeferrable, markDeclinesLeadership]) mark([message]);
    markRestoring([message], 7n);
    const { context, priority, commit } = message;
    const isMarked = context.length > 0 || priority > 0n || commit !== 9n;
    return isMarked ? [[type, hex(context), priority, commit, acceptsLeadership(message)]] : [];
  });
  expect(marked).toEqual([
    [MsgAppendResponse, "01", 1n, 7n, false],
    [MsgHeartbeatResponse, "", 1n, 7n, false],
  ]);
});
