// Turns Ctrl-C and similar signals into a stop request, and a repeated signal into a more urgent one.

import { constants } from "node:os";

/** The signals that a terminal sends to all its processes, on Ctrl-C and when its window is closed. */
export const TERMINAL_SIGNALS: readonly NodeJS.Signals[] = ["SIGINT", "SIGHUP"];
export const STOP_SIGNALS: readonly NodeJS.Signals[] = ["SIGTERM", ...TERMINAL_SIGNALS];

/** npm forwards signals that the terminal has already sent to this process. A signal this soon after the first is a duplicate. */
const SAME_REQUEST_MS = 1_000;

export function signalStatus(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}

export interface StopSignals {
  /** Aborted by the first signal. */
  readonly first: AbortSignal;
  /** The exit status for a command that the first signal interrupts: 128 plus the signal number, as in shells. */
  readonly exitStatus: number;
  /** Aborted by another signal at least one second after the first. */
  readonly second: AbortSignal;
  /** Removes the handlers, so that the next signal ends the process. */
  release(): void;
}

/**
 * Installs handlers for the stop signals.
 * @param ignored signals that have no effect
 */
export function listenForStop(ignored: readonly NodeJS.Signals[] = []): StopSignals {
  const first = new AbortController();
  const second = new AbortController();
  let firstMs = 0;
  let exitStatus = 0;
  const onSignal = (signal: NodeJS.Signals): void => {
    if (ignored.includes(signal)) return;
    if (!first.signal.aborted) {
      firstMs = performance.now();
      exitStatus = signalStatus(signal);
      first.abort(signal);
    } else if (performance.now() - firstMs >= SAME_REQUEST_MS) second.abort(signal);
  };
  for (const signal of STOP_SIGNALS) process.on(signal, onSignal);
  return {
    first: first.signal,
    second: second.signal,
    get exitStatus() {
      return exitStatus;
    },
    release: () => {
      for (const signal of STOP_SIGNALS) process.off(signal, onSignal);
    },
  };
}

export function whenAborted(signal: AbortSignal): Promise<undefined> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve(undefined);
    else signal.addEventListener("abort", () => resolve(undefined), { once: true });
  });
}
