// A model-based test of one connection. Under any sequence of client and server actions, requests and responses arrive intact,
// and finished streams leak no window, stream slot or header table space.

import { constants } from "node:http2";
import fc from "fast-check";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { encodeHeaders, encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import { ServerConnection } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { propertyRuns } from "../../support/property.js";
import { budgetOf } from "../support/memory.js";
import { bytesAt, type ClientStream, CountingClient, must } from "./counting-client.js";
import { frame, Type } from "./raw-client.js";

const { NGHTTP2_REFUSED_STREAM: REFUSED, NGHTTP2_INTERNAL_ERROR: GIVEN_UP } = constants;
const MAX_STREAMS = 3;
const STREAM_WINDOW = 50_000;
const WINDOW = 70_000;
/** How long a client may keep sending after its response is complete. */
const DISCARD_MS = 2_000;
/** Larger than one frame. */
const LONG = [["x-long", "l".repeat(40_000)]] as const;
const LARGE = "v".repeat(1_500);

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }));
afterEach(() => void vi.useRealTimers());

/** The server's view of a request. */
interface Served {
  readonly stream: ServerStream;
  readonly request: ClientStream;
  /** The bytes that arrived while the handler wanted them. `taken` counts those delivered. */
  arrived: number;
  taken: number;
  isPaused: boolean;
  /** Whether the handler pauses after each chunk. */
  pausesItself: boolean;
  ends: number;
  closes: number;
  ended: number;
  written: number;
  waitsForRoom: boolean;
  hasHeaders: boolean;
  hasAnswered: boolean;
  hasTrailers: boolean;
}

interface Step {
  readonly which: number;
  readonly size: number;
  readonly flag: boolean;
}

class Conversation {
  readonly client = new CountingClient();
  readonly served = new Map<number, Served>();
  readonly connection: ServerConnection;
  failures = 0;
  isRead = true;

  constructor() {
    this.connection = new ServerConnection({
      budget: budgetOf(),
      socket: this.client.socket,
      limits: {
        maxConcurrentStreams: MAX_STREAMS,
        streamWindowBytes: STREAM_WINDOW,
        sessionWindowBytes: WINDOW,
        streamResetBurst: 1_000_000,
        streamResetsPerSecond: 1,
      },
      ready: () => undefined,
      serve: (stream) => this.#serve(stream),
      failed: () => {
        this.failures += 1;
      },
    });
  }

  get open(): Served[] {
    return [...this.served.values()].filter(({ request }) => !isOver(request));
  }

  #serve(stream: ServerStream): void {
    const request = this.client.streams.get(stream.id);
    if (request === undefined) throw new Error("nobody has sent this request");
    for (const [name, value] of request.fields)
      must(stream.headers[name] === value, `the header ${name} is what was sent`);
    must(Object.keys(stream.headers).length === 3 + request.fields.length, "no other headers come");
    const served: Served = {
      stream,
      request,
      arrived: 0,
      taken: 0,
      isPaused: false,
      pausesItself: false,
      ends: 0,
      closes: 0,
      ended: 0,
      written: 0,
      waitsForRoom: false,
      hasHeaders: false,
      hasAnswered: false,
      hasTrailers: false,
    };
    this.served.set(stream.id, served);
    stream.receive({
      data: (piece) => {
        must(piece.equals(bytesAt(served.taken, piece.length)), "the request is what was sent");
        must(!served.isPaused, "nothing comes to who has paused");
        served.taken += piece.length;
        if (!served.pausesItself) return;
        served.isPaused = true;
        stream.pause();
      },
      end: () => {
        must(
          !served.isPaused && request.hasSentAll && served.taken === request.sentBytes,
          "the end comes after all data",
        );
        served.ends += 1;
      },
      drain: () => {
        must(served.waitsForRoom, "only who waits is told of room");
        served.waitsForRoom = false;
      },
      close: () => {
        served.closes += 1;
      },
    });
    stream.onEnd(() => {
      served.ended += 1;
    });
    const cancel = stream.onEnd(() => {
      served.ended += 1;
    });
    cancel();
  }

  data(request: ClientStream, { size, flag }: Step): void {
    const bytes = this.client.data(request, size, flag, size);
    const served = this.served.get(request.id);
    if (served === undefined || isOver(request) || served.hasAnswered) return;
    served.arrived += bytes;
  }

  resume(served: Served): void {
    served.isPaused = false;
    served.stream.resume();
    if (served.hasAnswered) served.arrived = served.taken;
  }

  write(served: Served, { size, flag }: Step, isLast: boolean): void {
    const { stream, request } = served;
    if (served.hasAnswered) return;
    if (!served.hasHeaders) stream.respond(encodeHeaders(200, request.fields));
    served.hasHeaders = true;
    const data = bytesAt(served.written, 3 * size);
    served.written += data.length;
    if (isLast) {
      served.hasAnswered = true;
      served.hasTrailers = flag;
      stream.end(data, flag ? encodeTrailers(request.fields) : undefined);
    } else served.waitsForRoom = !stream.write(data);
  }

  /** Waits until all that can be sent has been sent, then checks the invariants. */
  async settle(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve));
    must(this.failures === 0, "the connection goes on");
    if (!this.isRead) return;
    const { client, open } = this;
    const ids = [...this.served.values()]
      .filter(({ stream }) => !stream.hasEnded)
      .map(({ stream }) => stream.id);
    must(ids.join() === open.map(({ stream }) => stream.id).join(), "what is not over is open");
    for (const { resetCode, hasAnswer } of client.streams.values())
      must(resetCode !== 0 || hasAnswer, "only who has an answer is told to stop");
    for (const served of this.served.values()) {
      const { taken, arrived, isPaused, hasAnswered, request } = served;
      must(taken === arrived || isPaused || hasAnswered || isOver(request), "what came is handed out");
      must(served.closes === (isOver(request) ? 1 : 0), "the end of a stream is told once");
    }
    for (const { request, stream, ...served } of open) {
      const unsent = served.written - request.answeredBytes;
      const room = Math.min(client.answerRoom, request.answerRoom);
      must(unsent === 0 || room <= 0, "an answer waits only for room");
      must(stream.memory.bytes > unsent, "what waits is counted");
      must(unsent > 0 || !served.waitsForRoom, "who waits for room is told of it");
      must(unsent > 0 || !served.hasAnswered || request.hasAnswer, "an answer has an end");
      const isTold = request.hasSentAll && !served.isPaused;
      must(served.ends === 1 || !isTold || served.hasAnswered, "the end of a request is told");
      if (!request.hasSentAll)
        mustBeWhole(STREAM_WINDOW, request.room + served.arrived - served.taken, "a stream's window");
    }
    const held = open.reduce((bytes, { arrived, taken }) => bytes + arrived - taken, 0);
    mustBeWhole(WINDOW, client.room + held, "the connection's window");
  }

  /** Completes all open requests and responses. */
  async finish(): Promise<void> {
    const { client } = this;
    client.widen(undefined, 10_000_000);
    for (const served of this.open) {
      const { request } = served;
      client.widen(request, 10_000_000);
      if (!request.hasSentAll) client.finish(request);
      do this.resume(served);
      while (served.isPaused);
      this.write(served, { which: 0, size: 10, flag: true }, true);
    }
    await this.settle();
    must(this.open.length === 0, "what is done is over");
    for (const { request, written, hasTrailers } of this.served.values()) {
      if (request.isCancelled || request.resetCode !== undefined) continue;
      const [headers = [], trailers = []] = request.answeredFields;
      must(request.answeredBytes === written, "the answer is whole");
      const isLong = headers.at(-1)?.[0] === "x-long";
      const expected = [[":status", "200"], ...request.fields, ...(isLong ? LONG : [])];
      must(String(headers) === String(expected), "it has its headers");
      must(String(trailers) === String(hasTrailers ? request.fields : []), "and its trailers");
    }
  }
}

function isOver({ isCancelled, resetCode, hasSentAll, hasAnswer }: ClientStream): boolean {
  return isCancelled || resetCode !== undefined || (hasSentAll && hasAnswer);
}

/** The window is replenished at the latest when half of it has been used. */
function mustBeWhole(bytes: number, counted: number, what: string): void {
  must(counted <= bytes && (bytes - counted) * 2 < bytes, `${what} is whole: ${counted} of ${bytes}`);
}

const fieldsOf = ({ which, size }: Step): [string, string][] =>
  ["x-a", "x-b", "x-c"]
    .slice(0, which % 4)
    .map((name, at) => [name, (size + at) % 11 === 0 ? LARGE + (size % 3) : String((size + at) % 3)]);

/** Returns oversized or invalid fields, which get the request rejected. The client still adds the last field to its table. */
const badFieldsOf = ({ size, flag }: Step): [string, string][] => [
  ...Array.from({ length: flag ? 50 : 1 }, (): [string, string] => [flag ? "x-a" : "Upper", LARGE]),
  ["x-b", String(size % 3)],
];

function pick<T>(all: readonly T[], { which }: Step): T[] {
  return all.slice(which % Math.max(1, all.length)).slice(0, 1);
}

type Act = (conversation: Conversation, step: Step) => void;

/** Acts on a request that may send more, including one whose client has not yet learned that it was rejected. */
const ofSender =
  (act: (conversation: Conversation, request: ClientStream, step: Step) => void): Act =>
  (conversation, step) => {
    const senders = [...conversation.client.streams.values()].filter(
      ({ hasSentAll, isCancelled }) => !hasSentAll && !isCancelled,
    );
    for (const request of pick(senders, step)) act(conversation, request, step);
  };

const ofServer =
  (act: (conversation: Conversation, served: Served, step: Step) => void): Act =>
  (conversation, step) => {
    for (const served of pick(conversation.open, step)) act(conversation, served, step);
  };

const ACTS = {
  open: (conversation, step) => {
    if (!conversation.isRead) return;
    const isBad = step.which === 11;
    const isRefused = isBad || conversation.open.length >= MAX_STREAMS;
    const fields = isBad ? badFieldsOf(step) : fieldsOf(step);
    const { id } = conversation.client.open(fields, step.flag && step.size % 2 === 0, step.size);
    must(conversation.served.has(id) !== isRefused, "a request is served if it may be");
  },
  data: ofSender((conversation, request, step) => conversation.data(request, step)),
  finish: ofSender(({ client }, request, step) =>
    client.finish(request, step.flag ? fieldsOf({ ...step, which: 3 }) : undefined, step.size),
  ),
  /** Sends data beyond the window or after the end of the request. */
  sendTooMuch: ofServer((conversation, served, step) => {
    const { client, isRead } = conversation;
    const { request } = served;
    const fill = { ...step, size: 16_384, flag: false };
    const isHeld = served.isPaused && !served.hasAnswered && !request.hasSentAll;
    while (isHeld && Math.min(request.room, client.room) > 0) conversation.data(request, fill);
    const bytes = Math.min(16_384, request.room + 1);
    if (!isRead || client.room < bytes || (!request.hasSentAll && request.room >= bytes)) return;
    client.room -= bytes;
    client.send(frame(Type.data, 0, request.id, Buffer.alloc(bytes)));
    must(served.closes === 1, "the stream is given up");
    served.hasAnswered = true;
  }),
  cancel: ofServer(({ client }, { request }) => client.cancel(request)),
  widen: ofServer(({ client }, { request }, { size, flag }) =>
    client.widen(flag ? request : undefined, size + 1),
  ),
  resize: ({ client, isRead }, { size }) => {
    if (isRead) client.resize(size);
  },
  read: (conversation, { flag }) => {
    conversation.isRead = flag;
    conversation.client.socket.isRead = flag;
  },
  pause: ofServer((_, served, { flag }) => {
    served.pausesItself = flag;
    served.isPaused = true;
    served.stream.pause();
  }),
  resume: ofServer((conversation, served) => conversation.resume(served)),
  write: ofServer((conversation, served, step) => conversation.write(served, step, false)),
  end: ofServer((conversation, served, step) => conversation.write(served, step, true)),
  endWithoutBody: ofServer((_, served, { flag }) => {
    if (served.hasHeaders) return;
    served.hasHeaders = true;
    served.hasAnswered = true;
    served.stream.respond(encodeHeaders(200, [...served.request.fields, ...(flag ? LONG : [])]), true);
  }),
  giveUp: ofServer((_, served) => {
    served.hasAnswered = true;
    served.stream.reset(GIVEN_UP);
  }),
  wait: ({ open }) => {
    const answered = open.filter(({ request }) => request.hasAnswer);
    vi.advanceTimersByTime(DISCARD_MS);
    must(
      answered.every(({ closes }) => closes === 1),
      "who has an answer is told to stop sending",
    );
  },
} satisfies Record<string, Act>;

type Name = keyof typeof ACTS;
const OFTEN: readonly Name[] = ["open", "open", "data", "data", "data", "write", "pause", "sendTooMuch"];
const NAMES = Object.keys(ACTS).filter((name): name is Name => name in ACTS);

/** The ways in which a run ends. */
const ENDS: Record<string, (conversation: Conversation) => Promise<void>> = {
  "the next request": async (conversation) => {
    const { client } = conversation;
    await conversation.finish();
    // The bytes that remain until the next WINDOW_UPDATE.
    const size = Math.ceil(WINDOW / 2) - (WINDOW - client.room);
    const request = client.open([["x-a", "last"]], false);
    while (request.sentBytes < size)
      conversation.data(request, { which: 0, size: size - request.sentBytes, flag: false });
    await conversation.settle();
    must(client.room === WINDOW, `the connection's window is whole again: ${client.room}`);
    await conversation.finish();
  },
  "a node that closes": async (conversation) => {
    const { client, connection } = conversation;
    const isIdle = conversation.open.length === 0;
    connection.close();
    // The client has not seen the GOAWAY yet.
    const late = client.open([], true);
    await conversation.finish();
    must(client.goaway?.lastId === Math.max(0, late.id - 2), "the last request that was served is named");
    must(isIdle || late.resetCode === REFUSED, "no more requests are served");
    must(
      client.goaway?.code === 0 && client.socket.writableEnded,
      "the connection ends with its last stream",
    );
  },
  "a connection that is cut": async ({ client }) => {
    client.socket.destroy();
  },
  "a client that breaks a rule": async (conversation) => {
    conversation.client.send(frame(Type.data, 0, 0));
    must(conversation.failures === 1, "the connection fails");
  },
};

const step = fc.record({
  act: fc.constantFrom(...OFTEN, ...NAMES),
  which: fc.nat(11),
  size: fc.nat(20_000),
  flag: fc.boolean(),
});

test.each(Object.entries(ENDS))(
  "a random sequence of actions leaks nothing when followed by %s",
  async (_, end) => {
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 60, size: "max" }), async (steps) => {
        vi.clearAllTimers();
        const conversation = new Conversation();
        const { client, connection, served } = conversation;
        await conversation.settle();
        client.begin();
        expect([client.maxStreams, client.streamWindow, client.room]).toEqual([
          MAX_STREAMS,
          STREAM_WINDOW,
          WINDOW,
        ]);
        for (const { act, ...rest } of steps) {
          ACTS[act](conversation, rest);
          await conversation.settle();
        }
        ACTS.read(conversation, { which: 0, size: 0, flag: true });
        await conversation.settle();
        await end(conversation);
        await new Promise((resolve) => setImmediate(resolve));
        must(connection.memory.bytes < 16_384, "only the last read is still charged");
        must(
          [...served.values()].every(({ closes, ended }) => closes === 1 && ended === 1),
          "each has heard of its end",
        );
        must(vi.getTimerCount() === 0, "nothing waits for a time");
        client.socket.destroy();
      }),
      propertyRuns(40),
    );
  },
);

test("a client that reads slowly may send any number of PINGs", async () => {
  const conversation = new Conversation();
  const { client } = conversation;
  client.begin();
  client.widen(undefined, 10_000_000);
  const pings = Buffer.concat(Array.from({ length: 600 }, () => frame(Type.ping, 0, 0, Buffer.alloc(8))));
  for (let time = 0; time < 4; time += 1) {
    client.open([], true);
    ACTS.read(conversation, { which: 0, size: 0, flag: false });
    for (const served of conversation.open)
      conversation.write(served, { which: 0, size: 20_000, flag: false }, true);
    await conversation.settle();
    client.send(pings);
    ACTS.read(conversation, { which: 0, size: 0, flag: true });
    await conversation.settle();
  }
  client.socket.destroy();
});
