// How the server treats clients that write to an exchange stream directly.

import { once } from "node:events";
import { type ClientHttp2Stream, connect } from "node:http2";
import { Code } from "@connectrpc/connect";
import { endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { describe, expect, it, onTestFinished } from "vitest";
import { connectionOf } from "../../../src/rpc/calls/connection.js";
import { buildRouting } from "../../../src/rpc/calls/routing.js";
import { Exchange } from "../../../src/rpc/exchange/exchange.js";
import {
  EXCHANGE_PATH,
  encodeRequest,
  type OutgoingCall,
  readResponse,
} from "../../../src/rpc/exchange/exchange-codec.js";
import type { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { type Frame, FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../src/transport/limits.js";
import { RecordingLogger } from "../../transport/support/doubles.js";
import { connectionMemory } from "../support/memory.js";
import { body, GET, get, pair } from "./exchange-pair.js";

/** Opens a raw exchange stream. */
function openStream(session: Http2Session): Promise<ClientHttp2Stream> {
  return session.request("POST", EXCHANGE_PATH, { "content-type": "application/connect+proto" });
}

function callOf(id: number, key: string): OutgoingCall {
  return { id, path: GET, headers: {}, body: body(key), timeoutMs: 0 };
}

describe("a client that does not read its responses", () => {
  it("is flow-controlled when it keeps sending", async () => {
    const { exchange, listener } = await pair((key) => (key === "large" ? "x".repeat(50_000) : ""));
    // This needs its own connection, because PINGs do not get through when neither side reads.
    const reader = connect(`http://127.0.0.1:${listener.address.port}`, { maxSessionMemory: 100 });
    onTestFinished(async () => reader.destroy());
    const stream = reader.request({
      ":method": "POST",
      ":path": EXCHANGE_PATH,
      "content-type": "application/connect+proto",
    });
    stream.on("error", () => undefined).pause();
    const calls = Array.from({ length: 2_000 }, (_, id) => callOf(id, "large"));
    stream.write(Buffer.concat(encodeRequest(calls, [])));
    let isTaken = false;
    // One and a half times the stream's window.
    const pieces = Math.ceil((1.5 * DEFAULT_TRANSPORT_LIMITS.streamWindowBytes) / 60_000);
    for (let piece = 1; piece <= pieces; piece += 1) {
      const call = callOf(2_000 + piece, "k".repeat(60_000));
      stream.write(Buffer.concat(encodeRequest([call], [])), () => {
        if (piece === pieces) isTaken = true;
      });
    }
    for (let turns = 0; turns < 500 && !isTaken; turns += 1) await get(exchange, "small");
    expect(isTaken, "the node accepted all the data").toBe(false);
  });
});

describe("a message with very many parts", () => {
  it.each([
    // Each part is a call without ID and path, or the cancellation of an unknown call.
    ["calls", [0x0a, 0x00]],
    ["cancellations", [0x10, 0x01]],
  ])("is processed over several turns of the event loop: %s", async (_, one) => {
    const shutdown = new AbortController();
    await new Promise<void>((resolve) => {
      const exchange = new Exchange({
        memory: connectionMemory().own,
        routing: buildRouting({
          routes: () => undefined,
          maxBytes: 1_000_000,
          shutdownSignal: shutdown.signal,
          logger: new RecordingLogger(),
        }),
        headers: {},
        connection: connectionOf(shutdown, () => undefined),
        send: () => true,
        onCapacity: () => undefined,
        onIdle: resolve,
        onMalformed: () => undefined,
      });
      exchange.take(Buffer.alloc(20_000, Buffer.from(one)));
      expect(exchange.hasCapacity).toBe(false);
    });
  });
});

describe("a client that sends malformed data", () => {
  /** Sends `bytes` on a new stream. Resolves with the response IDs and the error that ends the stream. */
  async function responsesTo(session: Http2Session, bytes: Uint8Array) {
    const stream = await openStream(session);
    const reader = new FrameReader(1_000_000);
    const frames: Frame[] = [];
    stream.on("data", (piece: Buffer) => frames.push(...reader.push(piece)));
    stream.write(bytes);
    await once(stream, "end");
    stream.end();
    const { error } = endStreamFromJson(frames.at(-1)?.body ?? new Uint8Array());
    const responses = frames.slice(0, -1).flatMap(({ body: message }) => [...readResponse(message)]);
    return { responded: responses.map(({ id }) => id), error };
  }

  it.each([
    ["an undecodable message", Buffer.from([0, 0, 0, 0, 2, 0xff, 0xff]), Code.InvalidArgument],
    ["a message with flags", Buffer.from([1, 0, 0, 0, 0]), Code.InvalidArgument],
    [
      "a duplicate ID",
      Buffer.concat(encodeRequest([callOf(1, "a"), callOf(1, "a")], [])),
      Code.InvalidArgument,
    ],
    ["an oversized message", Buffer.from([0, 0xff, 0, 0, 0]), Code.ResourceExhausted],
  ])("gets earlier responses, then an error, without affecting others: %s", async (_, bytes, code) => {
    const { exchange, session } = await pair((key) => key);
    const before = encodeRequest([callOf(7, "before")], []);
    const { responded, error } = await responsesTo(session, Buffer.concat([...before, bytes]));
    expect(responded).toContain(7);
    expect(error).toMatchObject({ code });
    expect(await get(exchange, "a")).toBe("a");
  });
});
