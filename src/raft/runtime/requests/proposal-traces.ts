// Reports the progress of sampled proposals to their traces.

import type { EntryId } from "../../core/log/raft-log.js";
import type { LogIndex } from "../../core/types.js";
import type { ProposalTrace, TraceProposal } from "../tracing.js";

export class ProposalTraces {
  /** The indexes of proposals that are appended but not yet committed, in the order of appending. */
  readonly #uncommitted = new Map<ProposalTrace, LogIndex>();

  constructor(private readonly start: TraceProposal) {}

  /** Returns undefined if the proposal is not sampled. */
  begin(commandBytes: number, result: Promise<unknown>): ProposalTrace | undefined {
    const trace = this.start(commandBytes);
    if (trace === undefined) return undefined;
    const end = (error?: unknown): void => {
      this.#uncommitted.delete(trace);
      trace.ended(error);
    };
    result.then(() => end(), end);
    return trace;
  }

  appended(trace: ProposalTrace, entry: EntryId): void {
    trace.appended(entry);
    this.#uncommitted.set(trace, entry.index);
  }

  committed(commit: LogIndex): void {
    for (const [trace, index] of this.#uncommitted) {
      if (index > commit) return;
      this.#uncommitted.delete(trace);
      trace.committed();
    }
  }
}
