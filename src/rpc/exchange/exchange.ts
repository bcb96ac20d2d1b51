// Serves many unary calls on one CallService.Exchange stream, which saves the cost of an HTTP request for each. The calls run
// concurrently, each is authorized like a separate call, and responses that are ready in the same turn share a message.
//
// HTTP/2 sees only one stream, so its limit on concurrent streams does not hold these calls back. One client could fill the memory
// or block the event loop. So this file limits the calls in flight and the calls started per turn, and starts none while the client
// does not read its responses. It does not depend on HTTP/2 itself.

import { toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { CallErrorSchema } from "../../gen/service_pb.js";
import { EndListeners } from "../../util/end-listeners.js";
import { RingMap } from "../../util/ring-map.js";
import { CallSteps } from "../calls/call.js";
import { CallContext, type CallContextInit, CLIENT_LEFT } from "../calls/call-context.js";
import type { Routing } from "../calls/routing.js";
import type { Connection } from "../connection.js";
import { headerBytes, type MemoryAccount } from "../memory/memory-budget.js";
import { Reservation } from "../memory/reservation.js";
import { BINARY } from "../protocols/codecs.js";
import { describeError } from "../transport-errors.js";
import { type Encoded, joined } from "../wire/byte-chain.js";
import { callErrorOf } from "../wire/call-error.js";
import {
  type CallResult,
  type Cancellation,
  encodeResponse,
  type IncomingRequest,
  inMessages,
  readFirstCall,
  readRequest,
} from "./exchange-codec.js";

/** Maximum concurrent calls of one stream. Further calls wait, which pauses the client. */
const MAX_CONCURRENT_CALLS = 1_024;
/**
 * If no call has ended for this long, the limit doubles. The calls may be writes that wait for a hanging disk, while those behind
 * them need no disk. As long as calls do end, a higher limit would only slow them down or get them refused.
 */
const STUCK_AFTER_MS = 100;
/** Twice the number of writes that a node queues. It refuses further ones, which frees capacity. */
const MAX_STUCK_CALLS = 32 * MAX_CONCURRENT_CALLS;
/** The limit on the request bytes of stuck calls. Nothing else limits how much they hold while they wait. */
const MAX_STUCK_BYTES = 128 * 1024 ** 2;
/** The initial size of the table of calls. It is small because there may be very many streams. */
const SLOTS = 256;
const MAX_STEPS_PER_TURN = 2 * MAX_CONCURRENT_CALLS;
/** The estimated memory for the objects of a queued request or response, in addition to its bytes. */
const PART_BYTES = 256;

export interface ExchangeOptions {
  readonly routing: Routing;
  readonly connection: Connection;
  readonly memory: MemoryAccount;
  /** The headers of the stream, which apply to each of its calls. */
  readonly headers: CallContextInit["headers"];
  /** Sends an encoded ExchangeResponse with its prefix. If it returns false, no call starts until `resume`. */
  readonly send: (response: Uint8Array) => boolean;
  /** Is called when all received calls have started. */
  readonly onCapacity: () => void;
  /** Is called when nothing is left to do or send. */
  readonly onIdle: () => void;
  /** Is called for a malformed ExchangeRequest. No call starts after that. */
  readonly onMalformed: (error: ConnectError) => void;
}

export class Exchange {
  readonly #options: ExchangeOptions;
  /** A plain copy, from which V8 copies for each call much faster than from an object without a prototype. */
  readonly #streamHeaders: ExchangeOptions["headers"];
  readonly #streamHeaderBytes: number;
  readonly #inFlight = new RingMap<Caller>(SLOTS);
  /** The received messages whose calls have not all started. */
  #unread: { readonly parts: Generator<IncomingRequest | Cancellation>; readonly bytes: number }[] = [];
  #results: CallResult[] = [];
  #resultBytes = 0;
  #flushes = false;
  /** The number of calls started or cancelled since the last flush. */
  #steps = 0;
  #congested = false;
  /** The current limit on calls in flight. */
  #maxConcurrent = MAX_CONCURRENT_CALLS;
  /** The size of the requests in flight. */
  #bytes = 0;
  /** The number of calls that have ended since the last flush. */
  #ended = 0;
  #waitTimer: NodeJS.Timeout | undefined;

  constructor(options: ExchangeOptions) {
    this.#options = options;
    this.#streamHeaders = { ...options.headers };
    this.#streamHeaderBytes = headerBytes(options.headers);
  }

  get hasCapacity(): boolean {
    return this.#unread.length === 0;
  }

  get isIdle(): boolean {
    const isDone = this.#unread.length === 0 && this.#inFlight.size === 0;
    return isDone && !this.#flushes;
  }

  /** Queues an encoded ExchangeRequest, and starts its calls as capacity allows. */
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

  /** Continues after the client has read its responses. */
  resume(): void {
    this.#congested = false;
    this.#proceed();
  }

  /** Cancels the calls in flight and drops the others, because the client has left. */
  abandon(): void {
    this.#unread = [];
    this.#results = [];
    clearTimeout(this.#waitTimer);
    for (const caller of this.#inFlight.values()) caller.end();
  }

  get #mayBeginCall(): boolean {
    const { size } = this.#inFlight;
    return size < MAX_CONCURRENT_CALLS || (size < this.#maxConcurrent && this.#bytes < MAX_STUCK_BYTES);
  }

  #begin(): void {
    try {
      while (!this.#congested && this.#mayBeginCall) {
        // A message can hold millions of calls, which must not block the event loop.
        if (this.#steps === MAX_STEPS_PER_TURN) {
          this.#flushSoon();
          return;
        }
        const next = this.#unread[0]?.parts.next();
        if (next === undefined) return;
        this.#steps += 1;
        if (next.done === true) this.#options.memory.add(-(this.#unread.shift()?.bytes ?? 0));
        else if (next.value.kind === "cancelled") this.#inFlight.get(next.value.id)?.end();
        else this.#perform(next.value);
      }
      this.#raiseLimitLater();
    } catch (error) {
      this.#unread = [];
      const problem = `malformed ExchangeRequest: ${describeError(error)}`;
      this.#options.onMalformed(new ConnectError(problem, Code.InvalidArgument));
    }
  }

  /** Raises the limit unless a call ends soon. It stays as it is while the client does not read. */
  #raiseLimitLater(): void {
    if (this.#congested || this.hasCapacity) return;
    this.#waitTimer ??= setTimeout(() => {
      this.#waitTimer = undefined;
      if (!this.#congested) this.#maxConcurrent = Math.min(2 * this.#maxConcurrent, MAX_STUCK_CALLS);
      this.#flushSoon();
    }, STUCK_AFTER_MS);
  }

  /** Lowers a raised limit by one for each call that has ended. */
  #lowerLimit(): void {
    if (this.#ended === 0) return;
    clearTimeout(this.#waitTimer);
    this.#waitTimer = undefined;
    const isFew = this.#inFlight.size < MAX_CONCURRENT_CALLS;
    if (isFew) this.#maxConcurrent = MAX_CONCURRENT_CALLS;
    else if (!this.hasCapacity)
      this.#maxConcurrent = Math.max(MAX_CONCURRENT_CALLS, this.#maxConcurrent - this.#ended);
    this.#ended = 0;
  }

  #perform(incoming: IncomingRequest): void {
    const { id, body } = incoming;
    if (this.#inFlight.get(id) !== undefined) throw new Error(`call ${id} is already in flight`);
    const caller = new Caller(body.length);
    this.#inFlight.set(id, caller);
    this.#bytes += body.length;
    try {
      this.#serve(id, body, this.#callOf(incoming, caller));
    } catch (error) {
      this.#respond(id, ConnectError.from(error));
    }
  }

  #serve(id: number, request: Uint8Array, call: CallSteps): void {
    const done = (outcome: Encoded | ConnectError): void => {
      const failed = outcome instanceof Error;
      call.finish(failed ? outcome : call.context.isAbandoned ? CLIENT_LEFT : undefined);
      this.#respond(id, failed ? outcome : joined(outcome));
      call.context.reservation?.finish();
    };
    const serve = (): void => call.serve(request, this.#options.routing.maxBytes, done);
    const fail = (error: unknown): void => done(call.errorOf(error));
    try {
      call.observe();
      const pending = call.enter(request.length);
      if (pending === undefined) serve();
      else call.holding(request.length, pending).then(serve, fail);
    } catch (error) {
      fail(error);
    }
  }

  /** @throws ConnectError if there is no such method */
  #callOf({ path, headers, timeoutMs }: IncomingRequest, caller: Caller): CallSteps {
    const { routing, connection, memory } = this.#options;
    // Object.assign is several times faster than two spreads.
    const own =
      headers === undefined ? this.#options.headers : Object.assign({}, this.#streamHeaders, headers);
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
      path,
      deadlineMs: timeoutMs === 0 ? undefined : timeoutMs,
      shutdownSignal: route.options.shutdownSignal ?? routing.shutdownSignal,
      forwardedUserHeader: routing.forwardedUserHeader,
      reservation: new Reservation(memory),
    });
    const ownHeaderBytes = headers === undefined ? 0 : this.#streamHeaderBytes + headerBytes(headers);
    return new CallSteps(route, context, BINARY, memory, routing, ownHeaderBytes);
  }

  #respond(id: number, outcome: Uint8Array | ConnectError): void {
    const failed = !(outcome instanceof Uint8Array);
    const caller = this.#inFlight.get(id);
    this.#inFlight.delete(id);
    this.#bytes -= caller?.requestBytes ?? 0;
    this.#ended += 1;
    if (caller?.hasEnded === false) {
      const body = failed ? encodeError(outcome) : outcome;
      this.#results.push({ id, failed, body });
      this.#resultBytes += body.length + PART_BYTES;
      this.#options.memory.queue(body.length + PART_BYTES);
      if (!this.#options.memory.enforce()) return;
    }
    // On an idle stream, no other response could share the message, so it is sent at once. A failure always waits, because it may
    // come from within `#begin`, which a flush would enter again.
    if (!failed && this.isIdle) this.#flush();
    else this.#flushSoon();
  }

  #flushSoon(): void {
    if (this.#flushes) return;
    this.#flushes = true;
    setImmediate(() => this.#flush());
  }

  #flush(): void {
    this.#flushes = false;
    this.#steps = 0;
    this.#lowerLimit();
    const results = this.#results;
    this.#results = [];
    const resultBytes = this.#resultBytes;
    this.#resultBytes = 0;
    // The results stay queued until the stream has their copies, because an empty queue would release their reservations.
    this.#options.memory.cover(resultBytes);
    for (const shared of inMessages(results)) {
      if (!this.#options.send(encodeResponse(shared))) this.#congested = true;
    }
    this.#options.memory.queue(-resultBytes);
    this.#options.memory.cover(-resultBytes);
    this.#proceed();
  }

  #proceed(): void {
    this.#begin();
    if (this.hasCapacity) this.#options.onCapacity();
    if (this.isIdle) this.#options.onIdle();
  }
}

/** The caller that waits for one of the responses. */
class Caller extends EndListeners {
  constructor(readonly requestBytes: number) {
    super();
  }
}

/** Drops the details if a handler has put values into them that cannot be encoded. */
function encodeError(error: ConnectError): Uint8Array {
  try {
    return toBinary(CallErrorSchema, callErrorOf(error));
  } catch {
    return toBinary(CallErrorSchema, callErrorOf(new ConnectError(error.rawMessage, error.code)));
  }
}
