// Serves and calls Connect services over HTTP/2, and tells how a call has ended.

import { Code, ConnectError, type ConnectRouter, type Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { onTestFinished } from "vitest";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import type { StateMachine } from "../../src/raft/runtime/ports/state-machine.js";
import { listenHttp2 } from "../../src/raft/transport/listeners.js";
import { formatAddress } from "../../src/rpc/dialing/address.js";
import type { EmbeddedNode } from "../../src/server/embedded-node.js";
import { failureOf } from "./failure.js";

/** Serves routes over HTTP/2 on a free port until the test ends. */
export async function serve(routes: (router: ConnectRouter) => void, shutdownGraceMs = 50) {
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, routes, logger: SILENT, shutdownGraceMs });
  onTestFinished(() => listener.close());
  return { listener, address: formatAddress(listener.address) };
}

export const PROTOCOLS = ["Connect", "gRPC"] as const;
export type Protocol = (typeof PROTOCOLS)[number];

export function transportTo(
  at: { readonly id?: bigint; readonly address: string } | EmbeddedNode<StateMachine>,
  protocol: Protocol = "Connect",
): Transport {
  const address = typeof at.address === "string" ? at.address : formatAddress(at.address);
  const baseUrl = `http://${address}`;
  return protocol === "Connect"
    ? createConnectTransport({ baseUrl, httpVersion: "2" })
    : createGrpcTransport({ baseUrl });
}

/** Returns the reason and message of a call that must fail. */
export async function refusalOf(call: Promise<unknown>): Promise<{ reason: string; message: string }> {
  const error = await errorOf(call);
  return { reason: errorDetail(error)?.reason ?? "", message: error.rawMessage };
}

export function errorOf(call: Promise<unknown>): Promise<ConnectError> {
  return failureOf(call, ConnectError);
}

/** Returns "ok", or the name of the call's code, such as "NotFound". */
export function codeOf(call: PromiseLike<unknown>): Promise<string> {
  return Promise.resolve(call).then(
    () => "ok",
    (error: unknown) => Code[ConnectError.from(error).code],
  );
}

/** Returns "ok", or the reason in the detail of the call's error. Any other error is returned as text. */
export function outcomeOf(call: PromiseLike<unknown>): Promise<string> {
  return Promise.resolve(call).then(
    () => "ok",
    (error: unknown) => errorDetail(error)?.reason ?? String(error),
  );
}
