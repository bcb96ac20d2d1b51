// Fuzzers of CallService.Exchange, which carries many separately authorized calls on one stream. They send duplicate, cancelled
// and unknown ids, floods of calls, and invalid framing.

import type { DescMethod } from "@bufbuild/protobuf";
import { fromBinary } from "@bufbuild/protobuf";
import { ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import {
  EXCHANGE_PATH,
  encodeRequest,
  type OutgoingRequest,
} from "../../../src/rpc/exchange/exchange-codec.js";
import { FrameReader, framed } from "../../../src/rpc/wire/message-frames.js";
import type { Random } from "../../../src/testing/time/random.js";
import { anyAuthorization, CALL_MS, CLIENT_METHODS, METHODS, sessionTo, UNCONSTRAINED } from "./calls.js";
import { type Fuzzer, type FuzzInput, shown } from "./fuzzer.js";
import { anyMessage, anyString, damaged, randomBytes } from "./hostile.js";
import type { Target } from "./target.js";

const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;
const FLOOD_BYTES = 500_000;
const IDS = [0, 1, 2, 3, 2 ** 32 - 1];

export const unauthenticatedExchangeFuzzer: Fuzzer = {
  name: "unauthenticated exchanges",
  source: "unauthorized",
  sendInput: (random, target) => exchange(random, target, METHODS, () => anyAuthorization(random, target)),
};

export const clientExchangeFuzzer: Fuzzer = {
  name: "client exchanges",
  source: "client",
  sendInput: (random, target) =>
    exchange(random, target, CLIENT_METHODS, () =>
      random.chance(0.8) ? `Bearer ${target.tokens.client}` : anyAuthorization(random, target),
    ),
};

/** Resolves when the stream ends or times out. */
async function exchange(
  random: Random,
  target: Target,
  methods: readonly DescMethod[],
  authorization: () => string,
): Promise<FuzzInput> {
  const messages = Array.from({ length: random.int(1, 5) }, () => anyRequest(random, methods, authorization));
  const accepted = await new Promise<boolean>((resolve) => {
    let isAccepted = false;
    const reader = new FrameReader(MAX_RESPONSE_BYTES);
    const stream = sessionTo(target.listenPort).request({
      ":method": "POST",
      ":path": EXCHANGE_PATH,
      "content-type": "application/connect+proto",
      authorization: authorization(),
    });
    const late = setTimeout(() => stream.close(), CALL_MS);
    stream.on("error", () => undefined);
    stream.on("data", (piece: Buffer) => {
      for (const { flags, body } of reader.push(piece)) {
        if (flags === 0)
          isAccepted ||= fromBinary(ExchangeResponseSchema, body).answers.some(
            ({ outcome }) => outcome.case !== "error",
          );
      }
    });
    stream.once("close", () => {
      clearTimeout(late);
      resolve(isAccepted);
    });
    for (const message of messages) stream.write(message);
    if (random.chance(0.9)) stream.end();
  });
  return { description: `exchange ${messages.map(shown).join(" ")}`, accepted };
}

function anyRequest(random: Random, methods: readonly DescMethod[], authorization: () => string): Uint8Array {
  const calls = Array.from({ length: random.int(0, 40) }, (_, at) =>
    anyCall(random, at, methods, authorization),
  );
  const cancelled = random.chance(0.3)
    ? Array.from({ length: random.int(0, 50) }, () => random.pick(IDS))
    : [];
  const whole = Buffer.concat(encodeRequest(calls, cancelled));
  switch (random.int(0, 12)) {
    case 0:
      return damaged(random, whole);
    case 1:
      // A flood of empty calls, or of cancellations of unknown calls.
      return framed(
        Buffer.alloc(
          FLOOD_BYTES,
          Buffer.from(
            random.pick([
              [0x0a, 0],
              [0x10, 1],
              [0x0a, 2, 8, 1],
            ]),
          ),
        ),
      );
    case 2:
      return framed(randomBytes(random, 500));
    default:
      return whole;
  }
}

function anyCall(
  random: Random,
  at: number,
  methods: readonly DescMethod[],
  authorization: () => string,
): OutgoingRequest {
  const method = random.pick(methods);
  const more = random.chance(0.1) ? { [anyString(random)]: anyString(random), host: "localhost" } : {};
  return {
    id: random.chance(0.98) ? at + 10 : random.pick(IDS),
    path: random.chance(0.95) ? `/${method.parent.typeName}/${method.name}` : anyString(random),
    headers: random.chance(0.7) ? { authorization: authorization(), ...more } : more,
    body: anyMessage(random, method.input, UNCONSTRAINED),
    timeoutMs: random.pick([0, 0, 1, 1_000, 2 ** 32 - 1]),
  };
}
