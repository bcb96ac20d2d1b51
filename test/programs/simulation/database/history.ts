// What the handlers, the callers and the log of a simulated database have seen. It is checked when the run is over.

import type { LogIndex, NodeId, Term } from "../../../../src/raft/core/types.js";
import type { Fields, Program, Row } from "./programs.js";

/** One run of a handler, whether or not it took effect. */
export interface Run {
  readonly id: number;
  readonly operation: number;
  /** Its `context.index`. */
  readonly index: LogIndex;
  readonly term: Term;
  readonly hasOwnSchema: boolean;
  readonly program: Program;
  readonly fields: Fields;
  readonly seen: readonly unknown[];
  readonly ending: "result" | "rejection" | "exception" | "tooManyWrites";
}

/** How a call has ended, as its caller sees it. */
export type Ending =
  | { readonly kind: "result" | "rejection"; readonly run: number }
  | { readonly kind: "failure" | "notApplied" | "unknown" };

/** What a client wants done once. It is several calls if it has an idempotency key. */
export interface Operation {
  readonly id: number;
  /** The highest index that a caller knew of when it began. */
  readonly after: LogIndex;
  readonly endings: Ending[];
}

export interface Scan {
  readonly rows: readonly [number, Row][];
  readonly appliedIndex: LogIndex;
}

/** An entry that a leader has computed, also if it never reached the log. */
export interface Evaluated {
  readonly index: LogIndex;
  readonly term: Term;
  readonly base: string;
  /** What the leader had applied by then. */
  readonly appliedIndex: LogIndex;
  readonly run: Run | undefined;
  /** Where it was committed, and whether it had an effect there. */
  committed?: { readonly index: LogIndex; readonly isStale: boolean };
}

export class History {
  readonly runs: Run[] = [];
  readonly operations: Operation[] = [];
  readonly scans: (Scan & { readonly after: LogIndex })[] = [];
  /** By the ID of the entry. */
  readonly entries = new Map<string, Evaluated>();
  /** In these terms, a handler has cancelled a call, so an evaluated entry may be missing from the log. */
  readonly disturbedTerms = new Set<Term>();
  /** The first field of the index `sorted`, in the release that each node has last started. */
  readonly sortedBy = new Map<NodeId, keyof Row>();
  /** The highest index that a caller has seen. */
  acknowledged: LogIndex = 0n;
}

export class Violated extends Error {
  constructor(
    readonly invariant: string,
    what: string,
  ) {
    super(what);
  }
}
