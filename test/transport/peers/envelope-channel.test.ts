// Tests a channel against a peer whose every response the test writes.

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { endStreamFlag } from "@connectrpc/connect/protocol-connect";
import { describe, expect, test } from "vitest";
import { MessageSchema } from "../../../src/gen/eraftpb_pb.js";
import {
  StreamRaftMessagesRequestSchema,
  StreamRaftMessagesResponseSchema,
} from "../../../src/gen/service_pb.js";
import { UnaryFallback } from "../../../src/rpc/exchange/unary-fallback.js";
import { classifyFailure } from "../../../src/rpc/transport-errors.js";
import { FrameReader, framed } from "../../../src/rpc/wire/message-frames.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { transportLimits } from "../../../src/transport/limits.js";
import { EnvelopeChannel } from "../../../src/transport/peers/envelope-channel.js";
import { encodeEnvelope, envelopeBytesBound } from "../../../src/transport/wire/envelope.js";
import { messageBytesBound } from "../../../src/transport/wire/message-size.js";
import { HeldPeer, type HeldStream } from "../../rpc/support/held-peer.js";
import { append } from "../support/doubles.js";

/** Returns the index of each envelope's message, with "?" where a confirmation is requested. */
function framesOn({ sent }: HeldStream): string {
  const frames = [...new FrameReader(sent.length).push(sent)].map(({ body }) => {
    const { envelope, confirm } = fromBinary(StreamRaftMessagesRequestSchema, body);
    const indexes = envelope?.message.map((bytes) => fromBinary(MessageSchema, bytes).index) ?? [];
    return `${indexes.join()}${confirm ? "?" : ""}`;
  });
  return frames.join(" ");
}

function open() {
  const [source, clock] = [new HeldPeer(), new ManualClock()];
  const credentials: { headers: Record<string, string> | undefined } = { headers: { authorization: "a" } };
  const channel = new EnvelopeChannel({
    source,
    clock,
    fallback: new UnaryFallback({ source, clock, maxResponseBytes: 1_000 }),
    limits: transportLimits({ maxEnvelopesInFlight: 12 }),
    headers: () => credentials.headers ?? expect.unreachable("the token cannot be read"),
  });
  const outcomes: string[] = [];
  const send = (index: number, size = 1): Promise<void> => {
    const message = append(1n, 2n, BigInt(index), size);
    const parts = [{ group: { id: 0n }, messages: [message], bytes: messageBytesBound(message) }];
    const memory = Buffer.alloc(envelopeBytesBound(parts));
    channel.send({
      memory,
      body: encodeEnvelope(parts, memory),
      isAwaited: false,
      settle: (outcome) =>
        outcomes.push(`${index} ${outcome.isDelivered ? "delivered" : classifyFailure(outcome.error)}`),
    });
    return clock.settle();
  };
  const respond = (response: MessageInitShape<typeof StreamRaftMessagesResponseSchema>): Promise<void> => {
    const schema = StreamRaftMessagesResponseSchema;
    source.stream.push(framed(toBinary(schema, create(schema, response))));
    return clock.settle();
  };
  const paths = () => source.streams.map(({ headers }) => String(headers[":path"]).split("/").at(-1));
  return { source, clock, credentials, channel, outcomes, send, respond, paths };
}

/** Returns a channel whose first envelope has been confirmed. */
async function streaming() {
  const opened = open();
  await opened.send(0);
  await opened.respond({ envelopes: 1 });
  opened.outcomes.length = 0;
  return opened;
}

const endWith = (stream: HeldStream, code: string) =>
  stream.push(framed(Buffer.from(JSON.stringify({ error: { code } })), endStreamFlag));

describe("a stream", () => {
  test("asks for a confirmation at first, after a quarter of the limit, and after much data", async () => {
    const { source, send } = await streaming();
    for (const index of [1, 2, 3, 4]) await send(index);
    await send(5, 70_000);
    expect(framesOn(source.stream)).toBe("0? 1 2 3? 4 5?");
  });

  test("asks once per tick, in an envelope if there is one, and has no timer when idle", async () => {
    const { source, clock, send, respond } = await streaming();
    await send(1);
    await clock.advance(200);
    await send(2);
    await send(3);
    await clock.advance(400);
    await respond({ envelopes: 3 });
    await clock.advance(200);
    expect({ frames: framesOn(source.stream), timers: clock.timerCount }).toEqual({
      frames: "0? 1 2? 3 ?",
      timers: 0,
    });
  });

  test("continues after a rejection, which confirms the envelopes before it", async () => {
    const { outcomes, send, respond, paths } = await streaming();
    for (const index of [1, 2, 3]) await send(index);
    await respond({ envelopes: 2, error: { code: Code.InvalidArgument } });
    await respond({ envelopes: 1 });
    expect(outcomes).toEqual(["1 delivered", "2 rejected", "3 delivered"]);
    expect(paths()).toEqual(["StreamRaftMessages"]);
  });

  test("is replaced for new headers, but only when nothing can be overtaken", async () => {
    const { source, credentials, send, respond } = await streaming();
    await send(1);
    credentials.headers = { authorization: "b" };
    await send(2);
    expect(source.streams.map(framesOn)).toEqual(["0? 1 ?"]);
    await respond({ envelopes: 1 });
    expect(source.streams.map((stream) => `${stream.headers["authorization"]}: ${framesOn(stream)}`)).toEqual(
      ["a: 0? 1 ?", "b: 2?"],
    );
  });

  test("fails only the envelopes for which the credentials cannot be read", async () => {
    const { credentials, outcomes, send, respond } = await streaming();
    await send(1);
    credentials.headers = undefined;
    await send(2);
    await respond({ envelopes: 1 });
    expect(outcomes).toEqual(["2 reset", "1 delivered"]);
  });

  test.each<{ peer: string; failure: string; act: (opened: ReturnType<typeof open>) => unknown }>([
    { peer: "resets it", failure: "reset", act: ({ source }) => source.stream.close(2) },
    { peer: "shuts down", failure: "closing", act: ({ source }) => endWith(source.stream, "unavailable") },
    {
      peer: "revokes the token",
      failure: "rejected",
      act: ({ source }) => endWith(source.stream, "permission_denied"),
    },
    { peer: "confirms too much", failure: "rejected", act: ({ respond }) => respond({ envelopes: 3 }) },
    { peer: "stays silent", failure: "deadline", act: ({ clock }) => clock.advance(5_200) },
  ])("fails its envelopes, and never repeats them, if the peer $peer", async ({ failure, act }) => {
    const opened = await streaming();
    const { source, clock, outcomes, send } = opened;
    for (const index of [1, 2]) await send(index);
    await act(opened);
    await clock.settle();
    expect({ outcomes, timers: clock.timerCount }).toEqual({
      outcomes: [`1 ${failure}`, `2 ${failure}`],
      timers: 0,
    });
    await send(3);
    expect(source.streams.slice(1).map(framesOn)).toEqual(["3?"]);
  });
});

describe("a peer that refuses the stream", () => {
  test.each<[string, (stream: HeldStream) => unknown]>([
    ["HTTP 404", (stream) => stream.emit("response", { ":status": 404 })],
    ["Unimplemented", (stream) => endWith(stream, "unimplemented")],
    ["PermissionDenied", (stream) => endWith(stream, "permission_denied")],
  ])("with %s gets the same envelopes, one call at a time", async (_, refuse) => {
    const { source, clock, outcomes, send, paths } = open();
    for (const index of [1, 2]) await send(index);
    refuse(source.stream);
    for (const calls of [1, 2]) {
      await expect
        .poll(() => paths().slice(1), { interval: 1 })
        .toEqual(new Array(calls).fill("SendRaftMessage"));
      source.stream.respond({ ":status": 200, "content-type": "application/proto" });
    }
    await expect.poll(() => outcomes, { interval: 1 }).toEqual(["1 delivered", "2 delivered"]);
    expect(clock.timerCount).toBe(0);
  });

  test("with a proxy's HTTP 503 does not get them again, because they may have arrived", async () => {
    const { source, clock, outcomes, send, paths } = open();
    await send(1);
    source.stream.emit("response", { ":status": 503 });
    await clock.settle();
    expect({ outcomes, paths: paths() }).toEqual({ outcomes: ["1 reset"], paths: ["StreamRaftMessages"] });
  });

  test("has a deadline for its calls", async () => {
    const { source, clock, outcomes, send } = open();
    await send(1);
    source.stream.emit("response", { ":status": 404 });
    await clock.advance(5_200);
    expect(outcomes).toEqual(["1 deadline"]);
  });
});
