// Reads keys and values. While there is no leader, falls back to the node's local state, which may be stale.

import { Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useState } from "preact/hooks";
import { ReadConsistency } from "../../../gen/raftnode/common_pb.js";
import { kv, reasonOf, TIMEOUT_MS } from "../calls.js";
import { pause } from "../parts/use-polled.js";

/** Longer than an election takes. */
const LEADER_TIMEOUT_MS = 4_000;
const WITHOUT_LEADER_MS = 10_000;
let withoutLeaderUntilMs = 0;

/** True if no leader confirmed the last read. */
let isStale = false;
const listeners = new Set<(isStale: boolean) => void>();

function notify(isStaleNow: boolean): void {
  isStale = isStaleNow;
  for (const listener of listeners) listener(isStale);
}

export async function readFresh<T>(
  read: (consistency: ReadConsistency, timeoutMs: number) => Promise<T>,
): Promise<T> {
  if (Date.now() >= withoutLeaderUntilMs) {
    try {
      const response = await read(ReadConsistency.LINEARIZABLE, LEADER_TIMEOUT_MS);
      notify(false);
      return response;
    } catch (error) {
      const isLate = ConnectError.from(error).code === Code.DeadlineExceeded;
      if (!isLate && reasonOf(error) !== "noLeader") throw error;
      withoutLeaderUntilMs = Date.now() + WITHOUT_LEADER_MS;
    }
  }
  const response = await read(ReadConsistency.SERIALIZABLE, TIMEOUT_MS);
  notify(true);
  return response;
}

/** Ends the fallback to stale reads. Call it after a write, so that users read what they wrote. */
export function leaderHasResponded(): void {
  withoutLeaderUntilMs = 0;
}

/** Returns whether the displayed keys may be stale. */
export function useIsStale(): boolean {
  const [isStaleNow, setOld] = useState(isStale);
  useEffect(() => {
    listeners.add(setOld);
    setOld(isStale);
    return () => void listeners.delete(setOld);
  }, []);
  return isStaleNow;
}

/**
 * Keeps asking for a leader while the displayed keys may be stale, because the page may make no further read of its own. Once one
 * responds, the node has caught up, and the page's watch and polls show what was missed.
 * @param prefix is one that the user may read
 */
export function useLeaderProbe(prefix: string): void {
  const isStaleNow = useIsStale();
  useEffect(() => {
    if (!isStaleNow) return;
    const end = new AbortController();
    const { signal } = end;
    const range = { range: { case: "prefix", value: prefix } } as const;
    const isLed = (): Promise<boolean> =>
      kv
        .range(
          { range, limit: 1, keysOnly: true, consistency: ReadConsistency.LINEARIZABLE },
          { signal, timeoutMs: LEADER_TIMEOUT_MS },
        )
        .then(
          () => true,
          () => false,
        );
    const probe = async () => {
      while (!signal.aborted) {
        await pause(signal);
        if (!(await isLed())) continue;
        leaderHasResponded();
        notify(false);
      }
    };
    void probe();
    return () => end.abort();
  }, [isStaleNow, prefix]);
}
