// Applies a call guard to the requests of connect-es, which serves the routes that are mounted on an application's server.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import {
  type ConnectError,
  type ContextValues,
  createContextValues,
  type Interceptor,
} from "@connectrpc/connect";
import { FORWARDED_USER_HEADER } from "../../raft/transport/headers.js";
import {
  type Admission,
  type CallGuard,
  credentialsOf,
  GATEWAY_HEADER,
  type GuardInput,
} from "../../rpc/calls/call-guard.js";
import { connectionKey } from "../../rpc/connection.js";
import { EXPECTED_CLUSTER_HEADER, GROUP_HEADER } from "../../rpc/wire/headers.js";

/** Converts a request of connect-es to the form that the guard takes. */
export function guardedCall({
  method,
  contextValues,
  header,
}: {
  readonly method: DescMethod;
  readonly contextValues?: ContextValues | undefined;
  readonly header: Headers;
}): GuardInput {
  return {
    method,
    connection: (contextValues ?? createContextValues()).get(connectionKey),
    authorization: credentialsOf(header.get("authorization"), header.get("token")),
    host: header.get("host") ?? undefined,
    expectedCluster: header.get(EXPECTED_CLUSTER_HEADER) ?? undefined,
    forwardedUser: header.get(FORWARDED_USER_HEADER) ?? undefined,
    isFromGateway: header.has(GATEWAY_HEADER),
    namesGroup: header.has(GROUP_HEADER),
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
      // A single response reports the outcome of the complete request. Withholding it would suggest that nothing was applied.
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
