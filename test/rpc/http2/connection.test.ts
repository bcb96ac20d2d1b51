// A model-based test of one connection. Under any sequence of client and server actions, requests and responses arrive intact,
// and finished streams leak no window, stream slot or header table space.

import { constants } from "node:http2";
import * as fc from "fast-check";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { encodeHeaders, encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import { ServerConnection } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { propertyRuns } from "../../support/property.js";
import { budgetOf } from "../support/memory.js";
import { bytesAt, type ClientStream, CountingClient, must } from "./counting-client.js";
import { frame, Type } from "./raw-client.js";

const { NGHTTP2_REFUSED_STREAM: REFUSED, NGHTTP2_INTERNAL_ERROR: CANCELLED } = constants;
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
  waitsForCapacity: boolean;
  hasHeaders: boolean;
  hasResponded: boolean;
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
    if (request === undefined) throw new Error("the client did not send this request");
    for (const [name, value] of request.fields)
      must(stream.headers[name] === value, `the header ${name} arrives unchanged`);
    must(Object.keys(stream.headers).length === 3 + request.fields.length, "no other headers arrive");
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
      waitsForCapacity: false,
      hasHeaders: false,
      hasResponded: false,
      hasTrailers: false,
    };
    this.served.set(stream.id, served);
    stream.receive({
      data: (piece) => {
        must(piece.equals(bytesAt(served.taken, piece.length)), "the request body arrives unchanged");
        must(!served.isPaused, "a paused stream receives no data");
        served.taken += piece.length;
        if (!served.pausesItself) return;
        served.isPaused = true;
        stream.pause();
      },
      end: () => {
        must(
          !served.isPaused && request.hasSentAll && served.taken === request.sentBytes,
          "the end follows all data",
        );
        served.ends += 1;
      },
      drain: () => {
        must(served.waitsForCapacity, "only a blocked writer is notified of capacity");
        served.waitsForCapacity = false;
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
    if (served === undefined || isOver(request) || served.hasResponded) return;
    served.arrived += bytes;
  }

  resume(served: Served): void {
    served.isPaused = false;
    served.stream.resume();
    if (served.hasResponded) served.arrived = served.taken;
  }

  write(served: Served, { size, flag }: Step, isLast: boolean): void {
    const { stream, request } = served;
    if (served.hasResponded) return;
    if (!served.hasHeaders) stream.respond(encodeHeaders(200, request.fields));
    served.hasHeaders = true;
    const data = bytesAt(served.written, 3 * size);
    served.written += data.length;
    if (isLast) {
      served.hasResponded = true;
      served.hasTrailers = flag;
      // As with the streams of Node.js, no `drain` follows the end.
      served.waitsForCapacity = false;
      stream.end(data, flag ? encodeTrailers(request.fields) : undefined);
    } else served.waitsForCapacity = !stream.write(data);
  }

  /** Waits until all that can be sent has been sent, then checks the invariants. */
  async settle(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve));
    must(this.failures === 0, "the connection stays open");
    if (!this.isRead) return;
    const { client, open } = this;
    const ids = [...this.served.values()]
      .filter(({ stream }) => !stream.hasEnded)
      .map(({ stream }) => stream.id);
    must(
      ids.join() === open.map(({ stream }) => stream.id).join(),
      "exactly the unfinished streams are open",
    );
    for (const { resetCode, hasResponse } of client.streams.values())
      must(resetCode !== 0 || hasResponse, "NO_ERROR resets only a stream that has a response");
    for (const served of this.served.values()) {
      const { taken, arrived, isPaused, hasResponded, request } = served;
      must(taken === arrived || isPaused || hasResponded || isOver(request), "received data is delivered");
      must(served.closes === (isOver(request) ? 1 : 0), "the close of a stream is reported once");
    }
    for (const { request, stream, ...served } of open) {
      const unsent = served.written - request.respondedBytes;
      const window = Math.min(client.responseWindow, request.responseWindow);
      must(unsent === 0 || window <= 0, "a response waits only for flow control");
      must(stream.memory.bytes > unsent, "buffered bytes are counted");
      must(unsent > 0 || !served.waitsForCapacity, "a blocked writer is notified of capacity");
      must(unsent > 0 || !served.hasResponded || request.hasResponse, "a finished response ends its stream");
      const isNotified = request.hasSentAll && !served.isPaused;
      must(served.ends === 1 || !isNotified || served.hasResponded, "the end of a request is reported");
      if (!request.hasSentAll)
        mustBeRestored(STREAM_WINDOW, request.window + served.arrived - served.taken, "a stream's window");
    }
    mustBeRestored(WINDOW, client.window, "the connection's window");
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
    must(this.open.length === 0, "no finished stream stays open");
    for (const { request, written, hasTrailers } of this.served.values()) {
      if (request.isCancelled || request.resetCode !== undefined) continue;
      const [headers = [], trailers = []] = request.responseFields;
      must(request.respondedBytes === written, "the response is complete");
      const isLong = headers.at(-1)?.[0] === "x-long";
      const expected = [[":status", "200"], ...request.fields, ...(isLong ? LONG : [])];
      must(String(headers) === String(expected), "the response has its headers");
      must(String(trailers) === String(hasTrailers ? request.fields : []), "the response has its trailers");
    }
  }
}

function isOver({ isCancelled, resetCode, hasSentAll, hasResponse }: ClientStream): boolean {
  return isCancelled || resetCode !== undefined || (hasSentAll && hasResponse);
}

/** The window is replenished at the latest when half of it has been used. */
function mustBeRestored(bytes: number, counted: number, label: string): void {
  must(
    counted <= bytes && (bytes - counted) * 2 < bytes,
    `${label} is fully restored: ${counted} of ${bytes}`,
  );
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
    must(conversation.served.has(id) !== isRefused, "a request is served unless it is refused");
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
    const isHeld = served.isPaused && !served.hasResponded && !request.hasSentAll;
    while (isHeld && Math.min(request.window, client.window) > 0) conversation.data(request, fill);
    const bytes = Math.min(16_384, request.window + 1);
    if (!isRead || client.window < bytes || (!request.hasSentAll && request.window >= bytes)) return;
    client.window -= bytes;
    client.send(frame(Type.data, 0, request.id, Buffer.alloc(bytes)));
    must(served.closes === 1, "the stream is cancelled");
    served.hasResponded = true;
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
    served.hasResponded = true;
    served.stream.respond(encodeHeaders(200, [...served.request.fields, ...(flag ? LONG : [])]), true);
  }),
  abort: ofServer((_, served) => {
    served.hasResponded = true;
    served.stream.reset(CANCELLED);
  }),
  wait: ({ open }) => {
    const responded = open.filter(({ request }) => request.hasResponse);
    vi.advanceTimersByTime(DISCARD_MS);
    must(
      responded.every(({ closes }) => closes === 1),
      "a client with a complete response is asked to stop sending",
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
    const size = Math.ceil(WINDOW / 2) - (WINDOW - client.window);
    const request = client.open([["x-a", "last"]], false);
    while (request.sentBytes < size)
      conversation.data(request, { which: 0, size: size - request.sentBytes, flag: false });
    await conversation.settle();
    must(client.window === WINDOW, `the connection's window is fully restored: ${client.window}`);
    await conversation.finish();
  },
  "a graceful shutdown": async (conversation) => {
    const { client, connection } = conversation;
    const isIdle = conversation.open.length === 0;
    connection.close();
    // The client has not seen the GOAWAY yet.
    const late = client.open([], true);
    await conversation.finish();
    must(client.goaway?.lastId === Math.max(0, late.id - 2), "GOAWAY names the last served request");
    must(isIdle || late.resetCode === REFUSED, "no more requests are served");
    must(
      client.goaway?.code === 0 && client.socket.writableEnded,
      "the connection ends with its last stream",
    );
  },
  "a lost connection": async ({ client }) => {
    client.socket.destroy();
  },
  "a protocol violation": async (conversation) => {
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
      fc.property(fc.array(step, { maxLength: 60, size: "max" }), async (steps) => {
        vi.clearAllTimers();
        const conversation = new Conversation();
        const { client, connection, served } = conversation;
        await conversation.settle();
        client.begin();
        expect([client.maxStreams, client.streamWindow, client.window]).toEqual([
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
          "every stream was notified of its close",
        );
        must(vi.getTimerCount() === 0, "no timer is left");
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
