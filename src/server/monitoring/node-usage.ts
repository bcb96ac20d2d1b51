// Converts a node's resource usage and recent load to protobuf messages.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { LoadIntervalSchema, NodeUsageSchema } from "../../gen/raftnode/metrics_pb.js";
import type { LogFileStats } from "../../raft/storage/log/log-file.js";
import type { CertificateExpiry } from "../security/expiry.js";
import type { RecentLoad } from "./recent-load.js";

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
