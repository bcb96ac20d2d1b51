// The hook for authorization: the embedder decides who may call what. The pipeline asks the guard before it decodes a request. On
// other servers, the guard is the outermost interceptor.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import {
  type ConnectError,
  type ContextValues,
  createContextValues,
  type Interceptor,
} from "@connectrpc/connect";
import { type Connection, connectionKey } from "./connection.js";

export interface GuardedCall {
  readonly method: DescMethod;
  readonly connection: Connection;
  /** The header of this name; undefined: there is none. */
  readonly authorization: string | undefined;
  /** The same of this one: by which name an HTTP/1.1 client reached the node. */
  readonly host: string | undefined;
}

/** A call that was accepted. */
export interface Admission {
  /** The method needs no credentials, as a login does. Its requests must be small. Default false. */
  readonly isUnauthenticated?: boolean;
  /** Authorizes each message of the request, before it is served. Absent: all are accepted. @throws ConnectError */
  readonly authorizeRequest?: (request: Message) => void;
  /** Tells once, with what the caller is to get, when the permission is withdrawn. Returns how to stop that. */
  onWithdrawn(listener: (error: ConnectError) => void): () => void;
}

/** Admits a call to a method that needs no credentials. */
export const UNAUTHENTICATED: Admission = { isUnauthenticated: true, onWithdrawn: () => () => {} };

/**
 * Accepts a call, or throws the ConnectError that the caller is to get. Undefined: nothing can withdraw it. A promise, which is rare:
 * it has to find out first.
 * @param requestBytes that are here already, and are held for as long as the guard takes. Default: none
 */
export type CallGuard = (
  call: GuardedCall,
  requestBytes?: number,
) => Admission | undefined | Promise<Admission | undefined>;

/** @param token some of etcd's clients show theirs in a header of this name, others in `authorization`, without a word before it */
export function shownBy(
  authorization: string | null | undefined,
  token: string | readonly string[] | null | undefined,
): string | undefined {
  const shown = authorization ?? (typeof token === "string" ? token : undefined);
  return shown === undefined || shown.includes(" ") ? shown : `Bearer ${shown}`;
}

/** What a guard is given of a call that connect-es has framed. */
export function guardedCall({
  method,
  contextValues,
  header,
}: {
  readonly method: DescMethod;
  readonly contextValues?: ContextValues | undefined;
  readonly header: Headers;
}): GuardedCall {
  return { method, ...shownWith({ contextValues, header }) };
}

/** What a caller shows of itself. */
export function shownWith({
  contextValues,
  header,
}: {
  readonly contextValues?: ContextValues | undefined;
  readonly header: Headers;
}): Omit<GuardedCall, "method"> {
  return {
    connection: (contextValues ?? createContextValues()).get(connectionKey),
    authorization: shownBy(header.get("authorization"), header.get("token")),
    host: header.get("host") ?? undefined,
  };
}

/** The guard as the outermost of a router's interceptors. */
export function guardInterceptor(guard: CallGuard): Interceptor {
  return (next) => async (request) => {
    const admission = await guard(guardedCall(request));
    if (admission === undefined) return next(request);
    if (!request.stream) {
      admission.authorizeRequest?.(request.message);
      return next(request);
    }
    // From now on, not from the first answer on: the client may take its time to end its request.
    const permission = new StreamPermission(admission);
    try {
      const response = await next({ ...request, message: permission.requests(request.message) });
      // A single answer says what became of a request that was taken in whole: withheld, it would count as not applied.
      if (response.stream && request.method.methodKind !== "client_streaming")
        return { ...response, message: permission.answers(response.message) };
      permission.forget();
      return response;
    } catch (error) {
      permission.forget();
      throw error;
    }
  };
}

/** Of one stream: once it is withdrawn, the handler gets nothing more of the request, and the caller nothing more of the answer. */
class StreamPermission {
  readonly #authorizeRequest: Admission["authorizeRequest"];
  #withdrawn: ConnectError | undefined;
  #endWait: (error: ConnectError) => void = () => {};
  /** There is no listener any more. */
  readonly forget: () => void;

  constructor(admission: Admission) {
    this.#authorizeRequest = admission.authorizeRequest;
    this.forget = admission.onWithdrawn((error) => {
      this.#withdrawn = error;
      this.#endWait(error);
    });
  }

  /** Fails also at the end of the request: some handlers begin only then. */
  async *requests<T extends Message>(messages: AsyncIterable<T>): AsyncGenerator<T> {
    for await (const message of messages) {
      if (this.#withdrawn !== undefined) throw this.#withdrawn;
      this.#authorizeRequest?.(message);
      yield message;
    }
    if (this.#withdrawn !== undefined) throw this.#withdrawn;
  }

  /** Ends with the guard's error as soon as the permission is withdrawn, also while the stream waits for a message. */
  async *answers<T>(messages: AsyncIterable<T>): AsyncGenerator<T> {
    const iterator = messages[Symbol.asyncIterator]();
    let ended = false;
    try {
      for (;;) {
        const result = await new Promise<IteratorResult<T>>((resolve, reject) => {
          this.#endWait = reject;
          if (this.#withdrawn !== undefined) reject(this.#withdrawn);
          else iterator.next().then(resolve, reject);
        });
        if (result.done === true) {
          ended = true;
          return;
        }
        yield result.value;
      }
    } finally {
      this.forget();
      // It may be waiting for its next message: the end of the call, which follows, wakes it.
      if (!ended) void iterator.return?.().catch(() => {});
    }
  }
}
