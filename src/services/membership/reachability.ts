// Whether the node that is to be named as a member answers at the address that is to be its, before the group relies on it: a
// typing error in a membership cannot be taken back without another change.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import type { NodeId } from "../../core/types.js";
import { RaftMetricsService } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { CallOptions } from "../../node/requests/calls.js";
import type { PeerDialer } from "../leader/forwarding.js";

export interface MemberAddress {
  readonly id: NodeId;
  readonly address: string;
}

export interface ReachabilityOptions {
  readonly dialer: PeerDialer;
  readonly clusterId: string;
  /** Of the commands that they must be able to read, as of now; see `CommandFormats`. Default: any. */
  readonly commandFormat?: (() => number | undefined) | undefined;
}

/** No connection inside of a cluster takes longer to answer. */
const MAX_WAIT_MS = 2_000;
/** Of the caller's own time: the change itself needs some as well. */
const MAX_DEADLINE_SHARE = 0.5;

/**
 * @param call with `force`, only what answers and runs an older version is refused: its state would be another one for ever
 * @throws RaftNodeError `membershipRefused` naming the address and what is there instead: nothing, a node of another cluster,
 *   another node, something that is no node, or an older version of the program.
 */
export async function requireReachable(
  members: readonly MemberAddress[],
  options: ReachabilityOptions,
  call: CallOptions & { readonly force?: boolean | undefined },
): Promise<void> {
  await Promise.all(members.map((member) => checkMember(member, options, call)));
}

async function checkMember(
  { id, address }: MemberAddress,
  options: ReachabilityOptions,
  call: CallOptions & { readonly force?: boolean | undefined },
): Promise<void> {
  let found: FoundNode;
  try {
    found = await nodeAt(address, options, call, `node ${id}`);
  } catch (error) {
    if (call.force === true && call.signal?.aborted !== true) return;
    throw error;
  }
  requireKnownFormat(found, address, options);
  if (found.id === id || call.force === true) return;
  throw refused(`node ${id}`, address, `node ${found.id} answers there`);
}

/**
 * Which node answers at an address.
 * @throws RaftNodeError as `requireReachable`
 */
export async function idAt(
  address: string,
  options: ReachabilityOptions,
  call: CallOptions,
): Promise<NodeId> {
  const found = await nodeAt(address, options, call, "the node");
  requireKnownFormat(found, address, options);
  return found.id;
}

interface FoundNode {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly commandFormat: number;
}

/** @param who is expected there, for people */
async function nodeAt(
  address: string,
  { dialer, clusterId }: ReachabilityOptions,
  { signal, deadlineMs = MAX_WAIT_MS }: CallOptions,
  who: string,
): Promise<FoundNode> {
  const timeoutMs = Math.max(1, Math.floor(Math.min(MAX_WAIT_MS, deadlineMs * MAX_DEADLINE_SHARE)));
  const there = createClient(RaftMetricsService, dialer.dialAnew?.(address) ?? dialer.dial(address));
  let found: FoundNode;
  try {
    found = await there.metrics({}, { timeoutMs, ...(signal === undefined ? {} : { signal }) });
  } catch (error) {
    if (signal?.aborted === true) throw new RaftNodeError("aborted", "the call was cancelled");
    throw refused(who, address, whyNot(error, timeoutMs, dialer.neverSent(error)), error);
  }
  if (found.clusterId === clusterId) return found;
  throw refused(who, address, `a node of cluster ${JSON.stringify(found.clusterId)} answers there`);
}

function requireKnownFormat(found: FoundNode, address: string, { commandFormat }: ReachabilityOptions): void {
  if (Math.max(found.commandFormat, 1) >= (commandFormat?.() ?? 1)) return;
  throw new RaftNodeError(
    "membershipRefused",
    `node ${found.id} at ${address} runs an older version, which cannot read this cluster's log: install the version of the other nodes there`,
  );
}

function whyNot(error: unknown, timeoutMs: number, neverSent: boolean): string {
  const { code, rawMessage } = ConnectError.from(error);
  if (code === Code.DeadlineExceeded) return `nothing answered there within ${timeoutMs} ms`;
  if (neverSent || code === Code.Unavailable) return `nothing answers there (${rawMessage})`;
  return `the server there does not identify itself as a node (${rawMessage})`;
}

function refused(who: string, address: string, why: string, cause?: unknown): RaftNodeError {
  return new RaftNodeError(
    "membershipRefused",
    `${who} cannot be reached at ${address}: ${why}; start it there first, correct the address, or force it`,
    { cause },
  );
}
