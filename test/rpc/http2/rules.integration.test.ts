// Tests how a connection handles violations of RFC 9113 and RFC 7541, and that it tolerates everything else.

import { constants } from "node:http2";
import { afterEach, expect, test } from "vitest";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import {
  ACK,
  END_HEADERS,
  END_STREAM,
  frame,
  literal,
  PADDED,
  PREFACE,
  PRIORITY,
  type RawClient,
  REQUEST,
  rawClient,
  SETTINGS,
  Type,
  uint32,
} from "./raw-client.js";

const {
  data,
  headers,
  priority,
  rstStream,
  settings,
  pushPromise,
  ping,
  goaway,
  windowUpdate,
  continuation,
} = Type;
const {
  NGHTTP2_PROTOCOL_ERROR: PROTOCOL_ERROR,
  NGHTTP2_FLOW_CONTROL_ERROR: FLOW_CONTROL_ERROR,
  NGHTTP2_STREAM_CLOSED: STREAM_CLOSED,
  NGHTTP2_FRAME_SIZE_ERROR: FRAME_SIZE_ERROR,
  NGHTTP2_COMPRESSION_ERROR: COMPRESSION_ERROR,
  NGHTTP2_ENHANCE_YOUR_CALM: ENHANCE_YOUR_CALM,
  NGHTTP2_REFUSED_STREAM: REFUSED_STREAM,
} = constants;
const OPEN = END_HEADERS;
const WHOLE = END_HEADERS | END_STREAM;
const MAX_WINDOW = 0x7fff_ffff;
const setting = (id: number, value: number) => frame(settings, 0, 0, [id >> 8, id & 0xff, ...uint32(value)]);
const request = (...fields: readonly Buffer[]) =>
  frame(headers, WHOLE, 1, Buffer.concat([REQUEST, ...fields]));

let client: RawClient | undefined;
afterEach(() => client?.close());

/** Echoes the body once the request is complete. */
function echo(stream: ServerStream): void {
  const pieces: Buffer[] = [];
  stream.receive({
    data: (piece) => pieces.push(piece),
    end: () => {
      // Status 200.
      stream.respond(Buffer.from([0x88]));
      stream.end(Buffer.concat(pieces));
    },
  });
}

test.each([
  ["an invalid preface", PROTOCOL_ERROR, [Buffer.from("GET / HTTP/1.1\r\n\r\n")]],
  ["a frame before SETTINGS", PROTOCOL_ERROR, [PREFACE, frame(ping, 0, 0, Buffer.alloc(8))]],
  ["DATA on stream 0", PROTOCOL_ERROR, [frame(data, 0, 0)]],
  ["DATA on an idle stream", PROTOCOL_ERROR, [frame(data, 0, 1)]],
  ["DATA after END_STREAM", STREAM_CLOSED, [request(), frame(data, 0, 1)]],
  [
    "padding that exceeds its DATA frame",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(data, PADDED, 1, [5, 0])],
  ],
  ["HEADERS on stream 0", PROTOCOL_ERROR, [frame(headers, WHOLE, 0, REQUEST)]],
  ["HEADERS on an even-numbered stream", PROTOCOL_ERROR, [frame(headers, WHOLE, 2, REQUEST)]],
  [
    "HEADERS on a skipped stream",
    STREAM_CLOSED,
    [frame(headers, OPEN, 5, REQUEST), frame(headers, OPEN, 3, REQUEST)],
  ],
  [
    "a stream that depends on itself",
    PROTOCOL_ERROR,
    [frame(headers, WHOLE | PRIORITY, 1, [...uint32(1), 0, ...REQUEST])],
  ],
  [
    "an interrupted header block",
    PROTOCOL_ERROR,
    [frame(headers, END_STREAM, 1, REQUEST), frame(ping, 0, 0, Buffer.alloc(8))],
  ],
  ["CONTINUATION without HEADERS", PROTOCOL_ERROR, [frame(continuation, END_HEADERS, 1)]],
  [
    "an endless header block",
    ENHANCE_YOUR_CALM,
    [
      frame(headers, END_STREAM, 1, REQUEST),
      ...Array.from({ length: 10_000 }, () => frame(continuation, 0, 1)),
    ],
  ],
  ["an out-of-range field index", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0xbe + 10])]],
  ["a truncated field", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0x40, 0x0a, 0x61])]],
  [
    "an unterminated integer",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0xff, ...Buffer.alloc(20, 0xff)])],
  ],
  [
    "a Huffman string that contains EOS",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0, 0x84, 0xff, 0xff, 0xff, 0xff, 0])],
  ],
  ["an oversized table size update", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0x3f, 0xe2, 0x1f])]],
  ["a table size update after a field", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x20])]],
  ["a field with index 0", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0x80])]],
  [
    "an integer padded with zeros",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0x3f, ...Buffer.alloc(20, 0x80), 0])],
  ],
  ["a field without a value", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x01])]],
  ["a truncated value", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x01, 2, 0x61])]],
  ["PRIORITY on stream 0", PROTOCOL_ERROR, [frame(priority, 0, 0, Buffer.alloc(5))]],
  ["a short PRIORITY frame", FRAME_SIZE_ERROR, [frame(priority, 0, 1, Buffer.alloc(4))]],
  ["RST_STREAM on an idle stream", PROTOCOL_ERROR, [frame(rstStream, 0, 1, uint32(8))]],
  ["SETTINGS on a stream", PROTOCOL_ERROR, [frame(settings, 0, 1)]],
  ["a truncated SETTINGS frame", FRAME_SIZE_ERROR, [frame(settings, 0, 0, [0, 4, 0])]],
  ["a SETTINGS acknowledgement with a payload", FRAME_SIZE_ERROR, [frame(settings, ACK, 0, Buffer.alloc(6))]],
  ["ENABLE_PUSH other than 0 or 1", PROTOCOL_ERROR, [setting(2, 2)]],
  ["INITIAL_WINDOW_SIZE that is too large", FLOW_CONTROL_ERROR, [setting(4, MAX_WINDOW + 1)]],
  ["MAX_FRAME_SIZE that is too small", PROTOCOL_ERROR, [setting(5, 16_383)]],
  ["MAX_FRAME_SIZE that is too large", PROTOCOL_ERROR, [setting(5, 2 ** 24)]],
  ["PUSH_PROMISE", PROTOCOL_ERROR, [frame(pushPromise, END_HEADERS, 1, Buffer.alloc(4))]],
  ["PING on a stream", PROTOCOL_ERROR, [frame(ping, 0, 1, Buffer.alloc(8))]],
  ["a short PING frame", FRAME_SIZE_ERROR, [frame(ping, 0, 0, Buffer.alloc(7))]],
  ["GOAWAY on a stream", PROTOCOL_ERROR, [frame(goaway, 0, 1, Buffer.alloc(8))]],
  ["a WINDOW_UPDATE of 0", PROTOCOL_ERROR, [frame(windowUpdate, 0, 0, uint32(0))]],
  [
    "a WINDOW_UPDATE that overflows the window",
    FLOW_CONTROL_ERROR,
    [frame(windowUpdate, 0, 0, uint32(MAX_WINDOW))],
  ],
  ["WINDOW_UPDATE on an idle stream", PROTOCOL_ERROR, [frame(windowUpdate, 0, 1, uint32(1))]],
  ["an oversized frame", FRAME_SIZE_ERROR, [frame(0xee, 0, 0, Buffer.alloc(16_385))]],
] as const)("%s closes the connection", async (_, code, frames) => {
  client = await rawClient(echo);
  const [first] = frames;
  const hasPreface = first === frames[0] && (first.includes("HTTP/") || first === PREFACE);
  client.send(...(hasPreface ? [] : [PREFACE, SETTINGS]), ...frames);
  expect((await client.next(goaway))?.payload.readUInt32BE(4)).toBe(code);
  expect(await client.next(0xee)).toBeUndefined();
});

test.each([
  ["an upper-case field name", PROTOCOL_ERROR, [request(literal("Upper", "x"))]],
  ["a line break in a value", PROTOCOL_ERROR, [request(literal("x", "a\r\nb"))]],
  ["an unknown pseudo-header", PROTOCOL_ERROR, [request(literal(":other", "x"))]],
  ["a duplicate pseudo-header", PROTOCOL_ERROR, [request(literal(":path", "/"))]],
  [
    "a pseudo-header after a regular header",
    PROTOCOL_ERROR,
    [frame(headers, WHOLE, 1, [0x83, 0x86, ...literal("x", "y"), 0x84])],
  ],
  ["no path", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, REQUEST.subarray(0, 2))]],
  ["no method", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, REQUEST.subarray(1))]],
  ["no scheme", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, [0x83, 0x84])]],
  ["an empty path", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, [0x83, 0x86, ...literal(":path", "")])]],
  ["a line break in a pseudo-header", PROTOCOL_ERROR, [request(literal(":authority", "a\r\nb"))]],
  ["a response pseudo-header", PROTOCOL_ERROR, [request(literal(":status", "200"))]],
  [
    "a body longer than its content-length",
    PROTOCOL_ERROR,
    [
      frame(headers, OPEN, 1, [...REQUEST, ...literal("content-length", "1")]),
      frame(data, END_STREAM, 1, [1, 2]),
    ],
  ],
  [
    "trailers after a body that is too short",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, [...REQUEST, ...literal("content-length", "1")]), frame(headers, WHOLE, 1)],
  ],
  ["a connection-specific header", PROTOCOL_ERROR, [request(literal("connection", "close"))]],
  ["a content-length but no body", PROTOCOL_ERROR, [request(literal("content-length", "1"))]],
  [
    "trailers without END_STREAM",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(headers, OPEN, 1, literal("x", "y"))],
  ],
  [
    "data beyond its window",
    FLOW_CONTROL_ERROR,
    [
      frame(headers, OPEN, 1, REQUEST),
      ...Array.from({ length: 7 }, () => frame(data, 0, 1, Buffer.alloc(16_000))),
    ],
  ],
  [
    "a WINDOW_UPDATE of 0",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(windowUpdate, 0, 1, uint32(0))],
  ],
  [
    "a window overflow",
    FLOW_CONTROL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(windowUpdate, 0, 1, uint32(MAX_WINDOW))],
  ],
  [
    "fields that are too large when decompressed",
    ENHANCE_YOUR_CALM,
    [
      // One field of 4,000 characters is added to the table and then repeated by index.
      frame(headers, WHOLE, 1, [
        ...REQUEST,
        0x40,
        1,
        0x61,
        0x7f,
        0xa1,
        0x1e,
        ...Buffer.alloc(4_000, "a"),
        ...Buffer.alloc(20, 0xbe),
      ]),
    ],
  ],
] as const)("a request with %s is reset, and others are served", async (_, code, frames) => {
  const paused = code === FLOW_CONTROL_ERROR;
  client = await rawClient((stream) => {
    echo(stream);
    // Consuming the data would replenish the window.
    if (paused && stream.id === 1) stream.pause();
  });
  client.send(PREFACE, SETTINGS, ...frames);
  const reset = await client.next(rstStream);
  expect([reset?.streamId, reset?.payload.readUInt32BE()]).toEqual([1, code]);
  client.send(frame(headers, OPEN, 3, REQUEST), frame(data, PADDED | END_STREAM, 3, [2, 0x61, 0x62, 0, 0]));
  expect((await client.next(data))?.payload.toString()).toBe("ab");
});

test("a request that matches its content-length is served", async () => {
  client = await rawClient(echo);
  const length = Buffer.concat([REQUEST, literal("content-length", "2")]);
  client.send(PREFACE, SETTINGS, frame(headers, OPEN, 1, length));
  client.send(frame(data, 0, 1, [0x61]), frame(data, END_STREAM, 1, [0x62]));
  expect((await client.next(data))?.payload.toString()).toBe("ab");
});

test("requests beyond the concurrency limit are refused", async () => {
  client = await rawClient(() => undefined, { maxConcurrentStreams: 2 });
  client.send(PREFACE, SETTINGS, ...[1, 3, 5].map((id) => frame(headers, WHOLE, id, REQUEST)));
  const reset = await client.next(rstStream);
  expect([reset?.streamId, reset?.payload.readUInt32BE()]).toEqual([5, REFUSED_STREAM]);
});

test("frames in flight for a reset stream are ignored", async () => {
  client = await rawClient((stream) => (stream.id === 1 ? stream.reset(ENHANCE_YOUR_CALM) : echo(stream)));
  client.send(
    PREFACE,
    SETTINGS,
    frame(headers, OPEN, 1, REQUEST),
    frame(data, 0, 1, [1]),
    frame(windowUpdate, 0, 1, uint32(1)),
    frame(headers, WHOLE, 1, literal("x", "y")),
    request().fill(3, 8, 9),
  );
  expect((await client.next(data))?.streamId).toBe(3);
});

test("only the last 1,000 reset streams are remembered", async () => {
  client = await rawClient((stream) => stream.reset(ENHANCE_YOUR_CALM));
  const requests = Array.from({ length: 1_001 }, (_, nth) => frame(headers, OPEN, 2 * nth + 1, REQUEST));
  client.send(PREFACE, SETTINGS, ...requests, frame(data, 0, 3, [1]), frame(ping, 0, 0, Buffer.alloc(8)));
  expect((await client.next(ping))?.flags).toBe(ACK);
  client.send(frame(data, 0, 1, [1]));
  expect((await client.next(goaway))?.payload.readUInt32BE(4)).toBe(STREAM_CLOSED);
});

test("unknown frames, flags and settings are ignored", async () => {
  client = await rawClient(echo);
  client.send(PREFACE, setting(0x7777, 1), frame(0x10, 0xff, 0, [1, 2, 3]), frame(0x10, 0, 1, [4]));
  client.send(
    frame(headers, OPEN | 0x40, 1, REQUEST),
    frame(0xbb, 0, 1),
    frame(data, END_STREAM | 0x40, 1, [0x61]),
  );
  expect((await client.next(data))?.payload.toString()).toBe("a");
});
