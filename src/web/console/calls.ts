// RPC clients for the node that served this page.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { AccessService } from "../../gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../gen/raftnode/admin_pb.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import { RaftHostService } from "../../gen/raftnode/host_pb.js";
import { KvService } from "../../gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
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
  if (code === Code.Canceled) return "The request was canceled.";
  return sentence(rawMessage);
}

/** Returns true if the browser could not reach the node at all. */
export function isOutOfReach(error: unknown): boolean {
  return ConnectError.from(error).cause instanceof TypeError;
}

/** Returns true if the node is unreachable, does not respond in time, or has no leader for a call that needs one. */
export function isUnavailable(error: unknown): boolean {
  const { code } = ConnectError.from(error);
  return isOutOfReach(error) || code === Code.Unavailable || code === Code.DeadlineExceeded;
}

/** Returns true if the node is unavailable or overloaded, so that a retry may succeed. */
export function isTransient(error: unknown): boolean {
  return isUnavailable(error) || reasonOf(error) === "inboxFull";
}

/** The codes with which a node or a proxy refuses a call before it runs. */
const REFUSALS: readonly Code[] = [
  Code.InvalidArgument,
  Code.PermissionDenied,
  Code.ResourceExhausted,
  Code.Unauthenticated,
  Code.Unimplemented,
];

/** Returns true if a write that has failed with this error may take effect all the same, now or later. */
export function isOutcomeUnknown(error: unknown): boolean {
  if (!(error instanceof ConnectError)) return false;
  const [detail] = error.findDetails(ErrorDetailSchema);
  return detail === undefined
    ? !REFUSALS.includes(error.code)
    : detail.outcome === ErrorDetail_Outcome.UNKNOWN;
}

/** Like `messageOf`, for a call that changes something. */
export function messageOfWrite(error: unknown): string {
  const message = messageOf(error);
  return isOutcomeUnknown(error)
    ? `${message} The outcome is unknown: the change may have been applied, or may still be.`
    : message;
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
