// RaftMetricsService: what this node knows, from memory. Never waits for the disk, a quorum or another node.

import { create, equals, type MessageInitShape } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import type { NodeId } from "../../core/types.js";
import {
  LoadIntervalSchema,
  type MetricsResponse,
  MetricsResponseSchema,
  NodeUsageSchema,
  RaftMetricsService,
  Role,
} from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { Clock } from "../../node/ports.js";
import type { NodeRole, NodeStatus } from "../../node/status.js";
import { delay } from "../../util/delay.js";
import { ServiceError } from "../connect-errors.js";
import type { PeerDialer } from "../leader/forwarding.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import { membershipMessage } from "../membership/membership-message.js";
import { clusterReport } from "./cluster-report.js";

/** What is asked of the node here; a RaftNode fits. */
export interface ObservedNode {
  status(): NodeStatus;
}

export interface MetricsRoutesOptions {
  readonly node: ObservedNode;
  readonly calls: LeaderCalls;
  /** Of the program, for operators. */
  readonly version: string;
  /** See `CommandFormats.newest`. Default 0: unknown. */
  readonly commandFormat?: number | undefined;
  /** See `StateMachine.origin`. */
  readonly stateOrigin?: (() => bigint | undefined) | undefined;
  /** Chosen by this process at its start. */
  readonly incarnation?: string | undefined;
  /** Of the listener for clients alone, for clients that reach the node at an address. Default: there is none. */
  readonly clientsAddressAt?: ((address: string) => string | undefined) | undefined;
  /** Members for which two processes run. */
  readonly duplicateNodes?: (() => readonly NodeId[]) | undefined;
  /** What the process knows of its disk and its work. Default: nothing. */
  readonly usage?: (() => MessageInitShape<typeof NodeUsageSchema>) | undefined;
  /** What it had to do in the last minutes. Default: nothing. */
  readonly load?: (() => readonly MessageInitShape<typeof LoadIntervalSchema>[]) | undefined;
  /** By which other nodes are asked; `Cluster` is not served without. */
  readonly dialer?: PeerDialer | undefined;
  readonly clock: Clock;
  /** Watches at a time; more are refused. Default 1,000. */
  readonly maxWatches?: number | undefined;
}

const DEFAULT_INTERVAL_MS = 1_000;
const MIN_INTERVAL_MS = 100;
const MAX_INTERVAL_MS = 600_000;
const DEFAULT_MAX_WATCHES = 1_000;

const ROLES: Readonly<Record<NodeRole, Role>> = {
  follower: Role.FOLLOWER,
  preCandidate: Role.PRE_CANDIDATE,
  candidate: Role.CANDIDATE,
  leader: Role.LEADER,
  learner: Role.LEARNER,
};

/** Mounts RaftMetricsService on a Connect router. */
export function metricsRoutes(options: MetricsRoutesOptions): (router: ConnectRouter) => void {
  const { node, calls, clock, dialer, usage, load, maxWatches = DEFAULT_MAX_WATCHES } = options;
  let watches = 0;

  const metricsNow = (status: NodeStatus, withLoad: boolean): MetricsResponse =>
    Object.assign(metrics(status, options), {
      nowMs: BigInt(Date.now()),
      ...(usage && { usage: create(NodeUsageSchema, usage()) }),
      load: (withLoad && load?.().map((interval) => create(LoadIntervalSchema, interval))) || [],
    });

  async function* watch(intervalMs: number, signal: AbortSignal): AsyncGenerator<MetricsResponse> {
    if (watches >= maxWatches) {
      throw new RaftNodeError("inboxFull", `${watches} watches of metrics are open on this node`);
    }
    watches += 1;
    try {
      let last: MetricsResponse | undefined;
      while (!signal.aborted) {
        const now = metrics(node.status(), options);
        // A slow client gets fewer, each as of the moment at which it could be sent.
        if (last === undefined || !equals(MetricsResponseSchema, last, now)) yield now;
        last = now;
        await delay(clock, intervalMs, signal);
      }
    } finally {
      watches -= 1;
    }
  }

  return (router) =>
    router.service(RaftMetricsService, {
      metrics: ({ withLoad }, context) =>
        calls.local("read", context, () => metricsNow(node.status(), withLoad)),
      cluster: (_, context) =>
        calls.own(context, async (call) => {
          if (dialer === undefined) throw new ServiceError("unsupported", "this node asks no other nodes");
          const status = node.status();
          return clusterReport({ status, metrics: metricsNow(status, true), dialer, context }, call);
        }),
      leader: (_, context) =>
        calls.local("read", context, () => {
          const { leaderId, leaderAddress, term } = node.status();
          return { leaderId: leaderId ?? 0n, leaderAddress: leaderAddress ?? "", term };
        }),
      members: (_, context) =>
        calls.local("read", context, () => {
          const { membership, clusterId } = node.status();
          return { membership: membershipMessage(membership), clusterId };
        }),
      watchMetrics: (request, context) =>
        calls.stream(context, (signal) => watch(requireInterval(request.intervalMs), signal)),
    });
}

function requireInterval(intervalMs: number): number {
  if (intervalMs === 0) return DEFAULT_INTERVAL_MS;
  if (intervalMs >= MIN_INTERVAL_MS && intervalMs <= MAX_INTERVAL_MS) return intervalMs;
  throw new RaftNodeError(
    "invalidArgument",
    `interval_ms is ${intervalMs}: give ${MIN_INTERVAL_MS} to ${MAX_INTERVAL_MS}, or 0 for ${DEFAULT_INTERVAL_MS}`,
  );
}

function metrics(status: NodeStatus, options: MetricsRoutesOptions): MetricsResponse {
  const { version, commandFormat = 0, incarnation = "" } = options;
  const { stateOrigin, duplicateNodes, clientsAddressAt } = options;
  return create(MetricsResponseSchema, {
    id: status.id,
    clusterId: status.clusterId,
    role: ROLES[status.role],
    term: status.term,
    leaderId: status.leaderId ?? 0n,
    firstIndex: status.firstIndex,
    lastIndex: status.lastIndex,
    commit: status.commit,
    applied: status.applied,
    snapshotIndex: status.snapshotIndex,
    membership: membershipMessage(status.membership),
    peers: status.progress
      .filter(({ id }) => id !== status.id)
      .map((peer) => ({
        id: peer.id,
        matched: peer.matched,
        nextIndex: peer.nextIdx,
        state: peer.state,
        recentActive: peer.recentActive,
        pendingSnapshot: peer.pendingSnapshot,
      })),
    pendingProposals: BigInt(status.pendingProposals),
    version,
    commandFormat,
    linearizableDownloads: true,
    stateOrigin: stateOrigin?.() ?? 0n,
    bootstrapId: status.membership.bootstrapId ?? 0n,
    mismatchedPeers: [...status.mismatchedPeers],
    outOfSpace: status.space !== "ok",
    impairment: status.impairment?.message ?? "",
    incarnation,
    duplicateNodes: [...(duplicateNodes?.() ?? [])],
    clientsAddress: clientsAddressAt?.(status.membership.addresses.get(status.id) ?? "") ?? "",
  });
}
