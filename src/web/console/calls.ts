// RPC clients for the node that served this page.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import {
  AccessService,
  ErrorDetailSchema,
  KvService,
  RaftAdminService,
  RaftHostService,
  RaftMetricsService,
} from "../../gen/service_pb.js";
import { showToken } from "./session.js";

export const TIMEOUT_MS = 10_000;

const transport = createConnectTransport({
  baseUrl: location.origin,
  useBinaryFormat: true,
  defaultTimeoutMs: TIMEOUT_MS,
  interceptors: [showToken],
});

export const access = createClient(AccessService, transport);
export const metrics = createClient(RaftMetricsService, transport);
export const kv = createClient(KvService, transport);
export const admin = createClient(RaftAdminService, transport);
export const host = createClient(RaftHostService, transport);

/** Returns call options that address one of the node's groups. */
export function toGroup(id: bigint): { readonly headers: HeadersInit } {
  return { headers: { "raft-group": id.toString() } };
}

/** Returns a readable description of an error. */
export function messageOf(error: unknown): string {
  const { code, rawMessage } = ConnectError.from(error);
  if (isOutOfReach(error)) return "The node does not respond.";
  if (reasonOf(error) === "noLeader") return "This needs a leader, and there is none now.";
  if (code === Code.DeadlineExceeded) return "The request timed out.";
  return sentence(rawMessage);
}

/** Returns true if the browser could not reach the node at all. */
export function isOutOfReach(error: unknown): boolean {
  return ConnectError.from(error).cause instanceof TypeError;
}

/** Returns true if the node is unreachable, has no leader or is overloaded, so that a retry may succeed. */
export function isTransient(error: unknown): boolean {
  const { code } = ConnectError.from(error);
  const isUnreachable = isOutOfReach(error) || code === Code.Unavailable || code === Code.DeadlineExceeded;
  return isUnreachable || reasonOf(error) === "inboxFull";
}

/** Turns a node's message, which starts in lower case and has no full stop, into a sentence. */
export function sentence(text: string): string {
  const first = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(first) ? first : `${first}.`;
}

/** Returns the error's reason, as listed in docs/reference/errors.md. */
export function reasonOf(error: unknown): string | undefined {
  return ConnectError.from(error).findDetails(ErrorDetailSchema)[0]?.reason;
}
