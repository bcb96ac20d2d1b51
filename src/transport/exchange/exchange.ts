// The calls that come on one stream of CallService.Exchange: done beside each other, each authorized as if it had come by
// itself, and answered together with whatever else is ready in the same turn. Knows nothing of the stream.

import { toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { CallErrorSchema } from "../../gen/service_pb.js";
import type { CallEnding, Cancel } from "../../node/ports.js";
import { RingMap } from "../../util/ring-map.js";
import { CallContext, type CallContextInit, webHeaders } from "../calls/call-context.js";
import type { Connection } from "../calls/connection.js";
import { RouteTable } from "../calls/route-table.js";
import type { Routing } from "../calls/routing.js";
import { describeError } from "../transport-errors.js";
import { callErrorOf } from "../wire/call-error.js";
import {
  type Answer,
  type Cancellation,
  encodeResponse,
  type IncomingCall,
  inMessages,
  readRequest,
} from "./exchange-codec.js";

/** Of one stream; those behind them wait, and so does their sender then. */
const MAX_CONCURRENT_CALLS = 1_024;
/**
 * When none has ended for so long they are stuck, as writes are while a disk hangs, and those behind them may need no disk: from then on
 * twice as many may be under way. While they do end, more of them at once would only take longer, or be refused.
 */
const STUCK_AFTER_MS = 100;
/** Twice as many writes as a node lets wait: it refuses the others, which makes room. */
const MAX_STUCK_CALLS = 32 * MAX_CONCURRENT_CALLS;
/**
 * The same in bytes. Other calls may be stuck as well, as writes are that wait for a leader, and these are not limited by their
 * size.
 */
const MAX_STUCK_BYTES = 128 * 1024 ** 2;
/** Fewer than that: there may be very many streams. */
const SLOTS = 256;
const MAX_STEPS_PER_TURN = 2 * MAX_CONCURRENT_CALLS;
/** How long an answer waits for others if its caller has time. */
const DEFERRAL_MS = 25;

export interface ExchangeOptions {
  readonly routing: Routing;
  readonly connection: Connection;
  /** Of the stream; they hold for each of its calls. */
  readonly headers: CallContextInit["headers"];
  /** Takes an encoded ExchangeResponse, prefix included. False: no more for now, until `resume` is called. */
  readonly send: (response: Uint8Array) => boolean;
  /** Everything received has begun: there is room for more. */
  readonly onRoom: () => void;
  /** Nothing is left to be done or sent. */
  readonly onIdle: () => void;
  /** What was received is no ExchangeRequest. Nothing is begun after that. */
  readonly onMalformed: (error: ConnectError) => void;
}

export class Exchange {
  readonly #options: ExchangeOptions;
  readonly #underWay = new RingMap<Caller>(SLOTS);
  /** What was received and has not begun, message by message. */
  #unread: Generator<IncomingCall | Cancellation>[] = [];
  #answers: Answer[] = [];
  #flushes = false;
  #flushesLater: NodeJS.Timeout | undefined;
  #requestHeader: Headers | undefined;
  /** What was begun or cancelled since the last flush. */
  #steps = 0;
  #congested = false;
  /** How many calls may be under way now. */
  #maxConcurrent = MAX_CONCURRENT_CALLS;
  /** Of the requests under way. */
  #bytes = 0;
  /** Calls that have ended since the last flush. */
  #ended = 0;
  #waitTimer: NodeJS.Timeout | undefined;

  constructor(options: ExchangeOptions) {
    this.#options = options;
  }

  get hasRoom(): boolean {
    return this.#unread.length === 0;
  }

  get isIdle(): boolean {
    const isDone = this.#unread.length === 0 && this.#underWay.size === 0;
    return isDone && !this.#flushes && this.#flushesLater === undefined;
  }

  /** Takes an encoded ExchangeRequest in, and begins what it holds as soon as there is room for that. */
  take(request: Uint8Array): void {
    this.#unread.push(readRequest(request));
    this.#begin();
  }

  /** The client has read some of its answers. */
  resume(): void {
    this.#congested = false;
    this.#goOn();
  }

  /** The client is gone: calls under way are told, others do not begin. */
  abandon(): void {
    this.#unread = [];
    clearTimeout(this.#flushesLater);
    clearTimeout(this.#waitTimer);
    for (const caller of this.#underWay.values()) caller.end();
  }

  get #mayBeginCall(): boolean {
    const { size } = this.#underWay;
    return size < MAX_CONCURRENT_CALLS || (size < this.#maxConcurrent && this.#bytes < MAX_STUCK_BYTES);
  }

  #begin(): void {
    try {
      while (!this.#congested && this.#mayBeginCall) {
        // Millions fit into one message, and cost nothing but time on the event loop.
        if (this.#steps === MAX_STEPS_PER_TURN) {
          this.#flushSoon();
          return;
        }
        const next = this.#unread[0]?.next();
        if (next === undefined) return;
        this.#steps += 1;
        if (next.done === true) this.#unread.shift();
        else if (next.value.kind === "cancelled") this.#underWay.get(next.value.id)?.end();
        else this.#perform(next.value);
      }
      this.#raiseLimitLater();
    } catch (error) {
      this.#unread = [];
      const problem = `this is no ExchangeRequest: ${describeError(error)}`;
      this.#options.onMalformed(new ConnectError(problem, Code.InvalidArgument));
    }
  }

  /** All places are taken, or the client does not read its answers. */
  #raiseLimitLater(): void {
    if (this.#congested || this.hasRoom) return;
    this.#waitTimer ??= setTimeout(() => {
      this.#waitTimer = undefined;
      if (!this.#congested) this.#maxConcurrent = Math.min(2 * this.#maxConcurrent, MAX_STUCK_CALLS);
      this.#flushSoon();
    }, STUCK_AFTER_MS);
  }

  /** Calls end again: while others wait, the raised limit falls with each call that ends. */
  #lowerLimit(): void {
    if (this.#ended === 0) return;
    clearTimeout(this.#waitTimer);
    this.#waitTimer = undefined;
    const isFew = this.#underWay.size < MAX_CONCURRENT_CALLS;
    if (isFew) this.#maxConcurrent = MAX_CONCURRENT_CALLS;
    else if (!this.hasRoom)
      this.#maxConcurrent = Math.max(MAX_CONCURRENT_CALLS, this.#maxConcurrent - this.#ended);
    this.#ended = 0;
  }

  #perform({ id, path, body, headers, timeoutMs, deferrable }: IncomingCall): void {
    if (this.#underWay.get(id) !== undefined) throw new Error(`call ${id} is under way already`);
    const { routing, connection } = this.#options;
    const caller = new Caller(body.length);
    this.#underWay.set(id, caller);
    this.#bytes += body.length;
    const own = headers === undefined ? this.#options.headers : { ...this.#options.headers, ...headers };
    const table = routing.tableOf(path, own);
    // Not the other way round: to find out whether something is a ConnectError costs more than the rest of this.
    const isOpen = table instanceof RouteTable;
    const unary = isOpen ? table.unary(path) : undefined;
    if (unary === undefined) {
      const unserved = new ConnectError(`${path} is no unary call of this node`, Code.Unimplemented);
      this.#answer(id, isOpen ? unserved : table);
      return;
    }
    const context = new CallContext({
      method: unary.method,
      protocolName: "connect",
      caller,
      connection,
      headers: own,
      requestHeader: headers === undefined ? this.#sharedHeader : undefined,
      deadlineMs: timeoutMs === 0 ? undefined : timeoutMs,
      shutdownSignal: routing.shutdownSignal,
    });
    void unary.answer(body, context).then((answer) => this.#answer(id, answer, deferrable));
  }

  /** Made once for all calls that have none of their own. */
  readonly #sharedHeader = (): Headers => {
    this.#requestHeader ??= webHeaders(this.#options.headers);
    return this.#requestHeader;
  };

  #answer(id: number, outcome: Uint8Array | ConnectError, deferrable = false): void {
    const failed = !(outcome instanceof Uint8Array);
    const caller = this.#underWay.get(id);
    this.#underWay.delete(id);
    this.#bytes -= caller?.requestBytes ?? 0;
    this.#ended += 1;
    if (caller?.hasEnded === false)
      this.#answers.push({ id, failed, body: failed ? encodeError(outcome) : outcome });
    if (!deferrable || failed || !this.hasRoom) this.#flushSoon();
    else if (!this.#flushes) this.#flushesLater ??= setTimeout(() => this.#flush(), DEFERRAL_MS);
  }

  #flushSoon(): void {
    if (this.#flushes) return;
    this.#flushes = true;
    setImmediate(() => this.#flush());
  }

  #flush(): void {
    this.#flushes = false;
    clearTimeout(this.#flushesLater);
    this.#flushesLater = undefined;
    this.#steps = 0;
    this.#lowerLimit();
    const answers = this.#answers;
    this.#answers = [];
    for (const shared of inMessages(answers)) {
      if (!this.#options.send(encodeResponse(shared))) this.#congested = true;
    }
    this.#goOn();
  }

  #goOn(): void {
    this.#begin();
    if (this.hasRoom) this.#options.onRoom();
    if (this.isIdle) this.#options.onIdle();
  }
}

/** The caller that waits for one of the responses. */
class Caller implements CallEnding {
  hasEnded = false;
  /** One, as a rule. */
  #listeners: readonly (() => void)[] = [];

  constructor(readonly requestBytes: number) {}

  onEnd(listener: () => void): Cancel {
    this.#listeners = [...this.#listeners, listener];
    return () => {
      this.#listeners = this.#listeners.filter((each) => each !== listener);
    };
  }

  end(): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    for (const listener of this.#listeners) listener();
  }
}

/** Without its details where a handler has put values into them that they cannot hold. */
function encodeError(error: ConnectError): Uint8Array {
  try {
    return toBinary(CallErrorSchema, callErrorOf(error));
  } catch {
    return toBinary(CallErrorSchema, callErrorOf(new ConnectError(error.rawMessage, error.code)));
  }
}
