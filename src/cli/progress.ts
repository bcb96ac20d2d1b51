// Shows the progress of a long command as one redrawn line on stderr. Prints nothing unless stderr is a terminal, so that results
// and logs stay clean.

import { printableLine } from "./printable.js";

export interface Progress {
  /** Replaces the line. Redraws are throttled, so frequent calls are cheap. */
  show(text: string): void;
  /** Erases the line. */
  clear(): void;
}

export interface ProgressScreen {
  readonly isTTY?: boolean;
  write(text: string): unknown;
}

const REDRAW_MS = 100;
const ERASE_LINE = "\r\u001b[K";

/** @param nowMs a monotonic clock */
export function progressOn(
  screen: ProgressScreen = process.stderr,
  nowMs: () => number = () => performance.now(),
): Progress {
  if (screen.isTTY !== true) return { show: () => {}, clear: () => {} };
  let drawnAtMs = Number.NEGATIVE_INFINITY;
  let drawn = false;
  return {
    show(text) {
      if (nowMs() - drawnAtMs < REDRAW_MS) return;
      drawnAtMs = nowMs();
      drawn = true;
      screen.write(`${ERASE_LINE}${printableLine(text)}`);
    },
    clear() {
      if (drawn) screen.write(ERASE_LINE);
      drawn = false;
    },
  };
}
