// Repeats an examination for `doctor --wait-ms`, until everything is as it is to be.

import { type Finding, problem } from "../../diagnosis/finding.js";
import type { Clock } from "../../node/ports.js";
import { delay } from "../../util/delay.js";
import { CommandError, ExitStatus } from "../exit-status.js";

export interface Examined {
  readonly findings: readonly Finding[];
  /** What was still waited for at the end. Without waiting: the problems. */
  readonly left: readonly Finding[];
}

export interface WaitOptions {
  /** 0: examine once. */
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
      // A node may go away between two questions, as in a restart.
      const isUnavailable = error instanceof CommandError && error.exitStatus === ExitStatus.unavailable;
      if (!isUnavailable || clock.nowMs() >= untilMs) throw error;
      return [problem("reachable", "cluster", error.message, "check again")];
    });
    // An operator may be about to solve a problem; what else does not pass by itself is not waited for.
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
