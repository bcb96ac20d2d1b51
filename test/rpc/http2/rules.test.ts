// What RFC 9113 and RFC 7541 forbid, and what becomes of a connection on which it is done. Everything else may go on.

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

/** Answers when the request is whole. */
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
  ["a preface that is none", PROTOCOL_ERROR, [Buffer.from("GET / HTTP/1.1\r\n\r\n")]],
  ["anything before SETTINGS", PROTOCOL_ERROR, [PREFACE, frame(ping, 0, 0, Buffer.alloc(8))]],
  ["DATA of the connection", PROTOCOL_ERROR, [frame(data, 0, 0)]],
  ["DATA of a stream that is not open yet", PROTOCOL_ERROR, [frame(data, 0, 1)]],
  ["DATA after the end", STREAM_CLOSED, [request(), frame(data, 0, 1)]],
  [
    "more padding than DATA",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(data, PADDED, 1, [5, 0])],
  ],
  ["HEADERS of the connection", PROTOCOL_ERROR, [frame(headers, WHOLE, 0, REQUEST)]],
  ["HEADERS of a stream with an even number", PROTOCOL_ERROR, [frame(headers, WHOLE, 2, REQUEST)]],
  [
    "HEADERS of a stream that was passed over",
    STREAM_CLOSED,
    [frame(headers, OPEN, 5, REQUEST), frame(headers, OPEN, 3, REQUEST)],
  ],
  [
    "a stream that depends on itself",
    PROTOCOL_ERROR,
    [frame(headers, WHOLE | PRIORITY, 1, [...uint32(1), 0, ...REQUEST])],
  ],
  [
    "a header block that another frame interrupts",
    PROTOCOL_ERROR,
    [frame(headers, END_STREAM, 1, REQUEST), frame(ping, 0, 0, Buffer.alloc(8))],
  ],
  ["CONTINUATION of nothing", PROTOCOL_ERROR, [frame(continuation, END_HEADERS, 1)]],
  [
    "a header block without an end",
    ENHANCE_YOUR_CALM,
    [
      frame(headers, END_STREAM, 1, REQUEST),
      ...Array.from({ length: 10_000 }, () => frame(continuation, 0, 1)),
    ],
  ],
  ["a field that no table has", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0xbe + 10])]],
  ["a field without an end", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0x40, 0x0a, 0x61])]],
  [
    "a number without an end",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0xff, ...Buffer.alloc(20, 0xff)])],
  ],
  [
    "Huffman's code with an end in it",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0, 0x84, 0xff, 0xff, 0xff, 0xff, 0])],
  ],
  [
    "a table that is larger than it may be",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0x3f, 0xe2, 0x1f])],
  ],
  ["a table that changes after a field", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x20])]],
  ["a field with the number 0", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [0x80])]],
  [
    "a number that is filled up with zeros",
    COMPRESSION_ERROR,
    [frame(headers, WHOLE, 1, [0x3f, ...Buffer.alloc(20, 0x80), 0])],
  ],
  ["a field without a value", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x01])]],
  ["a value that is cut short", COMPRESSION_ERROR, [frame(headers, WHOLE, 1, [...REQUEST, 0x01, 2, 0x61])]],
  ["PRIORITY of the connection", PROTOCOL_ERROR, [frame(priority, 0, 0, Buffer.alloc(5))]],
  ["PRIORITY that is too short", FRAME_SIZE_ERROR, [frame(priority, 0, 1, Buffer.alloc(4))]],
  ["RST_STREAM of a stream that is not open yet", PROTOCOL_ERROR, [frame(rstStream, 0, 1, uint32(8))]],
  ["SETTINGS of a stream", PROTOCOL_ERROR, [frame(settings, 0, 1)]],
  ["SETTINGS that end in the middle", FRAME_SIZE_ERROR, [frame(settings, 0, 0, [0, 4, 0])]],
  [
    "SETTINGS that are acknowledged with settings",
    FRAME_SIZE_ERROR,
    [frame(settings, ACK, 0, Buffer.alloc(6))],
  ],
  ["ENABLE_PUSH that is neither", PROTOCOL_ERROR, [setting(2, 2)]],
  ["INITIAL_WINDOW_SIZE that is too large", FLOW_CONTROL_ERROR, [setting(4, MAX_WINDOW + 1)]],
  ["MAX_FRAME_SIZE that is too small", PROTOCOL_ERROR, [setting(5, 16_383)]],
  ["MAX_FRAME_SIZE that is too large", PROTOCOL_ERROR, [setting(5, 2 ** 24)]],
  ["PUSH_PROMISE", PROTOCOL_ERROR, [frame(pushPromise, END_HEADERS, 1, Buffer.alloc(4))]],
  ["PING of a stream", PROTOCOL_ERROR, [frame(ping, 0, 1, Buffer.alloc(8))]],
  ["PING that is too short", FRAME_SIZE_ERROR, [frame(ping, 0, 0, Buffer.alloc(7))]],
  ["GOAWAY of a stream", PROTOCOL_ERROR, [frame(goaway, 0, 1, Buffer.alloc(8))]],
  ["WINDOW_UPDATE by nothing", PROTOCOL_ERROR, [frame(windowUpdate, 0, 0, uint32(0))]],
  ["WINDOW_UPDATE by too much", FLOW_CONTROL_ERROR, [frame(windowUpdate, 0, 0, uint32(MAX_WINDOW))]],
  ["WINDOW_UPDATE of a stream that is not open yet", PROTOCOL_ERROR, [frame(windowUpdate, 0, 1, uint32(1))]],
  ["a frame that is too large", FRAME_SIZE_ERROR, [frame(0xee, 0, 0, Buffer.alloc(16_385))]],
] as const)("%s ends the connection", async (_, code, frames) => {
  client = await rawClient(echo);
  const [first] = frames;
  const hasPreface = first === frames[0] && (first.includes("HTTP/") || first === PREFACE);
  client.send(...(hasPreface ? [] : [PREFACE, SETTINGS]), ...frames);
  expect((await client.next(goaway))?.payload.readUInt32BE(4)).toBe(code);
  expect(await client.next(0xee)).toBeUndefined();
});

test.each([
  ["a name in capitals", PROTOCOL_ERROR, [request(literal("Upper", "x"))]],
  ["a value of two lines", PROTOCOL_ERROR, [request(literal("x", "a\r\nb"))]],
  ["a pseudo header that nobody knows", PROTOCOL_ERROR, [request(literal(":other", "x"))]],
  ["a pseudo header twice", PROTOCOL_ERROR, [request(literal(":path", "/"))]],
  [
    "a pseudo header after others",
    PROTOCOL_ERROR,
    [frame(headers, WHOLE, 1, [0x83, 0x86, ...literal("x", "y"), 0x84])],
  ],
  ["no path", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, REQUEST.subarray(0, 2))]],
  ["no method", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, REQUEST.subarray(1))]],
  ["no scheme", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, [0x83, 0x84])]],
  ["an empty path", PROTOCOL_ERROR, [frame(headers, WHOLE, 1, [0x83, 0x86, ...literal(":path", "")])]],
  ["a pseudo header of two lines", PROTOCOL_ERROR, [request(literal(":authority", "a\r\nb"))]],
  ["a pseudo header of answers", PROTOCOL_ERROR, [request(literal(":status", "200"))]],
  [
    "more bytes than it says",
    PROTOCOL_ERROR,
    [
      frame(headers, OPEN, 1, [...REQUEST, ...literal("content-length", "1")]),
      frame(data, END_STREAM, 1, [1, 2]),
    ],
  ],
  [
    "fewer bytes before its trailers than it says",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, [...REQUEST, ...literal("content-length", "1")]), frame(headers, WHOLE, 1)],
  ],
  ["headers of a connection", PROTOCOL_ERROR, [request(literal("connection", "close"))]],
  ["another length than it says", PROTOCOL_ERROR, [request(literal("content-length", "1"))]],
  [
    "trailers that are not the end",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(headers, OPEN, 1, literal("x", "y"))],
  ],
  [
    "more data than it has room for",
    FLOW_CONTROL_ERROR,
    [
      frame(headers, OPEN, 1, REQUEST),
      ...Array.from({ length: 7 }, () => frame(data, 0, 1, Buffer.alloc(16_000))),
    ],
  ],
  [
    "a window that grows by nothing",
    PROTOCOL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(windowUpdate, 0, 1, uint32(0))],
  ],
  [
    "a window that is too large",
    FLOW_CONTROL_ERROR,
    [frame(headers, OPEN, 1, REQUEST), frame(windowUpdate, 0, 1, uint32(MAX_WINDOW))],
  ],
  [
    "fields that are large once they are written out",
    ENHANCE_YOUR_CALM,
    [
      // One field of 4,000 letters goes into the table, and comes again by its number.
      frame(headers, WHOLE, 1, [
        ...REQUEST,
        ...[0x40, 1, 0x61, 0x7f, 0xa1, 0x1e, ...Buffer.alloc(4_000, "a")],
        ...Buffer.alloc(20, 0xbe),
      ]),
    ],
  ],
] as const)("a request with %s is given up, and others are served", async (_, code, frames) => {
  const paused = code === FLOW_CONTROL_ERROR;
  client = await rawClient((stream) => {
    echo(stream);
    // What was taken in could come again.
    if (paused && stream.id === 1) stream.pause();
  });
  client.send(PREFACE, SETTINGS, ...frames);
  const reset = await client.next(rstStream);
  expect([reset?.streamId, reset?.payload.readUInt32BE()]).toEqual([1, code]);
  client.send(frame(headers, OPEN, 3, REQUEST), frame(data, PADDED | END_STREAM, 3, [2, 0x61, 0x62, 0, 0]));
  expect((await client.next(data))?.payload.toString()).toBe("ab");
});

test("a request of as many bytes as it says is served", async () => {
  client = await rawClient(echo);
  const length = Buffer.concat([REQUEST, literal("content-length", "2")]);
  client.send(PREFACE, SETTINGS, frame(headers, OPEN, 1, length));
  client.send(frame(data, 0, 1, [0x61]), frame(data, END_STREAM, 1, [0x62]));
  expect((await client.next(data))?.payload.toString()).toBe("ab");
});

test("more requests at once than may be are refused", async () => {
  client = await rawClient(() => undefined, { maxConcurrentStreams: 2 });
  client.send(PREFACE, SETTINGS, ...[1, 3, 5].map((id) => frame(headers, WHOLE, id, REQUEST)));
  const reset = await client.next(rstStream);
  expect([reset?.streamId, reset?.payload.readUInt32BE()]).toEqual([5, REFUSED_STREAM]);
});

test("what was on its way when a request was given up is passed over", async () => {
  client = await rawClient((stream) => (stream.id === 1 ? stream.reset(ENHANCE_YOUR_CALM) : echo(stream)));
  client.send(
    ...[
      PREFACE,
      SETTINGS,
      frame(headers, OPEN, 1, REQUEST),
      frame(data, 0, 1, [1]),
      frame(windowUpdate, 0, 1, uint32(1)),
    ],
    ...[frame(headers, WHOLE, 1, literal("x", "y")), request().fill(3, 8, 9)],
  );
  expect((await client.next(data))?.streamId).toBe(3);
});

test("the last thousand requests that were given up are remembered, and no more", async () => {
  client = await rawClient((stream) => stream.reset(ENHANCE_YOUR_CALM));
  const requests = Array.from({ length: 1_001 }, (_, nth) => frame(headers, OPEN, 2 * nth + 1, REQUEST));
  client.send(PREFACE, SETTINGS, ...requests, frame(data, 0, 3, [1]), frame(ping, 0, 0, Buffer.alloc(8)));
  expect((await client.next(ping))?.flags).toBe(ACK);
  client.send(frame(data, 0, 1, [1]));
  expect((await client.next(goaway))?.payload.readUInt32BE(4)).toBe(STREAM_CLOSED);
});

test.each([
  ["settings", () => [SETTINGS]],
  [
    "cancelled calls",
    (id: number) => [frame(headers, OPEN, id, REQUEST), frame(rstStream, 0, id, uint32(8))],
  ],
])("endless %s end the connection", async (_, framesOf) => {
  client = await rawClient(echo, { streamResetBurst: 20, streamResetsPerSecond: 1e-6 });
  client.send(PREFACE, SETTINGS, ...Array.from({ length: 30 }, (_, at) => framesOf(2 * at + 1)).flat());
  expect((await client.next(goaway))?.payload.readUInt32BE(4)).toBe(ENHANCE_YOUR_CALM);
});

test("a client that does not read what it is told is cut off", async () => {
  client = await rawClient(echo);
  client.socket.pause();
  client.send(PREFACE, SETTINGS);
  const pings = Buffer.concat(Array.from({ length: 1_000 }, () => frame(ping, 0, 0, Buffer.alloc(8))));
  const { socket } = client;
  while (!socket.destroyed) {
    await new Promise((resolve) => socket.write(pings, resolve));
  }
});

test("frames, flags and settings that nobody here knows are passed over, as newer clients send them", async () => {
  client = await rawClient(echo);
  client.send(PREFACE, setting(0x7777, 1), frame(0x10, 0xff, 0, [1, 2, 3]), frame(0x10, 0, 1, [4]));
  client.send(
    frame(headers, OPEN | 0x40, 1, REQUEST),
    frame(0xbb, 0, 1),
    frame(data, END_STREAM | 0x40, 1, [0x61]),
  );
  expect((await client.next(data))?.payload.toString()).toBe("a");
});
