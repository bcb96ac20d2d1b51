// Implements the PlacementClient calls for membership, leadership, metrics, snapshots and logs. They are documented on
// PlacementClient.

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { cancellable } from "../../client/abort.js";
import type {
  ClusterLeader,
  ClusterMember,
  ClusterMembers,
  CompactedNodeLog,
  CompactNodeLogOptions,
  DownloadSnapshotOptions,
  ForceOptions,
  RequestOptions,
  SkipEntryOptions,
  SkippedEntry,
  WatchMetricsOptions,
} from "../../client/options.js";
import {
  type MembershipResponse,
  type MembershipResponseSchema,
  RaftAdminService,
  type SnapshotInfo,
} from "../../gen/raftnode/admin_pb.js";
import { type MetricsResponse, RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { withJson } from "../../raft/core/json-view.js";
import type { NodeId } from "../../raft/core/types.js";
import type { ClientChannel } from "./channel.js";
import { downloadSnapshot, type SnapshotPart } from "./snapshot.js";

const { method } = RaftAdminService;

export class ClusterAdministration {
  constructor(private readonly channel: ClientChannel) {}

  async members(options?: RequestOptions): Promise<ClusterMembers & { readonly clusterId: string }> {
    const response = await this.channel.read(RaftMetricsService.method.members, {}, options);
    return withJson({ ...clusterMembers(response), clusterId: response.clusterId });
  }

  async leader(options?: RequestOptions): Promise<ClusterLeader> {
    const response = await this.channel.read(RaftMetricsService.method.leader, {}, options);
    const id = response.leaderId === 0n ? undefined : response.leaderId;
    return withJson({ id, address: response.leaderAddress, term: response.term });
  }

  async metrics(endpoint: string, options?: RequestOptions): Promise<MetricsResponse> {
    const response = await this.channel.read(RaftMetricsService.method.metrics, {}, options, { endpoint });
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
        const responses = channel.stream(endpoint, signal, (transport, headers) =>
          createClient(RaftMetricsService, transport).watchMetrics({ intervalMs }, { headers, ...call }),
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
    return clusterMembers(await this.channel.administer(method.initialize, request, options, { endpoint }));
  }

  addLearner(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#change(method.addLearner, { nodeId: id, address }, options);
  }

  updateAddress(id: NodeId, address: string, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#change(method.updateAddress, { nodeId: id, address }, options);
  }

  changeMembership(members: readonly ClusterMember[], options?: ForceOptions): Promise<ClusterMembers> {
    return this.#change(method.changeMembership, { members: [...members] }, options);
  }

  promote(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#change(method.promoteLearner, { nodeId: id }, options);
  }

  remove(id: NodeId, options?: ForceOptions): Promise<ClusterMembers> {
    return this.#change(method.removeNode, { nodeId: id }, options);
  }

  async transfer(to?: NodeId, options?: RequestOptions): Promise<NodeId> {
    const response = await this.channel.administer(method.transferLeader, { nodeId: to ?? 0n }, options);
    return response.leaderId;
  }

  async takeSnapshot(endpoint: string, options?: RequestOptions): Promise<SnapshotInfo | undefined> {
    const response = await this.channel.administer(method.takeSnapshot, {}, options, { endpoint });
    return response.snapshot && withJson(response.snapshot);
  }

  downloadSnapshot(
    endpoint: string,
    { take = false, linearizable = false, signal }: DownloadSnapshotOptions = {},
  ): AsyncGenerator<SnapshotPart> {
    return cancellable(signal, (ending) =>
      this.channel.stream(endpoint, signal, (transport, headers) =>
        downloadSnapshot(transport, { take, linearizable }, ending, headers),
      ),
    );
  }

  async compact(endpoint: string, options?: CompactNodeLogOptions): Promise<CompactedNodeLog> {
    const request = { upToIndex: options?.upToIndex ?? 0n, file: options?.file ?? false };
    const response = await this.channel.administer(method.compact, request, options, { endpoint });
    const { firstIndex, fileBytes, freeBytes, fileKept } = response;
    return withJson({ firstIndex, fileBytes, freeBytes, fileKept });
  }

  async skipEntry(index: bigint, options?: SkipEntryOptions): Promise<SkippedEntry> {
    const request = { index, reason: options?.reason ?? "", dryRun: options?.dryRun ?? false };
    const { skipped, command, nodeIds } = await this.channel.administer(method.skipEntry, request, options);
    return withJson({ skipped, command, nodeIds });
  }

  async #change<I extends DescMessage>(
    change: DescMethodUnary<I, typeof MembershipResponseSchema>,
    request: MessageInitShape<I>,
    options: ForceOptions | undefined,
  ): Promise<ClusterMembers> {
    return clusterMembers(
      await this.channel.administer(change, { ...request, force: options?.force ?? false }, options),
    );
  }
}

function clusterMembers({ membership }: Pick<MembershipResponse, "membership">): ClusterMembers {
  const { votersIncoming = [], votersOutgoing = [] } = membership ?? {};
  return withJson({
    members: (membership?.members ?? []).map(({ id, address, learner }) => ({ id, address, learner })),
    index: membership?.index ?? 0n,
    joint: membership?.joint ?? false,
    ...(votersOutgoing.length > 0 && { votersIncoming, votersOutgoing }),
  });
}
