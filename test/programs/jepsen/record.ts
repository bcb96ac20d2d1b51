// The responses that the clients received, in order: the only input of the checker.

import type { HistoryCall } from "../simulation/linearizability.js";

/** A write whose response confirmed that it took effect. */
export interface Acknowledged {
  readonly key: string;
  readonly value: string | undefined;
  /** The store's revision, which orders the change among all others. */
  readonly revision: bigint;
}

export interface SeenChange {
  readonly key: string;
  /** Undefined for a deletion. */
  readonly value: string | undefined;
}

/** The changes that one watcher received. */
export interface WatchRecord {
  readonly name: string;
  readonly byRevision: Map<bigint, readonly SeenChange[]>;
  /** Everything up to here was delivered. */
  upTo: bigint;
}

export class Record {
  readonly calls = new Map<string, HistoryCall[]>();
  readonly acknowledged: Acknowledged[] = [];
  readonly watches: WatchRecord[] = [];
  /** Counts of responses and errors, by kind of client. */
  readonly counts = new Map<string, number>();
  readonly problems: string[] = [];
  readonly latenciesMs: number[] = [];
  #points = 0;

  point(): number {
    this.#points += 1;
    return this.#points;
  }

  call(key: string, call: HistoryCall): void {
    const calls = this.calls.get(key);
    if (calls === undefined) this.calls.set(key, [call]);
    else calls.push(call);
  }

  count(description: string): void {
    this.counts.set(description, (this.counts.get(description) ?? 0) + 1);
  }

  /** Records a violation. */
  problem(description: string): void {
    this.problems.push(description);
  }
}
