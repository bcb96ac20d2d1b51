// Skips a command that exceeds a limit of the runtime, as the members of a real group do. All nodes of a test cluster share one
// guard, so they need no protocol to agree.

import { SKIPPED_OUTCOME } from "../../database/ledger/entry-format.js";
import { type Entry, EntryType } from "../../gen/eraftpb_pb.js";
import { RuntimeLimitExceeded } from "../../protocol/apply-errors.js";
import { NO_BYTES } from "../../raft/core/messages.js";
import { type LogIndex, maxOf } from "../../raft/core/types.js";
import type { ApplyGuard } from "../../raft/runtime/apply/apply-guard.js";

export class SharedGuard implements ApplyGuard {
  readonly hold = undefined;
  /** If false, the node fails instead. */
  maySkip = true;
  readonly #skipped = new Set<LogIndex>();
  #applied: LogIndex = 0n;

  admits(batch: readonly Entry[]): boolean {
    return !batch.some((entry) => this.#isSkipped(entry));
  }

  apply(batch: readonly Entry[], apply: (entries: readonly Entry[]) => Promise<number>): Promise<number> {
    return apply(this.withoutSkipped(batch));
  }

  applied(index: LogIndex): void {
    this.#applied = maxOf(this.#applied, index);
  }

  /** A command that another node has applied fails this one, which shows the test that the handler is near the limit. */
  holdsAfter(error: unknown): boolean {
    if (!(error instanceof RuntimeLimitExceeded)) return false;
    if (this.maySkip && error.index > this.#applied) this.#skipped.add(error.index);
    return this.#skipped.has(error.index);
  }

  resultOfSkipped(index: LogIndex): Uint8Array | undefined {
    return this.#skipped.has(index) ? Buffer.from(SKIPPED_OUTCOME) : undefined;
  }

  wake(): void {}

  withoutSkipped(entries: readonly Entry[]): readonly Entry[] {
    return entries.map((entry) => (this.#isSkipped(entry) ? { ...entry, data: NO_BYTES } : entry));
  }

  #isSkipped({ index, entryType }: Entry): boolean {
    return entryType === EntryType.EntryNormal && this.#skipped.has(index);
  }
}
