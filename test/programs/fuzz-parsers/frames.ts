// The chunks are what a client and the handlers do on one connection. Only a protocol violation may fail it, its output is well
// formed, its memory stays within the budget, and nothing is left once it has closed.

import assert from "node:assert/strict";
import { once } from "node:events";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { ConnectionError } from "../../../src/rpc/http2/protocol.js";
import { ServerConnection } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { MemoryBudget } from "../../../src/rpc/memory/memory-budget.js";
import { InMemorySocket } from "../../rpc/http2/counting-client.js";
import {
  END_HEADERS,
  END_STREAM,
  FrameSplitter,
  frame,
  literal,
  PREFACE,
  REQUEST,
  SETTINGS,
  Type,
  uint32,
} from "../../rpc/http2/raw-client.js";
import type { Target } from "./target.js";

/**
 * The first byte of a chunk says what it does. A frame continues with its type, flags, stream and payload. A handler's step continues
 * with its action, stream and size.
 */
const Step = { frame: 0, cutFrame: 1, fullFrames: 2, flood: 3, bytes: 4, handler: 5, socket: 6 } as const;
const STEPS = Object.keys(Step).length;
const FULL_FRAME_BYTES = 16_384;
const FLOOD_FRAMES = 600;
const BUDGET_BYTES = 300_000;
const LIMITS = {
  maxConcurrentStreams: 4,
  streamWindowBytes: 100_000,
  sessionWindowBytes: 200_000,
  streamResetBurst: 1_100,
  streamResetsPerSecond: 0,
};
const OK = Buffer.of(0x88);
const ZEROS = Buffer.alloc(255 * 255 * 4);

const withHeaders = new WeakSet<ServerStream>();

/** A handler sends its headers once, and before its data. */
function responding(stream: ServerStream, headers: Buffer = OK, isAll = false): ServerStream {
  if (!withHeaders.has(stream)) stream.respond(headers, isAll);
  withHeaders.add(stream);
  return stream;
}

const HANDLER_ACTIONS: readonly ((stream: ServerStream, bytes: Buffer) => unknown)[] = [
  (stream, bytes) => responding(stream).write(bytes),
  (stream, bytes) => responding(stream).end(bytes),
  (stream, bytes) => responding(stream).end(bytes, OK),
  (stream, bytes) => responding(stream, bytes, true),
  (stream) => responding(stream),
  (stream) => stream.pause(),
  (stream) => stream.resume(),
  (stream) => stream.reset(2),
  (stream) => stream.memory.evict(),
  (stream) => stream.memory.connection.own.evict(),
  (stream) => withHeaders.has(stream) || Object.assign(stream, { evictionResponse: OK }),
];

class Conversation {
  readonly #output = new FrameSplitter();
  readonly #socket = new InMemorySocket((bytes) => this.#output.push(bytes));
  readonly #closed = once(this.#socket, "close");
  readonly #budget = new MemoryBudget({ maxBytes: 0, minShareBytes: BUDGET_BYTES, logger: SILENT });
  readonly #open = new Map<number, ServerStream>();
  /** The streams whose response has ended, or was reset. */
  readonly #answered = new Set<number>();
  /** Broken rules are collected, because the connection would take an exception for its own failure. */
  readonly #broken: unknown[] = [];
  readonly #connection: ServerConnection;
  #lastId = 0;
  #hasFailed = false;

  constructor() {
    this.#connection = new ServerConnection({
      socket: this.#socket,
      budget: this.#budget,
      limits: LIMITS,
      ready: () => undefined,
      serve: (stream) => this.#serve(stream),
      failed: (error) => {
        this.#hasFailed = true;
        if (!(error instanceof ConnectionError)) this.#broken.push(error);
      },
    });
  }

  receive(...reads: readonly Buffer[]): void {
    for (const bytes of reads) if (!this.#socket.closed) this.#socket.emit("data", bytes);
    assert(this.#budget.usedBytes <= BUDGET_BYTES, "the memory stays within the budget");
  }

  take(chunk: Buffer): void {
    const [first = 0, type = 0, flags = 0, id = 0] = chunk;
    const payload = chunk.subarray(4);
    const [step, size] = [first % STEPS, Math.floor(first / STEPS)];
    if (step === Step.frame) this.receive(frame(type, flags, id, payload));
    else if (step === Step.cutFrame) {
      const withNext = Buffer.concat([frame(type, flags, id, payload), frame(0xee, 0, 0)]);
      this.receive(withNext.subarray(0, size), withNext.subarray(size));
    } else if (step === Step.fullFrames) {
      const full = frame(type, flags, id, Buffer.concat([payload], FULL_FRAME_BYTES));
      this.receive(...Array<Buffer>(1 + (size % 8)).fill(full));
    } else if (step === Step.flood) this.receive(this.#flood(type, flags, id, payload.subarray(0, 12)));
    else if (step === Step.bytes) this.receive(chunk.subarray(1));
    else if (step === Step.handler) this.#act(type, flags, ZEROS.subarray(0, 4 * id * id));
    else this.#useSocket(type);
  }

  checkOutput(): void {
    if (this.#broken.length > 0) throw this.#broken[0];
    for (let next = this.#output.take(); next !== undefined; next = this.#output.take()) {
      const { type, flags, streamId, payload } = next;
      assert(
        type <= Type.continuation && payload.length <= FULL_FRAME_BYTES,
        "the output consists of frames",
      );
      if (type === Type.windowUpdate) assert(payload.readUInt32BE() > 0, "no increment is 0");
      const isResponse = type === Type.data || type === Type.headers;
      if (isResponse) assert(!this.#answered.has(streamId), "nothing follows the end of a response");
      if (type === Type.rstStream || (isResponse && (flags & END_STREAM) !== 0)) this.#answered.add(streamId);
    }
  }

  async close(): Promise<void> {
    this.#socket.destroy();
    await this.#closed;
    this.checkOutput();
    assert.equal(this.#open.size, 0, "every stream is closed");
    assert.equal(this.#budget.usedBytes, 0, "no memory stays charged");
  }

  /** A flood of requests opens new streams. */
  #flood(type: number, flags: number, id: number, payload: Buffer): Buffer {
    const one = frame(type, flags, id, payload);
    const all = Buffer.alloc(FLOOD_FRAMES * one.length, one);
    for (let at = 0; type === Type.headers && at < all.length; at += one.length) {
      this.#lastId += 2;
      all.writeUInt32BE(this.#lastId + 255, at + 5);
    }
    return all;
  }

  #act(action: number, id: number, bytes: Buffer): void {
    const stream = this.#open.get(id) ?? [...this.#open.values()].at(-1);
    if (stream !== undefined) HANDLER_ACTIONS[action % HANDLER_ACTIONS.length]?.(stream, bytes);
  }

  #useSocket(action: number): void {
    if (action % 5 === 0) this.#connection.close();
    else if (action % 5 === 1) this.#connection.closeIfIdle();
    else if (action % 5 === 2) this.#socket.emit("timeout");
    else this.#socket.isRead = action % 5 === 3;
  }

  #serve(stream: ServerStream): void {
    const require = (holds: boolean, rule: string): void => {
      if (!holds) this.#broken.push(new Error(rule));
    };
    require(!this.#hasFailed, "no request is served after a failure");
    require(this.#open.size < LIMITS.maxConcurrentStreams, "the limit of streams holds");
    this.#open.set(stream.id, stream);
    let [bytes, hasEnded] = [0, false];
    stream.receive({
      data: ({ length }) => {
        require(!hasEnded && this.#open.has(stream.id), "no data follows the end of a request");
        bytes += length;
      },
      end: () => {
        require(!hasEnded, "a request ends once");
        require(Number(stream.headers["content-length"] ?? bytes) ===
          bytes, "a body has its announced length");
        hasEnded = true;
      },
    });
    stream.onEnd(() => require(this.#open.delete(stream.id), "a stream closes once"));
  }
}

const sent = (type: number, flags: number, id: number, payload: Iterable<number> = []): Buffer =>
  Buffer.of(Step.frame, type, flags, id, ...payload);
const acted = (action: number, id: number, size = 0): Buffer => Buffer.of(Step.handler, action, id, size);
const filled = (id: number): Buffer => Buffer.of(Step.fullFrames + 4 * STEPS, Type.data, 0, id);
const OPEN = sent(Type.headers, END_HEADERS, 1, REQUEST);

export const target: Target = {
  seeds: [
    [
      OPEN,
      sent(Type.data, END_STREAM, 1, [1, 2]),
      acted(4, 1),
      acted(2, 1, 200),
      sent(Type.windowUpdate, 0, 0, uint32(9)),
    ],
    [
      sent(Type.headers, 0, 3, REQUEST),
      sent(Type.continuation, END_HEADERS, 3, literal("content-length", "2")),
    ],
    [OPEN, acted(5, 1), filled(1), acted(6, 1)],
    [OPEN, sent(Type.settings, 0, 0, [0, 4, ...uint32(10)]), sent(Type.rstStream, 0, 1, uint32(8))],
    [
      sent(Type.ping, 0, 0, Buffer.alloc(8)),
      sent(Type.priority, 0, 1, [...uint32(3), 0]),
      Buffer.of(Step.socket, 4),
    ],
    [
      OPEN,
      sent(Type.headers, END_HEADERS, 3, REQUEST),
      acted(5, 1),
      acted(5, 3),
      filled(1),
      filled(3),
      acted(6, 1),
      acted(6, 3),
    ],
    [
      OPEN,
      acted(0, 1, 200),
      sent(Type.windowUpdate, 0, 0, uint32(1e6)),
      sent(Type.windowUpdate, 0, 1, uint32(1e6)),
    ],
    [Buffer.of(Step.bytes, ...PREFACE, ...SETTINGS), OPEN],
  ],

  async run(input) {
    const conversation = new Conversation();
    // An input that begins with raw bytes brings its own preface.
    if (input[0]?.[0] !== Step.bytes) conversation.receive(PREFACE, SETTINGS);
    for (const chunk of input) {
      conversation.take(chunk);
      await new Promise((resolve) => process.nextTick(resolve));
      conversation.checkOutput();
    }
    await conversation.close();
  },
};
