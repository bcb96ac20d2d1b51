// Lets an import or an export end in order after Ctrl-C.

import { listenForStop } from "../processes/stop-signals.js";

/** The first stop signal aborts `signal`. The second ends the process, because a read from a named pipe cannot be cancelled. */
export async function interruptible<T>(work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const stop = listenForStop();
  stop.second.addEventListener("abort", () => {
    stop.release();
    process.kill(process.pid, stop.second.reason);
  });
  try {
    return await work(stop.first);
  } finally {
    stop.release();
  }
}
