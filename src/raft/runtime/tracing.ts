// The hooks through which a tracing library follows a write. Without one, they are undefined and nothing is called.

import type { EntryId } from "../core/log/raft-log.js";

/** Traces one command on the leader. `appended` and `committed` are skipped if it fails before them. */
export interface ProposalTrace {
  /** The command is in the log, and is being sent to the disk and to the followers. */
  appended(entry: EntryId): void;
  /** A majority has the command on disk. */
  committed(): void;
  /** The command was applied, or has failed with this error. */
  ended(error?: unknown): void;
}

/** Starts the trace of a proposal, in the context of the caller of `propose`. Returns undefined if the command is not sampled. */
export type TraceProposal = (commandBytes: number) => ProposalTrace | undefined;

/** Carries a trace from one node to the next. */
export interface TracePropagation {
  /** Adds the current trace context to the headers of an outgoing call. */
  inject(headers: Record<string, string>): void;
  /** Runs `work` in the trace context that the headers of an incoming call name. */
  continueTrace<T>(headers: Headers, work: () => T): T;
}
