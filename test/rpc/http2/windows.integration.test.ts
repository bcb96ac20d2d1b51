// Tests flow control: responses wait for their clients, large ones interleave with small ones, and a paused request blocks its
// client.

import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { body, get, OK, post, readyConnection, settings, windowUpdate } from "./in-memory-connection.js";
import {
  ACK,
  END_STREAM,
  frame,
  PADDED,
  PREFACE,
  type RawClient,
  rawClient,
  SETTINGS,
  Type,
  uint32,
} from "./raw-client.js";

const WINDOW = 65_535;

let client: RawClient | undefined;
afterEach(() => client?.close());

/** Reads this many bytes of responses. Returns the stream and size of each frame, in order of arrival. */
async function read(bytes: number): Promise<[streamId: number, bytes: number][]> {
  const runs: [number, number][] = [];
  for (let left = bytes; left > 0;) {
    const part = await client?.next(Type.data);
    if (part === undefined) throw new Error("the connection has ended");
    left -= part.payload.length;
    runs.push([part.streamId, part.payload.length]);
  }
  return runs;
}

test("a large response waits for its window and does not block a small one", async () => {
  let large: ServerStream | undefined;
  client = await rawClient((stream) => {
    if (stream.id === 1) large = stream;
    stream.respond(OK);
    stream.end(Buffer.alloc(stream.id === 1 ? 200_000 : 100));
  });
  client.send(PREFACE, SETTINGS, get(1));
  await read(WINDOW);
  expect(large?.hasMore).toBe(true);
  client.send(get(3), windowUpdate(1, 200_000), windowUpdate(0, 200_000));
  const rest = await read(200_000 - WINDOW + 100);
  expect(rest.findIndex(([id]) => id === 3)).toBeLessThan(2);
  expect(large?.hasEnded).toBe(true);
});

test("a stream with an empty window blocks no other and resumes on an update", async () => {
  client = await rawClient((stream) => {
    stream.respond(OK);
    stream.end(Buffer.alloc(30_000));
  });
  // INITIAL_WINDOW_SIZE
  client.send(PREFACE, frame(Type.settings, 0, 0, [0, 4, ...uint32(10_000)]), get(1), get(3));
  expect(await read(20_000)).toEqual([
    [1, 10_000],
    [3, 10_000],
  ]);
  client.send(windowUpdate(3, 20_000));
  expect((await read(20_000)).every(([id]) => id === 3)).toBe(true);
  // The setting also applies to open streams, and is acknowledged before it is used.
  client.send(frame(Type.settings, 0, 0, [0, 4, ...uint32(30_000)]));
  expect((await client.next(Type.settings))?.flags).toBe(ACK);
  expect((await read(20_000)).every(([id]) => id === 1)).toBe(true);
});

test("a fully sent response can end even if its window has become negative", async () => {
  let response: ServerStream | undefined;
  client = await rawClient((stream) => {
    response = stream;
    stream.respond(OK);
    stream.write(Buffer.alloc(WINDOW));
  });
  client.send(PREFACE, SETTINGS, get(1));
  await read(WINDOW);
  // INITIAL_WINDOW_SIZE
  client.send(frame(Type.settings, 0, 0, [0, 4, ...uint32(1)]));
  expect((await client.next(Type.settings))?.flags).toBe(ACK);
  response?.end();
  expect(response?.hasEnded).toBe(true);
  expect((await client.next(Type.data))?.flags).toBe(END_STREAM);
});

test("a blocked writer is notified when the window reopens", async () => {
  const notifications: string[] = [];
  client = await rawClient((stream) => {
    stream.receive({
      data: () => undefined,
      end: () => undefined,
      drain: () => {
        notifications.push("writable");
        stream.end(Buffer.from("z"));
      },
    });
    stream.respond(OK);
    notifications.push(String(stream.write(Buffer.alloc(WINDOW))), String(stream.write(Buffer.alloc(1))));
  });
  client.send(PREFACE, SETTINGS, get(1));
  await read(WINDOW);
  expect(notifications).toEqual(["true", "false"]);
  client.send(windowUpdate(1, 10), windowUpdate(0, 10));
  expect((await read(2)).length).toBe(2);
  expect(notifications).toEqual(["true", "false", "writable"]);
});

test("a paused request stops and resumes without losing data", async () => {
  const taken: Buffer[] = [];
  let paused: ServerStream | undefined;
  client = await rawClient(
    (stream) => {
      paused = stream;
      stream.pause();
      stream.receive({
        data: (piece) => taken.push(piece),
        end: () => {
          stream.respond(OK);
          stream.end(Buffer.from(String(Buffer.concat(taken).length)));
        },
      });
    },
    { streamWindowBytes: 40_000 },
  );
  const piece = frame(Type.data, 0, 1, Buffer.alloc(10_000));
  client.send(PREFACE, SETTINGS, post(1), piece, piece, piece, frame(Type.ping, 0, 0, Buffer.alloc(8)));
  await client.next(Type.ping);
  expect(taken).toEqual([]);
  paused?.resume();
  // The window reopens only now.
  expect((await client.next(Type.windowUpdate))?.streamId).toBe(1);
  client.send(piece, frame(Type.data, END_STREAM, 1, Buffer.alloc(5)));
  expect((await client.next(Type.data))?.payload.toString()).toBe("40005");
});

test("a request may fill its window, which is replenished when half is consumed", async () => {
  const { receive, stream } = await readyConnection({ streamWindowBytes: 1_000 });
  await receive(post(1));
  expect(await receive(body(1, 499))).toEqual([]);
  expect(await receive(body(1, 1))).toEqual(["WINDOW_UPDATE 1: 500"]);
  stream(1).pause();
  expect(await receive(body(1, 1_000))).toEqual([]);
  expect(await receive(body(1, 1))).toEqual(["RST_STREAM 1: FLOW_CONTROL_ERROR"]);
});

test.each([
  ["is complete", () => [frame(Type.data, END_STREAM, 1)]],
  ["was cancelled", () => [frame(Type.rstStream, 0, 1, uint32(8))]],
])("a request that %s gets no more window updates", async (_, ending) => {
  const { receive, stream } = await readyConnection({ streamWindowBytes: 1_000 });
  await receive(post(1));
  stream(1).pause();
  expect(await receive(body(1, 1_000), ...ending())).toEqual([]);
  stream(1).resume();
  expect(await receive()).toEqual([]);
});

test.each([
  [70_000, 35_000],
  // No setting can shrink the connection window below its initial size.
  [1_000, 32_768],
])(
  "a session window of %i bytes reopens after %i, even if its streams are paused",
  async (sessionWindowBytes, half) => {
    const { receive, stream } = await readyConnection({ sessionWindowBytes });
    await receive(post(1));
    stream(1).pause();
    expect(await receive(body(1, 16_000), body(1, 16_000), body(1, half - 32_001))).toEqual([]);
    expect(await receive(body(1, 1))).toEqual([`WINDOW_UPDATE 0: ${half}`]);
  },
);

/** Its stream windows shrink above 600,000 unread bytes, and return at 400,000. Streams 1 to 7 are paused, and stream 9 is not. */
async function connectionWithPausedStreams() {
  const { receive, stream } = await readyConnection({
    streamWindowBytes: 200_000,
    sessionWindowBytes: 800_000,
  });
  await receive(...[1, 3, 5, 7, 9].map(post));
  for (const id of [1, 3, 5, 7]) stream(id).pause();
  /** Resolves with the replies, without those for the connection's window. */
  const upload = async (id: number, bytes: number) => {
    const frames = Array.from({ length: bytes / 10_000 }, () => body(id, 10_000));
    return (await receive(...frames)).filter((each) => !each.startsWith("WINDOW_UPDATE 0"));
  };
  for (const id of [1, 3, 5]) expect(await upload(id, 200_000)).toEqual([]);
  return { receive, stream, upload };
}

test("stream windows shrink while paused streams hold most of the session window", async () => {
  const { receive, stream, upload } = await connectionWithPausedStreams();
  expect(await upload(9, 90_000)).toEqual([]);
  stream(9).pause();
  // Without that update, the window of stream 9 would stay negative.
  expect(await upload(7, 10_000)).toEqual([`SETTINGS 4=${WINDOW}`, "WINDOW_UPDATE 9: 90000"]);
  // The client may have sent this before it saw the setting.
  expect(await upload(7, 190_000)).toEqual([]);
  expect(await receive(frame(Type.rstStream, 0, 1, uint32(8)))).toEqual([]);
  expect(await receive(frame(Type.rstStream, 0, 3, uint32(8)))).toEqual(["SETTINGS 4=200000"]);
});

test("a stream that is read without a pause regains its window beside paused ones, until it pauses", async () => {
  const { stream, upload } = await connectionWithPausedStreams();
  await upload(7, 10_000);
  let window = WINDOW;
  /** Sends as much as the window allows, and returns how much that was. */
  const roundTrip = async (): Promise<number> => {
    const bytes = window - (window % 10_000);
    window -= bytes;
    for (const update of await upload(9, bytes)) window += Number(update.split(": ")[1]);
    return bytes;
  };
  for (const _ of [1, 2, 3]) await roundTrip();
  const regained = await roundTrip();
  expect(regained).toBeGreaterThan(200_000 - WINDOW);
  expect(regained).toBeLessThanOrEqual(200_000);

  stream(9).receive({
    data: () => {
      stream(9).pause();
      stream(9).resume();
    },
    end: () => {},
  });
  for (const _ of [1, 2]) await roundTrip();
  expect(window).toBeGreaterThan(WINDOW / 2);
  expect(window).toBeLessThanOrEqual(WINDOW);
});

test("the latest INITIAL_WINDOW_SIZE applies and survives other settings", async () => {
  const { receive, stream } = await readyConnection();
  await receive(settings([4, 5], [4, 10], [3, 20]), get(1), settings([3, 30]), settings(), get(3));
  for (const id of [1, 3]) stream(id).write(Buffer.alloc(100));
  expect(await receive()).toEqual(["DATA 1: 10 bytes", "DATA 3: 10 bytes"]);
  expect(await receive(settings([4, 25]))).toEqual(["SETTINGS, ACK", "DATA 1: 15 bytes", "DATA 3: 15 bytes"]);
  // The window is now -20 bytes.
  expect(await receive(settings([4, 5]), windowUpdate(1, 20))).toEqual(["SETTINGS, ACK"]);
  expect(await receive(windowUpdate(1, 1))).toEqual(["DATA 1: 1 bytes"]);
});

test("responses that wait for the connection window take turns frame by frame", async () => {
  const { receive, stream } = await readyConnection();
  await receive(get(1), get(3), get(5));
  stream(1).write(Buffer.alloc(WINDOW));
  for (const id of [3, 5]) stream(id).end(Buffer.alloc(20_000));
  await receive();
  expect(await receive(windowUpdate(0, 40_000))).toEqual([
    "DATA 3: 16384 bytes",
    "DATA 5: 16384 bytes",
    "DATA 3: 3616 bytes, END_STREAM",
    "DATA 5: 3616 bytes, END_STREAM",
  ]);
});

test("an unread response stays charged to its stream despite an open window", async () => {
  const { receive, socket, stream } = await readyConnection();
  await receive(get(1), windowUpdate(0, 1_000_000), windowUpdate(1, 1_000_000));
  socket.isRead = false;
  stream(1).end(Buffer.alloc(1_000_000));
  await receive();
  expect(stream(1).memory.bytes).toBeGreaterThan(800_000);
  socket.isRead = true;
  await expect.poll(() => stream(1).hasEnded, { interval: 1 }).toBe(true);
});

test("padding counts against the windows and is released even while paused", async () => {
  const { receive, stream } = await readyConnection({ streamWindowBytes: 400 });
  await receive(post(1));
  stream(1).pause();
  const padding = frame(Type.data, PADDED, 1, Buffer.alloc(200, 199));
  expect(await receive(padding)).toEqual(["WINDOW_UPDATE 1: 200"]);
  expect(await receive(body(1, 201), padding)).toEqual(["RST_STREAM 1: FLOW_CONTROL_ERROR"]);
});

test("a response with no more data ends while others wait for the connection window", async () => {
  const { receive, stream } = await readyConnection();
  await receive(get(1), get(3), windowUpdate(1, 1));
  stream(1).write(Buffer.alloc(WINDOW + 1));
  await receive();
  stream(3).end(undefined, OK);
  expect(await receive()).toEqual(["HEADERS 3: 2 bytes, END_STREAM, END_HEADERS"]);
});

test("a write from the drain callback does not overtake other streams", async () => {
  const { receive, stream } = await readyConnection();
  await receive(settings([4, 0]), get(1), get(3));
  stream(1).receive({
    data: () => undefined,
    end: () => undefined,
    drain: () => stream(1).end(Buffer.alloc(3)),
  });
  stream(1).write(Buffer.alloc(1));
  stream(3).write(Buffer.alloc(2));
  expect(await receive(settings([4, 100]))).toEqual([
    "SETTINGS, ACK",
    "DATA 1: 1 bytes",
    "DATA 3: 2 bytes",
    "DATA 1: 3 bytes, END_STREAM",
  ]);
});

test("responses that wait for the connection window are not rescanned on each update", async () => {
  const STREAMS = 500;
  const { receive, served } = await readyConnection({ maxConcurrentStreams: STREAMS });
  await receive(...Array.from({ length: STREAMS }, (_, nth) => get(2 * nth + 1)));
  const attempts = vi.spyOn(ServerStream.prototype, "sendFrame");
  onTestFinished(() => attempts.mockRestore());
  for (const stream of served.values()) stream.end(Buffer.alloc(1_000));
  await receive(...Array.from({ length: STREAMS }, () => windowUpdate(0, 1_000)));
  expect([...served.values()].filter(({ hasEnded }) => !hasEnded)).toEqual([]);
  expect(attempts.mock.calls.length).toBeLessThan(3 * STREAMS);
});
