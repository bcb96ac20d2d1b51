// However an upload ends, its caller gets the reason and nothing stays open.

import { getEventListeners, once } from "node:events";
import { createServer, type IncomingHttpHeaders, type ServerHttp2Stream } from "node:http2";
import type { AddressInfo } from "node:net";
import { Code } from "@connectrpc/connect";
import { endStreamFlag } from "@connectrpc/connect/protocol-connect";
import { expect, onTestFinished, test } from "vitest";
import { upload } from "../../../../src/raft/transport/snapshots/streaming-upload.js";
import type { Http2Session } from "../../../../src/rpc/sessions/http2-session.js";
import { FrameReader, framed } from "../../../../src/rpc/wire/message-frames.js";
import { sessionTo } from "../../../rpc/support/loopback.js";

/** More than fits in the window of a peer that does not read. */
const LARGE = new Uint8Array(1_000_000);
const CANCELLED = new Error("cancelled");
const NOTHING = { sources: 0, streams: 0, listeners: 0 };

interface Uploads {
  /** Sends each as a separate message, in two parts. */
  send(messages: Iterable<Uint8Array>): Promise<Uint8Array>;
  cancel(): void;
  /** Called when a stream is open but nothing has been sent on it. */
  onOpened: () => void;
  /** Called when the peer has the headers. The peer reads only if this callback does. */
  onStream: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void;
  /** Counts the sources, streams and listeners that are still open. */
  left(): typeof NOTHING;
}

async function open(): Promise<Uploads> {
  const streams: ServerHttp2Stream[] = [];
  const server = createServer().on("stream", (stream: ServerHttp2Stream, headers) => {
    streams.push(stream);
    stream.on("error", () => undefined);
    uploads.onStream(stream, headers);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const session = sessionTo(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const controller = new AbortController();
  const { signal } = controller;
  let sources = 0;
  async function* parts(messages: Iterable<Uint8Array>) {
    sources += 1;
    try {
      for (const message of messages) yield [Uint8Array.from(message.subarray(0, 1)), message.subarray(1)];
    } finally {
      sources -= 1;
    }
  }
  const source = {
    request: async (...request: Parameters<Http2Session["request"]>) => {
      const stream = await session.request(...request);
      uploads.onOpened();
      return stream;
    },
    notifyResponseByteRead: () => undefined,
    isCurrent: () => true,
    connection: undefined,
  };
  const options = { path: "/a.Service/Upload", headers: {}, maxResponseBytes: 1_000, signal };
  const uploads: Uploads = {
    send: (messages) => upload(source, options, parts(messages)),
    cancel: () => controller.abort(CANCELLED),
    onOpened: () => undefined,
    onStream: () => undefined,
    left: () => ({
      sources,
      streams: streams.filter(({ closed }) => !closed).length,
      listeners: getEventListeners(signal, "abort").length,
    }),
  };
  return uploads;
}

/** Responds with a message frame and an end frame. Each is omitted if it is undefined. */
function respond(stream: ServerHttp2Stream, message: string | undefined, end: string | undefined): void {
  stream.respond({ ":status": 200, "content-type": "application/connect+proto" });
  for (const [text, flags] of [[message, 0] as const, [end, endStreamFlag] as const]) {
    if (text !== undefined) stream.write(framed(Buffer.from(text), flags));
  }
  stream.end();
}

const MOMENTS: Readonly<Record<string, (uploads: Uploads) => void>> = {
  "before it begins": ({ cancel }) => cancel(),
  "while its stream is being opened": (uploads) => {
    uploads.onOpened = uploads.cancel;
  },
  "while a message is in flight": (uploads) => {
    uploads.onStream = uploads.cancel;
  },
  "while its response is awaited": (uploads) => {
    uploads.onStream = (stream) => void stream.resume().once("end", uploads.cancel);
  },
};

test.each(Object.entries(MOMENTS))("an upload can be cancelled %s", async (_, prepare) => {
  const uploads = await open();
  prepare(uploads);
  await expect(uploads.send([LARGE])).rejects.toBe(CANCELLED);
  await expect.poll(uploads.left, { interval: 1 }).toEqual(NOTHING);
});

test("an upload fails when its message source throws", async () => {
  const uploads = await open();
  uploads.onStream = (stream) => void stream.resume();
  function* broken() {
    yield LARGE;
    throw new Error("the disk failed");
  }
  await expect(uploads.send(broken())).rejects.toThrow("the disk failed");
  await expect.poll(uploads.left, { interval: 1 }).toEqual(NOTHING);
});

test("a peer's rejection ends the upload immediately", async () => {
  const uploads = await open();
  uploads.onStream = (stream) =>
    respond(stream, "", '{"error":{"code":"resource_exhausted","message":"full"}}');
  let read = 0;
  function* endless() {
    for (; ; read += 1) yield LARGE;
  }
  await expect(uploads.send(endless())).rejects.toMatchObject({
    code: Code.ResourceExhausted,
    rawMessage: "full",
  });
  await expect.poll(uploads.left, { interval: 1 }).toEqual(NOTHING);
  expect(read).toBe(0);
});

test("each message is sent before its buffer is reused", async () => {
  const uploads = await open();
  const MESSAGES = 20;
  const arrived: number[][] = [];
  uploads.onStream = (stream) => {
    const reader = new FrameReader(LARGE.length);
    stream.on("data", (piece: Buffer) => {
      for (const { body } of reader.push(piece)) arrived.push([...new Set(body)]);
    });
    stream.once("end", () => respond(stream, "done", "{}"));
  };
  const memory = new Uint8Array(100_000);
  function* messages() {
    for (let nth = 0; nth < MESSAGES; nth += 1) yield memory.fill(nth);
  }
  expect(Buffer.from(await uploads.send(messages())).toString()).toBe("done");
  expect(arrived).toEqual(Array.from({ length: MESSAGES }, (_, nth) => [nth]));
  await expect.poll(uploads.left, { interval: 1 }).toEqual(NOTHING);
});

test.each([
  ["HTTP 404", { ":status": 404 }, Code.Unimplemented],
  ["HTTP 405", { ":status": 405 }, Code.Unimplemented],
  ["HTTP 415", { ":status": 415 }, Code.Unimplemented],
  ["HTTP 501", { ":status": 501 }, Code.Unimplemented],
  ["as gRPC with a codec", { ":status": 200, "content-type": "application/grpc+proto" }, Code.Unimplemented],
  ["as gRPC", { ":status": 200, "content-type": "application/grpc" }, Code.Unimplemented],
  // This may be a proxy whose backend returns shortly.
  ["HTTP 503", { ":status": 503 }, Code.Unknown],
  ["HTTP 403", { ":status": 403 }, Code.Unknown],
  ["HTTP 302", { ":status": 302 }, Code.Unknown],
])("maps the response to an error code when the peer returns %s", async (_, headers, code) => {
  const uploads = await open();
  uploads.onStream = (stream) => stream.respond(headers, { endStream: true });
  await expect(uploads.send([LARGE])).rejects.toMatchObject({ code });
  await expect.poll(uploads.left, { interval: 1 }).toEqual(NOTHING);
});

test.each([
  ["a message without an end", "done", undefined, { failure: "killed" }],
  ["an end without a message", undefined, "{}", { code: Code.Internal }],
  ["more than is expected", "x".repeat(1_001), "{}", { failure: "rejected" }],
])("rejects a response with %s", async (_, message, end, error) => {
  const uploads = await open();
  uploads.onStream = (stream) => respond(stream, message, end);
  await expect(uploads.send([])).rejects.toMatchObject(error);
});

test("an upload uses the standard Connect headers", async () => {
  const uploads = await open();
  let requestHeaders: IncomingHttpHeaders = {};
  uploads.onStream = (stream, headers) => {
    requestHeaders = headers;
    respond(stream, "done", "{}");
  };
  await uploads.send([]);
  expect(requestHeaders).toMatchObject({
    ":method": "POST",
    ":path": "/a.Service/Upload",
    "content-type": "application/connect+proto",
    "connect-protocol-version": "1",
  });
});

test("an upload cancelled in advance opens no stream", async () => {
  const uploads = await open();
  let opened = 0;
  uploads.onOpened = () => {
    opened += 1;
  };
  uploads.cancel();
  await expect(uploads.send([])).rejects.toBe(CANCELLED);
  expect(opened).toBe(0);
});
