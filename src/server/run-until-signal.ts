// The end of a program that only runs a node: a graceful stop on a signal, and an error when the node fails.

import type { RunningProcess } from "./embedded-node.js";

interface Fallible {
  readonly fatal: Promise<Error>;
}

const STOP_SIGNALS = ["SIGINT", "SIGTERM"] as const;

/**
 * Waits for SIGINT or SIGTERM, and then closes the result of `embedRaftNode`, `startRaftHost` or `startPlacementCenter`.
 * @throws the node's fatal error, without closing it. Let that end the process, so that its supervisor restarts it.
 */
export async function runUntilSignal(
  running: Pick<RunningProcess, "close"> & (Fallible | { readonly node: Fallible }),
): Promise<void> {
  const { fatal } = "fatal" in running ? running : running.node;
  let onSignal = (): void => {};
  const signalled = new Promise<undefined>((resolve) => {
    onSignal = () => resolve(undefined);
  });
  for (const signal of STOP_SIGNALS) process.on(signal, onSignal);
  try {
    const failure = await Promise.race([signalled, fatal]);
    if (failure !== undefined) throw failure;
    // The handlers stay meanwhile, because npm repeats a signal that the terminal has already sent.
    await running.close();
  } finally {
    for (const signal of STOP_SIGNALS) process.off(signal, onSignal);
  }
}
