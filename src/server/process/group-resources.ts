// The timers, queues and space that the groups of a process share, so that their cost does not grow with the number of groups.

import type { ConnectDialer } from "../../protocol/connect-dialer.js";
import { CommandBacklog } from "../../raft/routing/command-backlog.js";
import { ForwardQueues } from "../../raft/routing/forward-queue.js";
import { SnapshotSpace } from "../../raft/storage/snapshots/snapshot-space.js";
import { DEFAULT_SPACE_LIMITS } from "../../raft/storage/space-guard.js";
import type { Cancel, Clock } from "../../util/clock.js";
import type { WorkClock } from "../../util/lane.js";
import type { ListeningOptions } from "./host-options.js";
import type { HostNetwork } from "./peers/host-network.js";
import { PeerReports } from "./peers/peer-reports.js";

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
  clock: Clock,
  { dialer, network }: { readonly dialer: ConnectDialer; readonly network: HostNetwork },
): GroupResources {
  const { reserveBytes, minFreeBytes = DEFAULT_SPACE_LIMITS.minFreeBytes } = log?.space ?? {};
  return {
    clock: withSharedIntervals(clock),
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

interface Interval {
  readonly runs: Set<() => void>;
  readonly cancel: Cancel;
}

/**
 * Shares one timer among all callbacks with the same period. This makes the groups of a process tick together, so that their messages
 * can be batched. Returns a clock with shared intervals. The first run of an `every` callback may come before a full period has passed.
 */
export function withSharedIntervals(clock: Clock): Clock & WorkClock {
  const intervals = new Map<number, Interval>();
  const begin = (periodMs: number): Interval => {
    const runs = new Set<() => void>();
    const cancel = clock.every(periodMs, () => {
      for (const run of runs) run();
    });
    const interval = { runs, cancel };
    intervals.set(periodMs, interval);
    return interval;
  };
  return {
    base: clock,
    isReal: clock.isReal,
    nowMs: () => clock.nowMs(),
    after: (delayMs, run) => clock.after(delayMs, run),
    soon: (run) => clock.soon(run),
    every(periodMs, run) {
      const { runs, cancel } = intervals.get(periodMs) ?? begin(periodMs);
      // Wrap it, because the same function may be registered twice.
      const own = (): void => run();
      runs.add(own);
      return () => {
        if (!runs.delete(own) || runs.size > 0) return;
        cancel();
        intervals.delete(periodMs);
      };
    },
  };
}
