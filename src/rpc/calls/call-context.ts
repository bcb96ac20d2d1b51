// A HandlerContext whose parts are made when they are asked for: most calls ask for none of them, and signals and
// header objects are most of what connect-es spends on a small call.

import type { IncomingHttpHeaders } from "node:http2";
import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { Code, ConnectError, type ContextValues, type HandlerContext } from "@connectrpc/connect";
import type { CallEnding, Cancel, LazyCallContext } from "../../node/ports.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { MAX_31_BITS } from "../limits.js";
import { type GuardedCall, shownBy } from "./call-guard.js";
import { type Connection, valuesOf } from "./connection.js";

/** One for all calls: a reason that is made anew for each, stack trace included, costs more than the rest of ending it. */
const CALL_OVER = new ConnectError("the call has ended", Code.Canceled);
export const CLIENT_LEFT = new ConnectError("the client ended the call", Code.Canceled);

export interface CallContextInit {
  readonly method: DescMethod;
  readonly protocolName: "connect" | "grpc" | "grpc-web";
  /** Ends when the call is given up. */
  readonly caller: CallEnding;
  readonly headers: IncomingHttpHeaders;
  /** The same for the web, where several calls share them. */
  readonly requestHeader?: (() => Headers) | undefined;
  readonly deadlineMs: number | undefined;
  readonly shutdownSignal: AbortSignal;
  readonly connection: Connection;
}

export class CallContext implements HandlerContext, LazyCallContext, CallEnding {
  readonly method: DescMethod;
  readonly service: DescService;
  readonly protocolName: string;
  readonly #init: CallContextInit;
  readonly #startedAtMs = performance.now();
  #requestHeader: Headers | undefined;
  #responseHeader: Headers | undefined;
  #responseTrailer: Headers | undefined;
  #values: ContextValues | undefined;
  #controller: AbortController | undefined;
  #unlink: Cancel | undefined;
  /** Why the call is over; undefined: it is not. */
  #finishedWith: unknown;

  constructor(init: CallContextInit) {
    this.#init = init;
    this.method = init.method;
    this.service = init.method.parent;
    this.protocolName = init.protocolName;
  }

  readonly timeoutMs = (): number | undefined => {
    const { deadlineMs } = this.#init;
    return deadlineMs === undefined ? undefined : deadlineMs - (performance.now() - this.#startedAtMs);
  };

  get requestMethod(): string {
    return this.#init.headers[":method"] ?? "POST";
  }

  get url(): string {
    const { headers } = this.#init;
    return `${headers[":scheme"] ?? "http"}://${headers[":authority"] ?? headers.host ?? ""}${headers[":path"] ?? ""}`;
  }

  get requestHeader(): Headers {
    this.#requestHeader ??= this.#init.requestHeader?.() ?? webHeaders(this.#init.headers);
    return this.#requestHeader;
  }

  get responseHeader(): Headers {
    this.#responseHeader ??= new Headers();
    return this.#responseHeader;
  }

  get responseTrailer(): Headers {
    this.#responseTrailer ??= new Headers();
    return this.#responseTrailer;
  }

  /** Without making them. */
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
    this.#controller ??= this.#link();
    return this.#controller.signal;
  }

  /** What a guard is given. */
  get guarded(): GuardedCall {
    const { method, connection, headers } = this.#init;
    return {
      method,
      connection,
      authorization: shownBy(headers.authorization, headers["token"]),
      host: headers.host,
    };
  }

  /** connect-es copies a context with the spread operator, which skips getters. */
  toPlainObject(): HandlerContext {
    const { method, service, protocolName, requestMethod, url, signal, timeoutMs, values } = this;
    const { requestHeader, responseHeader, responseTrailer } = this;
    const headers = { requestHeader, responseHeader, responseTrailer };
    return { method, service, protocolName, requestMethod, url, signal, timeoutMs, values, ...headers };
  }

  /** Whether the caller no longer waits for a response. */
  get isAbandoned(): boolean {
    return this.#init.caller.hasEnded;
  }

  hasRequestHeader(name: string): boolean {
    return this.#init.headers[name] !== undefined;
  }

  get ending(): CallEnding {
    return this;
  }

  get hasEnded(): boolean {
    const { caller, shutdownSignal } = this.#init;
    return shutdownSignal.aborted || caller.hasEnded;
  }

  onEnd(listener: () => void): Cancel {
    const { caller, shutdownSignal } = this.#init;
    const cancelShutdown = onAbortOf(shutdownSignal, listener);
    const cancelEnd = caller.onEnd(listener);
    return () => {
      cancelShutdown();
      cancelEnd();
    };
  }

  /** The call is over. */
  finish(reason?: unknown): void {
    this.#unlink?.();
    this.#finishedWith = reason ?? CALL_OVER;
    this.#controller?.abort(this.#finishedWith);
  }

  #link(): AbortController {
    const controller = new AbortController();
    if (this.#finishedWith !== undefined) {
      // Nothing would take its listeners and its timer away again.
      controller.abort(this.#finishedWith);
      return controller;
    }
    const { caller, shutdownSignal } = this.#init;
    const onShutdown = (): void => controller.abort(shutdownSignal.reason);
    const onEnd = (): void => controller.abort(CLIENT_LEFT);
    const onTimeout = (): void =>
      controller.abort(new ConnectError("the operation timed out", Code.DeadlineExceeded));
    if (shutdownSignal.aborted) onShutdown();
    else if (caller.hasEnded) onEnd();
    const cancelShutdown = onAbortOf(shutdownSignal, onShutdown);
    const cancelEnd = caller.onEnd(onEnd);
    const remainingMs = this.timeoutMs();
    // A longer deadline is none.
    const timer =
      remainingMs === undefined || remainingMs > MAX_31_BITS
        ? undefined
        : setTimeout(onTimeout, Math.max(0, remainingMs));
    this.#unlink = () => {
      cancelShutdown();
      cancelEnd();
      clearTimeout(timer);
    };
    return controller;
  }
}

/** HTTP/2 request headers as the web's; pseudo headers are left out. */
export function webHeaders(headers: IncomingHttpHeaders): Headers {
  const result = new Headers();
  for (const [name, value] of Object.entries(headers)) {
    if (value === undefined || name.startsWith(":")) continue;
    if (typeof value === "string") result.set(name, value);
    else for (const each of value) result.append(name, each);
  }
  return result;
}
