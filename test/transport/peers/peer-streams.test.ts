// The streams to one peer: what shares one waits behind the other, so control messages, appends and bulk have one each.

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

/** Dials nobody. */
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

/** The indexes of its messages. */
function describeEnvelope(bytes: Uint8Array): string {
  const messages = fromBinary(SendRaftMessageRequestSchema, bytes).groups.flatMap(({ message }) => message);
  return messages.map((message) => fromBinary(MessageSchema, message).index).join(" ") || "empty";
}

function envelopesOn({ sent }: HeldStream): string[] {
  const calls = [...new FrameReader(sent.length).push(sent)].flatMap(({ body }) => [...readRequest(body)]);
  return calls.map((call) => (call.kind === "call" ? describeEnvelope(call.body) : call.kind));
}

/** Two heartbeats, two small appends and two large ones, each in an envelope of its own. */
async function sendOfEachKind({ clock, sender }: ReturnType<typeof open>): Promise<void> {
  for (const nth of [1n, 2n]) {
    sender.send(calm, [append(1n, 2n, 20n + nth), beat(10n + nth)]);
    sender.send(busy, [append(1n, 2n, 30n + nth, limits.maxEnvelopeBytes)]);
    await clock.advance(10);
  }
}

test("each kind has its exchange, opened with the node's headers, and that for control messages comes first", async () => {
  const opened = open();
  const { sender, streams } = opened;
  await sendOfEachKind(opened);
  void sender.sendSnapshot(calm, { ...snapshotMessage(1n, 2n, "", 0), index: 23n });
  sender.sendHeartbeat();
  // Without waiting for the end of the turn.
  expect(streams.map(envelopesOn)).toEqual([
    ["11", "12", "empty"],
    ["21", "22", "23"],
    ["31", "32"],
  ]);
  for (const { headers } of streams) expect(headers).toMatchObject(HEADERS);
});

test("to a peer without exchanges, appends go one after the other, and control messages side by side", async () => {
  const opened = open();
  await sendOfEachKind(opened);
  for (const exchange of opened.streams.splice(0)) exchange.answer({ ":status": 404 });
  await opened.clock.settle();
  expect(opened.streams.map(({ sent }) => describeEnvelope(sent)).sort()).toEqual(["11", "12", "21", "31"]);
});
