// Checks that a new member responds at its address before the group relies on it, because a typo in the membership can only be
// fixed by another change.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { type MetricsResponse, RaftMetricsService } from "../../../gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../../protocol/connect-errors.js";
import type { NodeId } from "../../../raft/core/types.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";

export interface MemberAddress {
  readonly id: NodeId;
  readonly address: string;
}

export interface ReachabilityOptions {
  readonly dialer: PeerDialer;
  readonly clusterId: string;
  /** Returns the command format that new members must be able to read; see `CommandFormats`. Default: any. */
  readonly commandFormat?: (() => number | undefined) | undefined;
  /** Returns the format of typed machines that new members must support. Default: any. */
  readonly typedMachineFormat?: (() => number) | undefined;
}

/** A healthy node of the cluster responds within this time. */
const MAX_WAIT_MS = 2_000;
/** The share of the caller's deadline that the check may use; the change itself needs the rest. */
const MAX_DEADLINE_SHARE = 0.5;

/**
 * Checks that each member responds at its address.
 * @param call with `force`, only a node that runs an older version is refused, because its state would diverge
 * @throws RaftNodeError `membershipRefused`, with the address and what was found there: nothing, a node of another cluster,
 *   another node, another kind of server, or an older version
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
  throw refused(`node ${id}`, address, `node ${found.id} responds there`);
}

/**
 * Returns the id of the node at an address.
 * @throws RaftNodeError like `requireReachable`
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

type FoundNode = Pick<
  MetricsResponse,
  "id" | "clusterId" | "commandFormat" | "typedMachineFormat" | "membership"
>;

/** @param expected names the expected node in messages */
async function nodeAt(
  address: string,
  { dialer, clusterId }: ReachabilityOptions,
  { signal, deadlineMs = MAX_WAIT_MS }: CallOptions,
  expected: string,
): Promise<FoundNode> {
  const timeoutMs = Math.max(1, Math.floor(Math.min(MAX_WAIT_MS, deadlineMs * MAX_DEADLINE_SHARE)));
  const client = createClient(RaftMetricsService, dialer.dialAnew?.(address) ?? dialer.dial(address));
  let found: FoundNode;
  try {
    found = await client.metrics({}, { timeoutMs, ...(signal === undefined ? {} : { signal }) });
  } catch (error) {
    if (signal?.aborted === true) throw new RaftNodeError("aborted", "the call was cancelled");
    throw refused(expected, address, describeFailure(error, timeoutMs, dialer.neverSent(error)), error);
  }
  if (found.clusterId === clusterId) return found;
  throw refused(expected, address, `a node of cluster ${JSON.stringify(found.clusterId)} responds there`);
}

function requireKnownFormat(found: FoundNode, address: string, options: ReachabilityOptions): void {
  // A node with many groups has no state machine to ask until it has a replica of group 0.
  const lacksReplica = found.membership === undefined && found.commandFormat === 0;
  const readsCommands = lacksReplica || Math.max(found.commandFormat, 1) >= (options.commandFormat?.() ?? 1);
  if (readsCommands && Math.max(found.typedMachineFormat, 1) >= (options.typedMachineFormat?.() ?? 1)) return;
  throw new RaftNodeError(
    "membershipRefused",
    `node ${found.id} at ${address} runs an older version, which cannot read this cluster's log: install the version of the other nodes there`,
  );
}

function describeFailure(error: unknown, timeoutMs: number, neverSent: boolean): string {
  const { code, rawMessage } = ConnectError.from(error);
  if (code === Code.DeadlineExceeded) return `nothing responded there within ${timeoutMs} ms`;
  if (errorDetail(error)?.reason === "otherCluster") return "a node of another cluster responds there";
  if (neverSent || code === Code.Unavailable) return `nothing responds there (${rawMessage})`;
  return `the server there does not identify itself as a node (${rawMessage})`;
}

function refused(expected: string, address: string, problem: string, cause?: unknown): RaftNodeError {
  // Without a cause, another node has responded, and forcing would not help.
  const advice =
    cause === undefined ? "correct the address" : "start it there first, correct the address, or force it";
  return new RaftNodeError(
    "membershipRefused",
    `${expected} cannot be reached at ${address}: ${problem}; ${advice}`,
    { cause },
  );
}
