// Tests the frames that a connection sends in reply to its client, and how it closes.

import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  body,
  get,
  newConnection,
  OK,
  post,
  readyConnection,
  settings,
  windowUpdate,
} from "./in-memory-connection.js";
import { ACK, END_HEADERS, END_STREAM, frame, PREFACE, SETTINGS, Type, uint32 } from "./raw-client.js";

const MAX_WINDOW = 0x7fff_ffff;
const WINDOW = 65_535;
const PING = frame(Type.ping, 0, 0, Buffer.from("12345678"));
const cancel = (id: number) => frame(Type.rstStream, 0, id, uint32(8));
const FORBIDDEN = frame(Type.pushPromise, END_HEADERS, 1, uint32(2));
const ERROR_TEXT = "a client must not send PUSH_PROMISE";

test.each([
  [WINDOW + 1, ["WINDOW_UPDATE 0: 1"]],
  [WINDOW, []],
  [1_000, []],
])("a connection with a window of %i bytes announces its limits first", async (sessionWindowBytes, more) => {
  const { receive } = newConnection({ maxConcurrentStreams: 7, streamWindowBytes: 900, sessionWindowBytes });
  expect(await receive()).toEqual(["SETTINGS 3=7 4=900 6=65536", ...more]);
});

test("a connection becomes ready once, on the client's first SETTINGS", async () => {
  const { receive, events } = newConnection();
  await receive(PREFACE);
  expect(events).toEqual([]);
  await receive(SETTINGS, SETTINGS);
  expect(events).toEqual(["ready"]);
});

test.each([
  ["PING", [PING], ["PING 12345678, ACK"]],
  ["a PING acknowledgement", [frame(Type.ping, ACK, 0, Buffer.alloc(8))], []],
  ["a SETTINGS acknowledgement", [frame(Type.settings, ACK, 0)], []],
  ["the lowest settings", [settings([2, 0], [4, 0], [5, 16_384])], ["SETTINGS, ACK"]],
  [
    "the highest settings",
    [settings([2, 1], [4, MAX_WINDOW], [5, 2 ** 24 - 1], [6, 2 ** 32 - 1])],
    ["SETTINGS, ACK"],
  ],
  ["the largest windows", [windowUpdate(0, MAX_WINDOW - WINDOW), windowUpdate(1, MAX_WINDOW - WINDOW)], []],
  ["a WINDOW_UPDATE with the reserved bit", [windowUpdate(0, 2 ** 31 + 1), windowUpdate(1, 2 ** 31 + 1)], []],
  ["GOAWAY", [frame(Type.goaway, 0, 0, Buffer.alloc(8))], []],
  ["late frames for a closed stream", [get(3), cancel(3), windowUpdate(3, 1), cancel(3)], []],
  [
    "the body of a malformed request",
    [frame(Type.headers, END_HEADERS, 3), body(3, 1)],
    ["RST_STREAM 3: PROTOCOL_ERROR"],
  ],
  ["DATA after the end of another request", [get(3), body(3, 1)], ["RST_STREAM 3: STREAM_CLOSED"]],
  ["HEADERS after the end of another request", [get(3), get(3)], ["RST_STREAM 3: STREAM_CLOSED"]],
  [
    "a setting that overflows another stream's window",
    [get(3), windowUpdate(3, MAX_WINDOW - WINDOW), settings([4, WINDOW + 1])],
    ["RST_STREAM 3: FLOW_CONTROL_ERROR", "SETTINGS, ACK"],
  ],
])("an open request is unaffected by %s", async (_, sent, replies) => {
  const { receive, stream, events } = await readyConnection();
  expect(await receive(post(1), ...sent)).toEqual(replies);
  expect({ hasEnded: stream(1).hasEnded, events }).toEqual({ hasEnded: false, events: [] });
});

test("the first header block disables the table, and long blocks use CONTINUATION", async () => {
  const { receive, stream } = await readyConnection();
  await receive(get(1), get(3), get(5));
  stream(1).respond(OK);
  stream(3).respond(Buffer.alloc(16_384), true);
  stream(5).respond(Buffer.alloc(2 * 16_384 + 1), true);
  expect(await receive()).toEqual([
    "HEADERS 1: 2 bytes, END_HEADERS",
    "HEADERS 3: 16384 bytes, END_STREAM, END_HEADERS",
    "HEADERS 5: 16384 bytes, END_STREAM",
    "CONTINUATION 5: 16384 bytes",
    "CONTINUATION 5: 1 bytes, END_HEADERS",
  ]);
});

describe("the reset rate limit", () => {
  const windowOf = (bytes: number) => frame(Type.settings, 0, 0, Buffer.from([0, 4, 0, 0, 0, bytes]));

  test.each<[string, (id: number) => Buffer[]]>([
    ["settings", () => [SETTINGS]],
    ["changes of the window", (id) => [windowOf(id)]],
    ["cancelled calls", (id) => [post(id), cancel(id)]],
    ["cancellations of a finished call", () => [cancel(1)]],
    ["malformed requests", (id) => [frame(Type.headers, END_HEADERS | END_STREAM, id)]],
    ["stream errors", (id) => [post(id), windowUpdate(id, 0)]],
    ["requests beyond the concurrency limit", (id) => (id === 3 ? [get(3), get(5)] : [get(id + 2)])],
  ])("closes the connection once it is exceeded by %s", async (_, framesOf) => {
    // The initial SETTINGS and the first call also count.
    const { receive, events } = await readyConnection({ streamResetBurst: 5, maxConcurrentStreams: 1 });
    await receive(post(1), cancel(1), ...[3, 5, 7].flatMap(framesOf));
    expect(events).toEqual([]);
    expect(await receive(...framesOf(9))).toEqual([expect.stringMatching(/^GOAWAY .* ENHANCE_YOUR_CALM/)]);
  });

  test("does not count streams that the client cancels after a response", async () => {
    const { receive, stream, events } = await readyConnection({ streamResetBurst: 2 });
    for (const id of [1, 3, 5, 7]) {
      await receive(post(id));
      stream(id).write(Buffer.from("a"));
      await receive(cancel(id));
    }
    expect(events).toEqual([]);
  });

  test("does not count the server's own resets, or PINGs whose replies are read", async () => {
    const { receive, stream, events } = await readyConnection({ streamResetBurst: 1 });
    await receive(get(1), get(3));
    for (const id of [1, 3]) stream(id).reset(0);
    await receive(Buffer.alloc(1_100 * PING.length, PING));
    expect(events).toEqual([]);
  });
});

test("a connection yields a turn after 50 ms of reading", async () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const { receive, socket, stream } = await readyConnection();
  await receive(post(1));
  stream(1).receive({ data: () => vi.advanceTimersByTime(20), end: () => undefined });
  const pauses = [1, 2, 3].map(() => socket.emit("data", body(1, 1)) && socket.isPaused());
  await receive();
  expect([...pauses, socket.isPaused()]).toEqual([false, false, true, false]);
});

test("no request is served after the socket was destroyed", async () => {
  const { receive, socket, served, stream } = await readyConnection();
  await receive(post(1));
  stream(1).receive({ data: () => socket.destroy(), end: () => undefined });
  await receive(Buffer.concat([body(1, 1), get(3)]));
  expect([...served.keys()]).toEqual([1]);
});

test.each<[string, (inMemory: ReturnType<typeof newConnection>) => unknown]>([
  ["a protocol violation", ({ receive }) => receive(FORBIDDEN)],
  ["it was closed as idle", ({ connection }) => connection.closeIfIdle()],
])("a client that reads nothing loses its socket two seconds after %s", async (_, end) => {
  const inMemory = await readyConnection();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  inMemory.socket.isRead = false;
  await end(inMemory);
  vi.advanceTimersByTime(1_999);
  expect(inMemory.socket.destroyed).toBe(false);
  vi.advanceTimersByTime(1);
  expect(inMemory.socket.destroyed).toBe(true);
});

describe("a closing connection", () => {
  test("sends one GOAWAY and ends after the last response", async () => {
    const { receive, connection, socket, stream } = await readyConnection();
    await receive(get(1), get(3));
    connection.close();
    connection.close();
    stream(1).end();
    expect(await receive(post(5), body(5, 1))).toEqual([
      "GOAWAY after 3: NO_ERROR",
      "DATA 1: 0 bytes, END_STREAM",
      "RST_STREAM 5: REFUSED_STREAM",
    ]);
    expect(socket.writableEnded).toBe(false);
    stream(3).end(Buffer.alloc(7));
    expect(await receive()).toEqual(["DATA 3: 7 bytes, END_STREAM"]);
    expect(socket.writableEnded).toBe(true);
  });

  // A new connection has had no chance to send a request.
  test("counts as idle only after its handshake and with no request in flight", async () => {
    const { receive, connection, socket, stream } = newConnection();
    for (const frames of [[], [PREFACE], [SETTINGS, get(1)]]) {
      await receive(...frames);
      expect([connection.closeIfIdle(), socket.writableEnded]).toEqual([false, false]);
    }
    stream(1).respond(OK, true);
    expect([connection.closeIfIdle(), socket.writableEnded]).toEqual([true, true]);
    expect(await receive()).toContain("GOAWAY after 1: NO_ERROR");
  });

  test("does not wait for its client when it is closed as idle", async () => {
    const { receive, connection, socket } = await readyConnection();
    connection.closeIfIdle();
    expect(await receive()).toEqual(["GOAWAY after 0: NO_ERROR"]);
    expect(socket.destroyed).toBe(true);
  });
});

describe("a failed connection", () => {
  test("reports the error to both sides, ends its streams and ignores further input", async () => {
    const { receive, connection, socket, served, stream, events } = await readyConnection();
    await receive(post(1));
    socket.emit("data", Buffer.concat([get(3), FORBIDDEN, get(5)]));
    expect([stream(1).hasEnded, stream(3).hasEnded]).toEqual([true, true]);
    connection.close();
    expect(await receive(get(7))).toEqual([`GOAWAY after 3: PROTOCOL_ERROR ${ERROR_TEXT}`]);
    expect([...served.keys()]).toEqual([1, 3]);
    expect(events).toEqual([`ConnectionError: ${ERROR_TEXT}`]);
    expect({ stream: stream(1).hasEnded, socket: socket.destroyed }).toEqual({ stream: true, socket: true });
  });

  test("hides the message of an unexpected error from the client", async () => {
    const { receive, stream, events } = await readyConnection();
    await receive(post(1));
    stream(1).receive({
      data: () => {
        throw new Error("secret");
      },
      end: () => undefined,
    });
    expect(await receive(body(1, 1))).toEqual(["GOAWAY after 1: INTERNAL_ERROR"]);
    expect(events).toEqual(["Error: secret"]);
  });

  test.each([
    ["lingers for the GOAWAY", 10, false],
    ["is destroyed", 100_000, true],
  ])("%s when %i bytes are queued for a slow client", async (_, bytes, isCut) => {
    const { receive, socket, stream } = await readyConnection();
    await receive(get(1), windowUpdate(0, bytes), windowUpdate(1, bytes));
    socket.isRead = false;
    stream(1).write(Buffer.alloc(bytes));
    await receive(FORBIDDEN);
    expect(socket.destroyed).toBe(isCut);
  });
});
