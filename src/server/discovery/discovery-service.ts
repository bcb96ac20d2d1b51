// RaftDiscoveryService: its routes, and the client that calls them.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { type NodeDescription, RaftDiscoveryService } from "../../gen/raftnode/discovery_pb.js";
import { ConnectDialer, type ConnectDialerOptions } from "../../protocol/connect-dialer.js";
import type { NodeId } from "../../raft/core/types.js";
import { MAX_MEMBERS } from "../../raft/runtime/bootstrap/initialize.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { CLUSTER_HEADER, clusterHeader } from "../../raft/transport/headers.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import { isSameAddress } from "../../util/same-address.js";
import type { LeaderCalls } from "../services/leader/leader-calls.js";
import { requireAddress, requireId } from "../services/membership/membership-calls.js";
import { type AdmissionOptions, admit } from "./admission.js";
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
    const dialer = this.#dialers.get(address) ?? new ConnectDialer({ ...this.dialing, idleMs: IDLE_MS });
    this.#dialers.set(address, dialer);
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
