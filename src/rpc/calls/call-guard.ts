// The hook for authorization: the embedder decides who may call what. The pipeline calls the guard before it decodes a request.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import type { ConnectError } from "@connectrpc/connect";
import type { Connection } from "../connection.js";

export interface GuardInput {
  readonly method: DescMethod;
  readonly connection: Connection;
  /** The credentials from the `authorization` or `token` header, if any. */
  readonly authorization: string | undefined;
  /** The `host` header: the name by which an HTTP/1.1 client reached the node. */
  readonly host: string | undefined;
  /** The user for whom the caller claims to forward the call. Any caller can claim that, so it counts only for trusted ones. */
  readonly forwardedUser?: string | undefined;
  /** Identifies the cluster that the caller means to reach. */
  readonly expectedCluster?: string | undefined;
  /** The call says that a grpc-gateway relays it. The certificate is then the gateway's, not the caller's. */
  readonly isFromGateway?: boolean | undefined;
  /** @internal The call has the header that names a group. */
  readonly namesGroup?: boolean | undefined;
}

/** A header that grpc-gateway adds to the calls that it relays. */
export const GATEWAY_HEADER = "grpcgateway-accept";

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
  call: GuardInput,
  requestBytes?: number,
) => Admission | undefined | Promise<Admission | undefined>;

/** Returns the credentials of a request. Some clients send a bare token, in either the `token` or the `authorization` header. */
export function credentialsOf(
  authorization: string | null | undefined,
  token: string | readonly string[] | null | undefined,
): string | undefined {
  const credentials = authorization ?? (typeof token === "string" ? token : undefined);
  return credentials === undefined || credentials.includes(" ") ? credentials : `Bearer ${credentials}`;
}
