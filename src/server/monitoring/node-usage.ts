// Converts a node's resource usage and recent load to protobuf messages.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { LoadIntervalSchema, NodeUsageSchema } from "../../gen/raftnode/metrics_pb.js";
import { maxOf } from "../../raft/core/types.js";
import type { NodeMetricsView } from "../../raft/runtime/metrics.js";
import type { NodeStatus } from "../../raft/runtime/status/status.js";
import type { LogFileStats } from "../../raft/storage/log/log-file.js";
import type { Cancel, Clock } from "../../util/clock.js";
import type { CertificateExpiry } from "../security/expiry.js";

const INTERVAL_MS = 5_000;
const KEPT_INTERVALS = 60;

export interface UsageFacts {
  readonly log: Pick<LogFileStats, "fileBytes" | "usedBytes" | "limits" | "diskFreeBytes">;
  readonly certificates?: CertificateExpiry | undefined;
}

export function loadMessages(load: RecentLoad): MessageInitShape<typeof LoadIntervalSchema>[] {
  return load.view().map(({ ageMs, lengthMs, writes, writesMs, lagEntries }) => ({
    ageMs: Math.round(ageMs),
    lengthMs: Math.round(lengthMs),
    writes: BigInt(writes),
    writesMs,
    lagEntries,
  }));
}

export function usageOf({ log, certificates }: UsageFacts): MessageInitShape<typeof NodeUsageSchema> {
  const ends = [certificates?.certificateMs, certificates?.authorityMs].filter((end) => end !== undefined);
  const firstEnd = Math.min(...ends);
  return {
    logFileBytes: BigInt(log.fileBytes),
    logUsedBytes: BigInt(log.usedBytes),
    logQuotaBytes: BigInt(log.limits.quotaBytes),
    diskFreeBytes: BigInt(log.diskFreeBytes ?? 0),
    certificatesEndMs: Number.isFinite(firstEnd) ? BigInt(firstEnd) : 0n,
  };
}

interface LoadInterval {
  /** How long ago the interval ended. */
  readonly ageMs: number;
  readonly lengthMs: number;
  /** The number of completed writes that this node proposed. `writesMs` is their total duration. */
  readonly writes: number;
  readonly writesMs: number;
  /** The committed entries that the slowest member lacked at the end of the interval. Only known on the leader. */
  readonly lagEntries: bigint;
}

/** Records a node's load over the last few minutes, so that graphs can show the time before their page was opened. */
export class RecentLoad {
  readonly #intervals: (Omit<LoadInterval, "ageMs"> & { readonly endMs: number })[] = [];
  readonly #cancel: Cancel;

  constructor(
    private readonly clock: Clock,
    node: { readonly metrics: NodeMetricsView; status(): Pick<NodeStatus, "commit" | "progress"> },
  ) {
    let before = { endMs: clock.nowMs(), count: 0, sumMs: 0 };
    this.#cancel = clock.every(INTERVAL_MS, () => {
      const { count, sumMs } = node.metrics.proposalDuration;
      const endMs = clock.nowMs();
      this.#intervals.push({
        endMs,
        lengthMs: endMs - before.endMs,
        writes: count - before.count,
        writesMs: sumMs - before.sumMs,
        lagEntries: lagOf(node.status()),
      });
      if (this.#intervals.length > KEPT_INTERVALS) this.#intervals.shift();
      before = { endMs, count, sumMs };
    });
  }

  /** Returns the intervals, oldest first. */
  view(): readonly LoadInterval[] {
    const nowMs = this.clock.nowMs();
    return this.#intervals.map(({ endMs, ...interval }) => ({ ...interval, ageMs: nowMs - endMs }));
  }

  stop(): void {
    this.#cancel();
  }
}

/** Skips members that have not responded since this node became leader, because they may be up to date. */
function lagOf({ commit, progress }: Pick<NodeStatus, "commit" | "progress">): bigint {
  return progress.reduce((most, { matched }) => (matched === 0n ? most : maxOf(most, commit - matched)), 0n);
}
