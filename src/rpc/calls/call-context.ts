// A HandlerContext that creates its parts on first use. Most calls use none of them, and signals and header objects are most of
// what connect-es spends on a small call.

import type { IncomingHttpHeaders } from "node:http2";
import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { Code, ConnectError, type ContextValues, type HandlerContext } from "@connectrpc/connect";
import type { CallEnding } from "../../util/call-ending.js";
import type { Cancel } from "../../util/clock.js";
import { EndListeners } from "../../util/end-listeners.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { type Connection, valuesOf } from "../connection.js";
import { MAX_31_BITS } from "../limits.js";
import type { Reservation } from "../memory/reservation.js";
import { EXPECTED_CLUSTER_HEADER, GROUP_HEADER } from "../wire/headers.js";
import { isBuiltIn } from "./built-in.js";
import { credentialsOf, GATEWAY_HEADER, type GuardInput } from "./call-guard.js";

/** Cheap alternatives that a handler's context may offer, so that small calls avoid the cost of connect-es's own fields. */
export interface LazyCallContext {
  readonly ending: CallEnding;
  /** Whether the caller no longer waits for a response. */
  readonly isAbandoned?: boolean;
  hasRequestHeader(name: string): boolean;
  /** Keeps the request's memory charged for work that outlasts the handler. The promise must not reject. */
  keepChargedUntil?(work: Promise<unknown>): void;
}

/** Shared by all calls, because an error with its stack trace costs more than the rest of ending a call. */
const CALL_ENDED = new DOMException("the call has ended", "AbortError");
export const CLIENT_LEFT = new ConnectError("the client ended the call", Code.Canceled);

export interface CallContextInit {
  readonly method: DescMethod;
  readonly protocolName: "connect" | "grpc" | "grpc-web";
  /** Ends when the call is cancelled. */
  readonly caller: CallEnding;
  readonly headers: IncomingHttpHeaders;
  /** Default: the path in `headers`. */
  readonly path?: string | undefined;
  /** Returns the headers for the handler. Default: a copy of `headers`. */
  readonly requestHeader?: (() => Headers) | undefined;
  readonly deadlineMs: number | undefined;
  readonly shutdownSignal: AbortSignal;
  readonly connection: Connection;
  readonly forwardedUserHeader?: string | undefined;
  /** Whether the response is encoded as JSON. Default false. */
  readonly isJson?: boolean | undefined;
  /** Handlers reach it through `responseMemoryOf`. */
  readonly reservation?: Reservation | undefined;
}

export class CallContext implements HandlerContext, LazyCallContext, CallEnding {
  readonly method: DescMethod;
  readonly service: DescService;
  readonly protocolName: string;
  readonly #init: CallContextInit;
  #remainingWork: Promise<unknown> | undefined;
  readonly #startedAtMs = performance.now();
  #requestHeader: Headers | undefined;
  #responseHeader: Headers | undefined;
  #responseTrailer: Headers | undefined;
  #values: ContextValues | undefined;
  #signal: AbortSignal | undefined;
  #deadlineTimer: NodeJS.Timeout | undefined;
  #listeners: EndListeners | undefined;
  #stopListening: Cancel | undefined;
  /** The reason why the call has finished. Undefined while it runs. */
  #finishedWith: unknown;

  constructor(init: CallContextInit) {
    this.#init = init;
    this.method = init.method;
    this.service = init.method.parent;
    this.protocolName = init.protocolName;
    if (!isBuiltIn(init.method)) this.copyable();
  }

  readonly timeoutMs = (): number | undefined => {
    const { deadlineMs } = this.#init;
    // Whole milliseconds, as in connect-es: handlers pass this on, and a timeout header must be an integer.
    return deadlineMs === undefined
      ? undefined
      : Math.floor(deadlineMs) - Math.floor(performance.now() - this.#startedAtMs);
  };

  get requestMethod(): string {
    return this.#init.headers[":method"] ?? "POST";
  }

  get url(): string {
    const { headers, path = headers[":path"] ?? "" } = this.#init;
    return `${headers[":scheme"] ?? "http"}://${headers[":authority"] ?? headers.host ?? ""}${path}`;
  }

  get requestHeader(): Headers {
    this.#requestHeader ??= this.#init.requestHeader?.() ?? webHeaders(this.#init.headers);
    return this.#requestHeader;
  }

  get responseHeader(): Headers {
    this.#responseHeader ??= new Headers({ "content-type": this.#contentType });
    return this.#responseHeader;
  }

  get responseTrailer(): Headers {
    this.#responseTrailer ??= new Headers(this.protocolName === "connect" ? {} : { "grpc-status": "0" });
    return this.#responseTrailer;
  }

  /** The response headers, or undefined if the handler has not used them. */
  get headersSet(): Headers | undefined {
    return this.#responseHeader;
  }

  get trailersSet(): Headers | undefined {
    return this.#responseTrailer;
  }

  get values(): ContextValues {
    this.#values ??= valuesOf(this.#init.connection);
    return this.#values;
  }

  get signal(): AbortSignal {
    this.#signal ??= this.#createSignal();
    return this.#signal;
  }

  get isJson(): boolean {
    return this.#init.isJson === true;
  }

  get reservation(): Reservation | undefined {
    return this.#init.reservation;
  }

  /** The call as the guard sees it. */
  get guarded(): GuardInput {
    const { method, connection, headers, forwardedUserHeader } = this.#init;
    return {
      method,
      connection,
      authorization: credentialsOf(headers.authorization, headers["token"]),
      host: headers.host,
      forwardedUser: forwardedUserHeader && headers[forwardedUserHeader]?.toString(),
      expectedCluster: headers[EXPECTED_CLUSTER_HEADER]?.toString(),
      isFromGateway: headers[GATEWAY_HEADER] !== undefined,
      namesGroup: headers[GROUP_HEADER] !== undefined,
    };
  }

  /** Makes the lazy members enumerable, so that `{ ...context }` copies them. That takes microseconds, which our handlers save. */
  copyable(): this {
    return Object.defineProperties(this, LAZY_MEMBERS);
  }

  /** Whether the caller no longer waits for a response. */
  get isAbandoned(): boolean {
    return this.#init.caller.hasEnded;
  }

  hasRequestHeader(name: string): boolean {
    return this.#init.headers[name] !== undefined;
  }

  keepChargedUntil(work: Promise<unknown>): void {
    this.#remainingWork = work;
    if (this.reservation !== undefined) this.reservation.remainingWork = work;
  }

  /** The argument of `keepChargedUntil`. */
  get remainingWork(): Promise<unknown> | undefined {
    return this.#remainingWork;
  }

  get ending(): CallEnding {
    return this;
  }

  get hasEnded(): boolean {
    return this.#endReason !== undefined;
  }

  onEnd(listener: () => void): Cancel {
    this.#listeners ??= this.#listen();
    return this.#listeners.onEnd(listener);
  }

  /** Ends the call for its listeners and its signal, and releases what they hold. */
  finish(reason?: unknown): void {
    this.#finishedWith ??= reason ?? CALL_ENDED;
    this.#stopListening?.();
    clearTimeout(this.#deadlineTimer);
    this.#listeners?.end();
  }

  get #contentType(): string {
    const isBare = this.protocolName === "connect" && this.method.methodKind === "unary";
    return `application/${isBare ? "" : `${this.protocolName}+`}${this.isJson ? "json" : "proto"}`;
  }

  /** Undefined while the call runs. */
  get #endReason(): unknown {
    const { caller, shutdownSignal } = this.#init;
    if (this.#finishedWith !== undefined) return this.#finishedWith;
    if (shutdownSignal.aborted) return shutdownSignal.reason;
    return caller.hasEnded ? CLIENT_LEFT : undefined;
  }

  #listen(): EndListeners {
    const listeners = new EndListeners();
    // Listeners that were added after `finish` would never be removed.
    if (this.#finishedWith !== undefined) return listeners;
    const { caller, shutdownSignal } = this.#init;
    const end = (): void => listeners.end();
    const cancelShutdown = onAbortOf(shutdownSignal, end);
    const cancelEnd = caller.onEnd(end);
    this.#stopListening = () => {
      cancelShutdown();
      cancelEnd();
    };
    return listeners;
  }

  #createSignal(): AbortSignal {
    const reason = this.#endReason;
    if (reason !== undefined) return AbortSignal.abort(reason);
    const controller = new AbortController();
    this.onEnd(() => controller.abort(this.#endReason ?? CLIENT_LEFT));
    const remainingMs = this.timeoutMs();
    // A deadline that does not fit into a timer is ignored.
    if (remainingMs !== undefined && remainingMs <= MAX_31_BITS) {
      const onTimeout = (): void =>
        controller.abort(new ConnectError("the operation timed out", Code.DeadlineExceeded));
      if (remainingMs <= 0) onTimeout();
      else this.#deadlineTimer = setTimeout(onTimeout, remainingMs);
    }
    return controller.signal;
  }
}

const LAZY_NAMES = [
  "requestMethod",
  "url",
  "requestHeader",
  "responseHeader",
  "responseTrailer",
  "values",
  "signal",
  "reservation",
];
const LAZY_MEMBERS: PropertyDescriptorMap = Object.fromEntries(
  LAZY_NAMES.map((name) => [
    name,
    { ...Object.getOwnPropertyDescriptor(CallContext.prototype, name), enumerable: true },
  ]),
);

/** Converts HTTP/2 request headers to a `Headers` object, without pseudo-headers. */
export function webHeaders(headers: IncomingHttpHeaders): Headers {
  const result = new Headers();
  for (const [name, value] of Object.entries(headers)) {
    if (value === undefined || name.startsWith(":")) continue;
    if (typeof value === "string") result.set(name, value);
    else for (const each of value) result.append(name, each);
  }
  return result;
}
