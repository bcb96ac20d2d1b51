// Messages on one stream block each other, so control messages, appends and bulk data each have their own stream to a peer.

import { fromBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { MessageSchema } from "../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../src/gen/service_pb.js";
import { readRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { transportLimits } from "../../../src/transport/limits.js";
import { FailureLog } from "../../../src/transport/peers/failure-log.js";
import { PeerSender } from "../../../src/transport/peers/peer-sender.js";
import { HeldPeer, type HeldStream } from "../../rpc/support/held-peer.js";
import { append, heartbeat, RecordingLogger, snapshotMessage } from "../support/doubles.js";

const HEADERS = { authorization: "Bearer of-one" };
const limits = transportLimits({ maxEnvelopeBytes: 2_000 });

/** A session that never dials. */
class HeldSession extends Http2Session {
  readonly peer = new HeldPeer();
  override request: Http2Session["request"] = (method, path, headers) =>
    this.peer.request(method, path, headers);
  override isCurrent: Http2Session["isCurrent"] = (stream) => this.peer.isCurrent(stream);
  override get connection(): object | undefined {
    return this.peer.connection;
  }
}

const groupOf = (id: bigint) => ({ id, reportUnreachable: () => {}, reportRemoved: () => {} });
const [calm, busy] = [groupOf(1n), groupOf(2n)];
const beat = (index: bigint) => ({ ...heartbeat(1n, 2n), index });

function open() {
  const clock = new ManualClock();
  const session = new HeldSession({ authority: "http://two:1", clock, random: () => 0, limits });
  const failures = new FailureLog({
    peer: 2n,
    address: "two:1",
    logger: new RecordingLogger(),
    clock,
    logIntervalMs: 1,
  });
  const sender = new PeerSender({ to: 2n, session, headers: () => HEADERS, limits, clock, failures });
  return { clock, sender, streams: session.peer.streams };
}

/** Returns the indexes of the envelope's messages. */
function describeEnvelope(bytes: Uint8Array): string {
  const messages = fromBinary(SendRaftMessageRequestSchema, bytes).groups.flatMap(({ message }) => message);
  return messages.map((message) => fromBinary(MessageSchema, message).index).join(" ") || "empty";
}

function envelopesOn({ sent }: HeldStream): string[] {
  const calls = [...new FrameReader(sent.length).push(sent)].flatMap(({ body }) => [...readRequest(body)]);
  return calls.map((call) => (call.kind === "call" ? describeEnvelope(call.body) : call.kind));
}

/** Sends two heartbeats, two small appends and two large ones, each in its own envelope. */
async function sendOfEachKind({ clock, sender }: ReturnType<typeof open>): Promise<void> {
  for (const nth of [1n, 2n]) {
    sender.send(calm, [append(1n, 2n, 20n + nth), beat(10n + nth)]);
    sender.send(busy, [append(1n, 2n, 30n + nth, limits.maxEnvelopeBytes)]);
    await clock.advance(10);
  }
}

test("each kind has its own exchange with the node's headers, control messages first", async () => {
  const opened = open();
  const { sender, streams } = opened;
  await sendOfEachKind(opened);
  void sender.sendSnapshot(calm, { ...snapshotMessage(1n, 2n, "", 0), index: 23n });
  sender.sendHeartbeat();
  // They were written without waiting for the end of the turn.
  expect(streams.map(envelopesOn)).toEqual([
    ["11", "12", "empty"],
    ["21", "22", "23"],
    ["31", "32"],
  ]);
  for (const { headers } of streams) expect(headers).toMatchObject(HEADERS);
});

test("without exchanges, appends are sequential and control messages concurrent", async () => {
  const opened = open();
  await sendOfEachKind(opened);
  for (const exchange of opened.streams.splice(0)) exchange.respond({ ":status": 404 });
  await opened.clock.settle();
  expect(opened.streams.map(({ sent }) => describeEnvelope(sent)).sort()).toEqual(["11", "12", "21", "31"]);
});
