// RaftDiscoveryService: its routes, and the client that calls them.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { type NodeDescription, RaftDiscoveryService } from "../../gen/raftnode/discovery_pb.js";
import { ConnectDialer, type ConnectDialerOptions } from "../../protocol/connect-dialer.js";
import type { NodeId } from "../../raft/core/types.js";
import { MAX_MEMBERS } from "../../raft/runtime/bootstrap/initialize.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { invalid } from "../../raft/runtime/errors.js";
import { isMember, type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import { type MembershipStep, refused } from "../../raft/runtime/membership/membership-change.js";
import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { notLeader } from "../../raft/runtime/requests/request-errors.js";
import { CLUSTER_HEADER, clusterHeader } from "../../raft/transport/headers.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { Logger } from "../../util/logger.js";
import { isSameAddress } from "../../util/same-address.js";
import type { LeaderCalls } from "../services/leader/leader-calls.js";
import { requireAddress, requireId } from "../services/membership/membership-calls.js";
import type { MemberAddress } from "../services/membership/reachability.js";
import type { Discovery } from "./discovery.js";
import { DiscoveryNotServed, type DiscoveryPeers } from "./ports.js";

export interface DiscoveryRoutesOptions extends AdmissionOptions {
  readonly node: AdmissionOptions["node"] & Pick<RaftNode, "promote">;
  readonly discovery: Pick<Discovery, "meet" | "describe">;
  readonly calls: Pick<LeaderCalls, "own">;
  /** Throws unless the sender of the request may act as a node of this cluster. */
  readonly requirePeer: (context: HandlerContext) => void;
}

/** A healthy node responds within the first deadline. `join` and `promote` get the second, because they wait for a commit. */
const DISCOVER_DEADLINE_MS = 2_000;
const CHANGE_DEADLINE_MS = 5_000;
/** Members make no calls while their cluster is healthy and its membership matches `addresses`, so idle connections are closed. */
const IDLE_MS = 10_000;

export function discoveryRoutes(options: DiscoveryRoutesOptions): Routes {
  const { node, discovery, calls, requirePeer } = options;
  const serve = <T>(context: HandlerContext, handle: Parameters<typeof calls.own<T>>[1]): Promise<T> => {
    requirePeer(context);
    return calls.own(context, handle);
  };
  return (router) =>
    router.service(RaftDiscoveryService, {
      discover: ({ caller: peer }, context) =>
        serve(context, async () => {
          discovery.meet(requireDescription(peer));
          return { node: discovery.describe() };
        }),
      join: ({ caller: newcomer }, context) =>
        serve(context, (call) => admit(options, requireDescription(newcomer), call).then(() => ({}))),
      promote: ({ nodeId }, context) =>
        serve(context, (call) => node.promote(requireId(nodeId), call).then(() => ({}))),
    });
}

/** @throws RaftNodeError `invalidArgument` */
function requireDescription(node: NodeDescription | undefined): NodeDescription {
  if (node === undefined) throw invalid("the description of the node is missing");
  if (node.addresses.length > MAX_MEMBERS) throw invalid(`a node may list at most ${MAX_MEMBERS} addresses`);
  requireId(node.id);
  for (const address of [node.address, ...node.addresses]) requireAddress(address);
  if (node.leaderAddress !== "") requireAddress(node.leaderAddress);
  return node;
}

/** Closes a connection after any failure, so that the next call resolves the host name again: it may have led to the wrong server. */
export class DiscoveryClient implements DiscoveryPeers {
  readonly #dialers = new Map<string, ConnectDialer>();
  readonly #closing = new Set<Promise<void>>();
  readonly #closed = new AbortController();

  constructor(
    private readonly clusterId: string,
    private readonly dialing: ConnectDialerOptions,
  ) {}

  async discover(address: string, own: NodeDescription): Promise<NodeDescription> {
    const { discover } = RaftDiscoveryService.method;
    const node = requireDescription(
      (await this.#call(address, discover, { caller: own }, DISCOVER_DEADLINE_MS)).node,
    );
    // A connection stays with one process. Reconnecting may find another at this node's own address, or the right node after a wrong one.
    const isOwn = isSameAddress(address, own.address);
    if (isOwn || !isSameAddress(node.address, address)) this.#disconnect(address);
    return node;
  }

  async join(leaderAddress: string, newcomer: NodeDescription): Promise<void> {
    const { join } = RaftDiscoveryService.method;
    await this.#call(leaderAddress, join, { caller: newcomer }, CHANGE_DEADLINE_MS);
  }

  async promote(leaderAddress: string, nodeId: NodeId): Promise<void> {
    await this.#call(leaderAddress, RaftDiscoveryService.method.promote, { nodeId }, CHANGE_DEADLINE_MS);
  }

  /** Cancels the calls in flight. */
  async close(): Promise<void> {
    this.#closed.abort();
    for (const address of this.#dialers.keys()) this.#disconnect(address);
    await Promise.all(this.#closing);
  }

  async #call<I extends DescMessage, O extends DescMessage>(
    address: string,
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    timeoutMs: number,
  ): Promise<MessageShape<O>> {
    const { signal } = this.#closed;
    signal.throwIfAborted();
    const dialer = this.#dialers.getOrInsertComputed(
      address,
      () => new ConnectDialer({ ...this.dialing, idleMs: IDLE_MS }),
    );
    const headers = { [CLUSTER_HEADER]: clusterHeader(this.clusterId) };
    try {
      return await callUnary(dialer.dial(address), method, request, { signal, timeoutMs, headers });
    } catch (error) {
      this.#disconnect(address);
      throw explain(error, timeoutMs);
    }
  }

  #disconnect(address: string): void {
    const closing = this.#dialers.get(address)?.close();
    if (closing === undefined) return;
    this.#dialers.delete(address);
    this.#closing.add(closing);
    void closing.then(() => this.#closing.delete(closing));
  }
}

function explain(cause: unknown, timeoutMs: number): Error {
  const { code, rawMessage } = ConnectError.from(cause);
  if (code === Code.DeadlineExceeded) return new Error(`no response within ${timeoutMs} ms`, { cause });
  if (code === Code.Unimplemented)
    return new DiscoveryNotServed("it does not run with `addresses`", { cause });
  // The remote node calls itself "this node", which would mislead in the local node's status and log, where the text appears.
  return new Error(rawMessage.replace(/^this node\b/, "that node"), { cause });
}

interface AdmissionOptions {
  readonly node: Pick<RaftNode, "isLeader" | "leaderId" | "membership" | "changeMembership"> &
    WithInternals<"isActive" | "hasRemoved" | "confirmMajority">;
  /** Rejects unless the node with the given id responds at the address, and can read the cluster's log. */
  readonly requireReachable: (member: MemberAddress, call: CallOptions) => Promise<void>;
  readonly logger: Logger;
}

/**
 * The leader's side of joining: it adds a newcomer, an empty node that asks to join, as a learner. If a silent member has the newcomer's
 * address, that member is taken to have lost its data folder, and the same change removes it.
 *
 * Does nothing if the newcomer is a member already. The runtime refuses a change while another one is pending.
 * @throws RaftNodeError `notLeader`, `membershipRefused`, or any other error of `RaftNode.readIndex` or `changeMembership`
 */
export async function admit(
  { node, requireReachable, logger }: AdmissionOptions,
  { id, address, addresses }: NodeDescription,
  call: CallOptions,
): Promise<void> {
  if (!node.isLeader) throw notLeader(node.leaderId);
  if (isMember(node.membership, id)) return;
  if (node.internals.hasRemoved(id)) throw refused("it was removed; to add it again, delete its data folder");
  // A wrong DNS record may have led the newcomer here, although it belongs to another cluster with the same cluster id.
  if (addresses.every((listed) => memberAt(node.membership, listed) === undefined))
    throw refused("none of its addresses is that of a member; correct them, or the cluster id");
  await requireReachable({ id, address }, call);
  // A change that is proposed without a majority stays in the log. It would be committed when the missing members return with
  // their folders, and would remove one of them. `isActive` cannot rule that out: it stays true for a while after a member stops.
  await node.internals.confirmMajority(call);
  const predecessor = memberAt(node.membership, address);
  const steps: MembershipStep[] = [{ type: "addLearner", id, address }];
  if (predecessor !== undefined) {
    if (node.internals.isActive(predecessor))
      throw refused(
        `member ${predecessor} advertises the same address, and still responds; if that lasts, stop one of them`,
      );
    steps.push({ type: "remove", id: predecessor });
  } else if (memberIds(node.membership).length >= MAX_MEMBERS) {
    throw refused(`the cluster already has ${MAX_MEMBERS} members`);
  }
  await node.changeMembership(steps, call);
  const fields = { peer: id.toString(), address };
  if (predecessor === undefined) logger.info(fields, "added a new node as a learner");
  else
    logger.warn(
      { ...fields, removed: predecessor.toString() },
      "a member has lost its data folder: removed it, and added the empty node at its address as a learner",
    );
}

function memberAt({ addresses }: Membership, address: string): NodeId | undefined {
  return [...addresses].find(([, used]) => isSameAddress(used, address))?.[0];
}
