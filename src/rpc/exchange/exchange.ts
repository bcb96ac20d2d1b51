// The calls that come on one stream of CallService.Exchange: done beside each other, each authorized as if it had come by
// itself, and answered together with whatever else is ready in the same turn. Knows nothing of the stream.

import { toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { CallErrorSchema } from "../../gen/service_pb.js";
import type { CallEnding, Cancel } from "../../node/ports.js";
import { RingMap } from "../../util/ring-map.js";
import { Call } from "../calls/call.js";
import { CallContext, type CallContextInit, webHeaders } from "../calls/call-context.js";
import type { Connection } from "../calls/connection.js";
import type { Routing } from "../calls/routing.js";
import { headerBytes, type MemoryAccount } from "../memory-budget.js";
import { BINARY } from "../protocols/codecs.js";
import { describeError } from "../transport-errors.js";
import { callErrorOf } from "../wire/call-error.js";
import {
  type Answer,
  type Cancellation,
  encodeResponse,
  type IncomingCall,
  inMessages,
  readFirstCall,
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
/** The objects of a queued request or response, beside its bytes. */
const PART_BYTES = 256;

export interface ExchangeOptions {
  readonly routing: Routing;
  readonly connection: Connection;
  readonly memory: MemoryAccount;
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
  readonly #streamHeaderBytes: number;
  readonly #underWay = new RingMap<Caller>(SLOTS);
  /** What was received and has not begun, message by message. */
  #unread: { readonly parts: Generator<IncomingCall | Cancellation>; readonly bytes: number }[] = [];
  #answers: Answer[] = [];
  #answerBytes = 0;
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
    this.#streamHeaderBytes = headerBytes(options.headers);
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
    const bytes = request.length + PART_BYTES;
    this.#options.memory.add(bytes);
    this.#unread.push({ parts: readRequest(request), bytes });
    this.#begin();
  }

  /**
   * Asks the guard about the first call of an incomplete ExchangeRequest. Otherwise a large first request would have to fit into the
   * memory that is left for unauthenticated callers.
   */
  authenticateEarly(beginning: Uint8Array): void {
    try {
      this.#callOf(readFirstCall(beginning), new Caller(0))
        .admit()
        ?.catch(() => {});
    } catch {
      // The call is refused when it is complete.
    }
  }

  /** The client has read some of its answers. */
  resume(): void {
    this.#congested = false;
    this.#goOn();
  }

  /** The client is gone: calls under way are told, others do not begin. */
  abandon(): void {
    this.#unread = [];
    this.#answers = [];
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
        const next = this.#unread[0]?.parts.next();
        if (next === undefined) return;
        this.#steps += 1;
        if (next.done === true) this.#options.memory.add(-(this.#unread.shift()?.bytes ?? 0));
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

  #perform(incoming: IncomingCall): void {
    const { id, body, deferrable } = incoming;
    if (this.#underWay.get(id) !== undefined) throw new Error(`call ${id} is under way already`);
    const caller = new Caller(body.length);
    this.#underWay.set(id, caller);
    this.#bytes += body.length;
    try {
      void this.#callOf(incoming, caller)
        .serve(body)
        .then((answer) => this.#answer(id, answer, deferrable));
    } catch (error) {
      this.#answer(id, ConnectError.from(error));
    }
  }

  /** @throws ConnectError if there is no such method */
  #callOf({ path, headers, timeoutMs }: IncomingCall, caller: Caller): Call {
    const { routing, connection, memory } = this.#options;
    const own = headers === undefined ? this.#options.headers : { ...this.#options.headers, ...headers };
    const route = routing.find(path, own);
    if (route?.spec.kind !== "unary") {
      throw new ConnectError(`${path.slice(0, 200)} is not a unary method of this node`, Code.Unimplemented);
    }
    const context = new CallContext({
      method: route.spec.method,
      protocolName: "connect",
      caller,
      connection,
      headers: own,
      requestHeader: headers === undefined ? this.#sharedHeader : undefined,
      deadlineMs: timeoutMs === 0 ? undefined : timeoutMs,
      shutdownSignal: route.options.shutdownSignal ?? routing.shutdownSignal,
    });
    const ownHeaderBytes = headers === undefined ? 0 : this.#streamHeaderBytes + headerBytes(headers);
    return new Call(route, context, BINARY, memory, routing, ownHeaderBytes);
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
    if (caller?.hasEnded === false) {
      const body = failed ? encodeError(outcome) : outcome;
      this.#answers.push({ id, failed, body });
      this.#answerBytes += body.length + PART_BYTES;
      this.#options.memory.add(body.length + PART_BYTES);
      if (!this.#options.memory.enforce()) return;
    }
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
    this.#options.memory.add(-this.#answerBytes);
    this.#answerBytes = 0;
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
