// The peer network of a process. All groups share one transport and one record of data folder identities.

import type { SecureClientSessionOptions } from "node:http2";
import { type GroupId, type NodeId, sortedIds } from "../../../raft/core/types.js";
import { DataLossDetected } from "../../../raft/runtime/errors.js";
import { createHostTransport, type HostTransport } from "../../../raft/transport/host-transport.js";
import { ReceivedMetrics } from "../../../raft/transport/transport-metrics.js";
import type { Cleanup } from "../../../util/cleanup.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { GROUP_ZERO, roleOf } from "../../group-zero.js";
import { advertisedAddress } from "../addresses.js";
import { logFolder } from "../host-folder.js";
import type { ListeningOptions } from "../host-options.js";
import { HostIdentities } from "./host-identities.js";
import type { Rejection } from "./member-identities.js";

/** How long requests from a stopped process may still arrive after the first request from its successor. */
const MAX_DELIVERY_MS = 10_000;
const LOG_INTERVAL_MS = 60_000;
/** How long a node is reported as a duplicate after the last evidence. */
const REPORT_MS = 30_000;

export interface HostNetwork {
  readonly transport: HostTransport;
  readonly received: ReceivedMetrics;
  readonly identities: HostIdentities;
  /** Stops the process if the rejection means that its folder has lost data. */
  readonly stopIfLost: (rejection: Rejection | undefined) => void;
  readonly duplicates: DuplicateNodeDetector;
  /** The address that each member has named in its latest request. */
  readonly advertised: Map<NodeId, string>;
}

export interface HostNetworkOptions {
  readonly options: ListeningOptions;
  readonly incarnation: string;
  /** The groups that the folder contains. */
  readonly groupIds: readonly GroupId[];
  readonly fail: (error: Error) => void;
  readonly condemn: (error: DataLossDetected) => void;
  readonly tls: (() => SecureClientSessionOptions) | undefined;
  readonly authorization: () => string | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly cleanup: Cleanup;
}

/** The log's folder must exist. @throws StorageFault */
export async function openNetwork({
  options,
  cleanup,
  groupIds,
  fail,
  condemn,
  ...common
}: HostNetworkOptions): Promise<HostNetwork> {
  const { clock, logger } = common;
  const { id, clusterId, dataDir, electionTimeoutMs, transportLimits: limits } = options;
  const dir = logFolder(dataDir);
  const hasGroup0 = groupIds.includes(GROUP_ZERO);
  const hasOtherGroups = groupIds.some((group) => !roleOf(group).definesCluster);
  const identities = await HostIdentities.open({ dir, self: id, hasGroup0, hasOtherGroups, clock, logger });
  cleanup.add(() => identities.close());
  const stopIfLost = (rejection: Rejection | undefined): void => {
    if (rejection?.kind === "dataLoss") condemn(new DataLossDetected(id, rejection.problem));
    if (rejection?.kind === "suspectedLoss") fail(new DataLossDetected(id, rejection.problem));
  };
  const received = new ReceivedMetrics();
  const transport = createHostTransport({
    ...common,
    id,
    clusterId,
    limits,
    electionTimeoutMs,
    received,
    identityHeader: () => identities.identityHeader(),
    onIdentityRejected: (by, header) => stopIfLost(identities.verifyRejection(by, header)),
    advertisedAddress: advertisedAddress(options),
  });
  cleanup.add(() => transport.close());
  const isMember = identities.isMember.bind(identities);
  const duplicates = new DuplicateNodeDetector({ clock, logger, isMember });
  return { transport, received, identities, stopIfLost, duplicates, advertised: new Map() };
}

interface DuplicateNodeDetectorOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly isMember: (id: NodeId) => boolean;
}

interface ObservedNode {
  readonly newest: string;
  /** The incarnation before `newest`. */
  readonly previous: string | undefined;
  readonly sinceMs: number;
  /** Whether the last request came from the newest process. */
  wasNewestLast: boolean;
  loggedMs: number;
  /** When requests of both processes were last seen. */
  duplicateMs: number;
}

/**
 * Detects two processes that run as the same node, for example with copies of one data folder: their requests look like those of a node
 * that is restarted again and again. Only the process at the member's address gets entries and vote requests, so nothing is lost, but the
 * cluster has one node less than it seems.
 */
export class DuplicateNodeDetector {
  readonly #seen = new Map<NodeId, ObservedNode>();

  constructor(private readonly options: DuplicateNodeDetectorOptions) {}

  /** Whether no later process has sent requests as this node. */
  isNewest(id: NodeId, incarnation: string): boolean {
    const observed = this.#seen.get(id);
    if (observed?.newest === incarnation) {
      observed.wasNewestLast = true;
      return true;
    }
    const { clock, isMember } = this.options;
    if (observed === undefined || observed.previous !== incarnation) {
      const previous = observed?.newest;
      const started = {
        sinceMs: clock.nowMs(),
        wasNewestLast: true,
        loggedMs: Number.NEGATIVE_INFINITY,
        duplicateMs: Number.NEGATIVE_INFINITY,
      };
      if (isMember(id)) this.#seen.set(id, { newest: incarnation, previous, ...started });
      return true;
    }
    if (observed.wasNewestLast) this.#reportDuplicate(id, observed, clock.nowMs());
    observed.wasNewestLast = false;
    return false;
  }

  /** The members for which two processes have sent requests recently. */
  get members(): readonly NodeId[] {
    const nowMs = this.options.clock.nowMs();
    return sortedIds(
      [...this.#seen].filter(([, observed]) => nowMs - observed.duplicateMs <= REPORT_MS).map(([id]) => id),
    );
  }

  #reportDuplicate(id: NodeId, observed: ObservedNode, nowMs: number): void {
    if (nowMs - observed.sinceMs <= MAX_DELIVERY_MS) return;
    observed.duplicateMs = nowMs;
    if (nowMs - observed.loggedMs <= LOG_INTERVAL_MS) return;
    observed.loggedMs = nowMs;
    this.options.logger.error(
      { peer: id.toString() },
      "two processes run as one node, perhaps with copies of one data folder: stop the one that is not at the member's address",
    );
  }
}
