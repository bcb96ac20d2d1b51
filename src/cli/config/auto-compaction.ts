// Parses the two settings that control which old revisions are kept. They accept the same values as in etcd.

import { InvalidArgumentError } from "commander";
import type { AutoCompaction } from "../../store/kv/history/kv-auto-compaction.js";
import { usage } from "../exit-status.js";

export const COMPACTION_MODES = ["periodic", "revision"] as const;
type Mode = (typeof COMPACTION_MODES)[number];
/** The unit of `count` depends on the mode: hours or revisions. */
type Retention = { readonly count: number } | { readonly ms: number };

const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };
const MS_PER_HOUR = 3_600_000;

export function parseRetention(text: string): Retention {
  if (/^\d{1,9}$/.test(text)) return { count: Number(text) };
  if (!/^(\d{1,9}(\.\d{1,9})?(ms|s|m|h))+$/.test(text)) {
    throw new InvalidArgumentError("It must be a time, as in 90m, 24h or 1h30m, or an integer.");
  }
  const parts = [...text.matchAll(/([\d.]+)([a-z]+)/g)];
  return {
    ms: Math.ceil(parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (UNIT_MS[unit] ?? 0), 0)),
  };
}

/**
 * Combines the two settings. Returns undefined if automatic compaction is off.
 * @throws CommandError if the retention does not fit the mode
 */
export function readAutoCompaction(mode: Mode, retention: Retention): AutoCompaction | undefined {
  if (mode === "revision" && "ms" in retention) {
    throw usage(
      "with auto-compaction-mode revision, auto-compaction-retention must be a number of revisions",
    );
  }
  const amount = "ms" in retention ? retention.ms : retention.count * (mode === "periodic" ? MS_PER_HOUR : 1);
  if (amount === 0) return undefined;
  return mode === "periodic" ? { retentionMs: amount } : { retentionRevisions: amount };
}
