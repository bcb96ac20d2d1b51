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

/** The header in which a node names the client whose call it forwards. */
export const FORWARDED_USER_HEADER = "raft-user";

export interface GuardedCall {
  readonly method: DescMethod;
  readonly connection: Connection;
  /** The credentials from the `authorization` or `token` header, if any. */
  readonly authorization: string | undefined;
  /** The `host` header: the name by which an HTTP/1.1 client reached the node. */
  readonly host: string | undefined;
  /** The header `raft-user`. Any caller can send it, so it counts only if the caller is a node. */
  readonly forwardedUser?: string | undefined;
}

/** The permission of an accepted call. */
export interface Admission {
  /** The method needs no credentials, as a login does. Its requests must be small. Default false. */
  readonly isUnauthenticated?: boolean;
  /** Authorizes each request message before it is served. Default: all are accepted. @throws ConnectError */
  readonly authorizeRequest?: (request: Message) => void;
  /** Calls the listener once, with the error for the caller, if the permission is withdrawn. Returns a function that unsubscribes. */
  onWithdrawn(listener: (error: ConnectError) => void): () => void;
}

/** Admits a call to a method that needs no credentials. */
export const UNAUTHENTICATED: Admission = { isUnauthenticated: true, onWithdrawn: () => () => {} };

/**
 * Accepts a call, or throws the ConnectError for the caller. It returns undefined if the permission needs no further checks, and a
 * promise in the rare case that it cannot decide at once.
 * @param requestBytes the part of the request that stays in memory while the guard decides. Default 0
 */
export type CallGuard = (
  call: GuardedCall,
  requestBytes?: number,
) => Admission | undefined | Promise<Admission | undefined>;

/** Returns the credentials of a request. etcd's clients send a bare token, in either the `token` or the `authorization` header. */
export function credentialsOf(
  authorization: string | null | undefined,
  token: string | readonly string[] | null | undefined,
): string | undefined {
  const shown = authorization ?? (typeof token === "string" ? token : undefined);
  return shown === undefined || shown.includes(" ") ? shown : `Bearer ${shown}`;
}

/** Converts a request of connect-es to the form that the guard takes. */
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

/** Returns the connection and the credentials of a caller. */
export function shownWith({
  contextValues,
  header,
}: {
  readonly contextValues?: ContextValues | undefined;
  readonly header: Headers;
}): Omit<GuardedCall, "method"> {
  return {
    connection: (contextValues ?? createContextValues()).get(connectionKey),
    authorization: credentialsOf(header.get("authorization"), header.get("token")),
    host: header.get("host") ?? undefined,
    forwardedUser: header.get(FORWARDED_USER_HEADER) ?? undefined,
  };
}

/** Wraps the guard as an interceptor, which must be the outermost one. */
export function guardInterceptor(guard: CallGuard): Interceptor {
  return (next) => async (request) => {
    const admission = await guard(guardedCall(request));
    if (admission === undefined) return next(request);
    if (!request.stream) {
      admission.authorizeRequest?.(request.message);
      return next(request);
    }
    // The permission is watched from now on, because the client may take long to finish its request.
    const permission = new StreamPermission(admission);
    try {
      const response = await next({ ...request, message: permission.requests(request.message) });
      // A single response says what became of the complete request. Withholding it would suggest that nothing was applied.
      if (response.stream && request.method.methodKind !== "client_streaming")
        return { ...response, message: permission.responses(response.message) };
      permission.forget();
      return response;
    } catch (error) {
      permission.forget();
      throw error;
    }
  };
}

/** Stops both directions of a stream when its permission is withdrawn. */
class StreamPermission {
  readonly #authorizeRequest: Admission["authorizeRequest"];
  #withdrawn: ConnectError | undefined;
  #endWait: (error: ConnectError) => void = () => {};
  /** Stops watching the permission. */
  readonly forget: () => void;

  constructor(admission: Admission) {
    this.#authorizeRequest = admission.authorizeRequest;
    this.forget = admission.onWithdrawn((error) => {
      this.#withdrawn = error;
      this.#endWait(error);
    });
  }

  /** Checks at the end of the request too, because some handlers start only then. */
  async *requests<T extends Message>(messages: AsyncIterable<T>): AsyncGenerator<T> {
    for await (const message of messages) {
      if (this.#withdrawn !== undefined) throw this.#withdrawn;
      this.#authorizeRequest?.(message);
      yield message;
    }
    if (this.#withdrawn !== undefined) throw this.#withdrawn;
  }

  /** Fails as soon as the permission is withdrawn, even while it waits for a message. */
  async *responses<T>(messages: AsyncIterable<T>): AsyncGenerator<T> {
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
      // Not awaited: the handler may be waiting for its next message until the call ends.
      if (!ended) void iterator.return?.().catch(() => {});
    }
  }
}
