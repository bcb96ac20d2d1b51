// Repeats the checks for `doctor --wait-ms` until they pass or the time is up.

import { type Finding, problem } from "../../admin/diagnosis/finding.js";
import { remedy } from "../../raft/remedies/remedy.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { CommandError, ExitStatus } from "../exit-status.js";

export interface Examined {
  readonly findings: readonly Finding[];
  /** The findings that were still blocking at the end. Without a wait, these are the problems. */
  readonly left: readonly Finding[];
}

export interface WaitOptions {
  /** The maximum wait. With 0, the checks run once. */
  readonly waitMs: number;
  readonly clock: Clock;
  readonly onWait: (left: Finding) => void;
}

const CHECK_INTERVAL_MS = 500;

export async function examine(
  check: () => Promise<readonly Finding[]>,
  { waitMs, clock, onWait }: WaitOptions,
): Promise<Examined> {
  const untilMs = clock.nowMs() + waitMs;
  for (;;) {
    const findings = await check().catch((error: unknown) => {
      // A node may disappear between two calls, for example during a restart.
      const isUnavailable = error instanceof CommandError && error.exitStatus === ExitStatus.unavailable;
      if (!isUnavailable || clock.nowMs() >= untilMs) throw error;
      return [problem("reachable", "cluster", error.message, error.remedy ?? remedy("nameEndpoints"))];
    });
    // Wait for problems, which an operator may be fixing, and for transient findings. Ignore other warnings.
    const left = findings.filter(
      ({ severity, passes }) => severity === "problem" || (waitMs > 0 && passes === true),
    );
    const [first] = left;
    const leftMs = untilMs - clock.nowMs();
    if (first === undefined || leftMs <= 0) return { findings, left };
    onWait(first);
    await delay(clock, Math.min(CHECK_INTERVAL_MS, leftMs));
  }
}
