// The timers, queues and space that the groups of a process share, so that their cost does not grow with the number of groups.

import type { ConnectDialer } from "../../protocol/connect-dialer.js";
import { CommandBacklog } from "../../raft/routing/command-backlog.js";
import { ForwardQueues } from "../../raft/routing/forward-queue.js";
import { SnapshotSpace } from "../../raft/storage/snapshots/snapshot-space.js";
import { DEFAULT_SPACE_LIMITS } from "../../raft/storage/space-guard.js";
import type { Clock } from "../../util/clock.js";
import type { ListeningOptions } from "./host-options.js";
import type { HostNetwork } from "./peers/host-network.js";
import { PeerReports } from "./peers/peer-reports.js";
import type { ProcessClocks } from "./process-clocks.js";

export interface GroupResources {
  /** The clock that makes the groups tick together. */
  readonly clock: Clock;
  readonly forwardQueues: ForwardQueues;
  readonly commandBacklog: CommandBacklog;
  /** The disk space for the snapshots of all groups. */
  readonly snapshotSpace: SnapshotSpace;
  readonly peerReports: PeerReports;
}

export function groupResources(
  { dataDir, log }: ListeningOptions,
  { clock, groupClock }: ProcessClocks,
  { dialer, network }: { readonly dialer: ConnectDialer; readonly network: HostNetwork },
): GroupResources {
  const { reserveBytes, minFreeBytes = DEFAULT_SPACE_LIMITS.minFreeBytes } = log?.space ?? {};
  return {
    clock: groupClock,
    forwardQueues: new ForwardQueues(clock),
    commandBacklog: new CommandBacklog(),
    snapshotSpace: new SnapshotSpace(dataDir, {
      keepFreeBytes: reserveBytes,
      minFreeBytes,
      freeBytes: log?.freeBytes,
    }),
    peerReports: new PeerReports(dialer, network.transport.liveness, clock),
  };
}
