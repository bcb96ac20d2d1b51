// Implements the PlacementClient calls for membership, leadership, metrics, snapshots and logs. They are documented on
// PlacementClient.

import { type CallOptions, createClient, type Transport } from "@connectrpc/connect";
import { withJson } from "../../core/json-view.js";
import type { NodeId } from "../../core/types.js";
import {
  type MembershipResponse,
  type MetricsResponse,
  RaftAdminService,
  RaftMetricsService,
  type SnapshotInfo,
} from "../../gen/service_pb.js";
import { callUnary } from "../../services/unary.js";
import { cancellable } from "./abort.js";
import type { ClientChannel } from "./channel.js";
import { clusterMembers } from "./members.js";
import type {
  ClusterLeader,
  ClusterMember,
  ClusterMembers,
  CompactedNodeLog,
  CompactNodeLogOptions,
  DownloadSnapshotOptions,
  ForceOptions,
  RequestOptions,
  WatchMetricsOptions,
} from "./options.js";
import { downloadSnapshot, type SnapshotPart } from "./snapshot.js";

const { method } = RaftAdminService;

export class ClusterAdministration {
  constructor(private readonly channel: ClientChannel) {}

  async members(options?: RequestOptions): Promise<ClusterMembers & { readonly clusterId: string }> {
    const response = await this.channel.read(options, (transport, call) =>
      callUnary(transport, RaftMetricsService.method.members, {}, call),
    );
    return withJson({ ...clusterMembers(response), clusterId: response.clusterId });
  }

  async leader(options?: RequestOptions): Promise<ClusterLeader> {
    const response = await this.channel.read(options, (transport, call) =>
      callUnary(transport, RaftMetricsService.method.leader, {}, call),
    );
    const id = response.leaderId === 0n ? undefined : response.leaderId;
    return withJson({ id, address: response.leaderAddress, term: response.term });
  }

  async metrics(endpoint: string, options?: RequestOptions): Promise<MetricsResponse> {
    const response = await this.channel.readNode(endpoint, options, (transport, call) =>
      callUnary(transport, RaftMetricsService.method.metrics, {}, call),
    );
    return withJson(response);
  }

  watchMetrics(
    endpoint: string,
    { intervalMs = 0, signal }: WatchMetricsOptions = {},
  ): AsyncGenerator<MetricsResponse> {
    const { channel } = this;
    return cancellable(signal, async function* (ending) {
      // Watches have no deadline, which a timeout of 0 expresses.
      const call = { timeoutMs: 0, signal: ending.signal };
      try {
        const responses = channel.stream(endpoint, signal, (transport) =>
          createClient(RaftMetricsService, transport).watchMetrics({ intervalMs }, call),
        );
        for await (const response of responses) yield withJson(response);
      } catch (error) {
        if (!ending.signal.aborted) throw error;
      }
    });
  }

  async initialize(
    endpoint: string,
    members: readonly ClusterMember[],
    options?: RequestOptions,
  ): Promise<ClusterMembers> {
    const request = { members: [...members] };
    return clusterMembers(
      await this.channel.administerNode(endpoint, options, (transport, call) =>
        callUnary(transport, method.initialize, request, call),
      ),
    );
  }

  addLearner(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    const request = { nodeId: id, address, ...forceOf(options) };
    return this.#change(options, (transport, call) => callUnary(transport, method.addLearner, request, call));
  }

  updateAddress(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    const request = { nodeId: id, address, ...forceOf(options) };
    return this.#change(options, (transport, call) =>
      callUnary(transport, method.updateAddress, request, call),
    );
  }

  changeMembership(members: readonly ClusterMember[], options?: ForceOptions): Promise<ClusterMembers> {
    const request = { members: [...members], ...forceOf(options) };
    return this.#change(options, (transport, call) =>
      callUnary(transport, method.changeMembership, request, call),
    );
  }

  promote(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    const request = { nodeId: id, ...forceOf(options) };
    return this.#change(options, (transport, call) =>
      callUnary(transport, method.promoteLearner, request, call),
    );
  }

  remove(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    const request = { nodeId: id, ...forceOf(options) };
    return this.#change(options, (transport, call) => callUnary(transport, method.removeNode, request, call));
  }

  async transfer(to?: NodeId, options?: RequestOptions): Promise<NodeId> {
    const response = await this.channel.administer(options, (transport, call) =>
      callUnary(transport, method.transferLeader, { nodeId: to ?? 0n }, call),
    );
    return response.leaderId;
  }

  async takeSnapshot(endpoint: string, options?: RequestOptions): Promise<SnapshotInfo | undefined> {
    const response = await this.channel.administerNode(endpoint, options, (transport, call) =>
      callUnary(transport, method.takeSnapshot, {}, call),
    );
    return response.snapshot && withJson(response.snapshot);
  }

  downloadSnapshot(
    endpoint: string,
    { take = false, linearizable = false, signal }: DownloadSnapshotOptions = {},
  ): AsyncGenerator<SnapshotPart> {
    return cancellable(signal, (ending) =>
      this.channel.stream(endpoint, signal, (transport) =>
        downloadSnapshot(transport, { take, linearizable }, ending),
      ),
    );
  }

  async compact(endpoint: string, options?: CompactNodeLogOptions): Promise<CompactedNodeLog> {
    const request = { upToIndex: options?.upToIndex ?? 0n, file: options?.file ?? false };
    const response = await this.channel.administerNode(endpoint, options, (transport, call) =>
      callUnary(transport, method.compact, request, call),
    );
    const { firstIndex, fileBytes, freeBytes, fileKept } = response;
    return withJson({ firstIndex, fileBytes, freeBytes, fileKept });
  }

  async #change(
    options: ForceOptions | undefined,
    send: (transport: Transport, call: CallOptions) => Promise<MembershipResponse>,
  ): Promise<ClusterMembers> {
    return clusterMembers(await this.channel.administer(options, send));
  }
}

function forceOf(options: ForceOptions | undefined): { readonly force: boolean } {
  return { force: options?.force ?? false };
}
