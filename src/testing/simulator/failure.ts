// The error with which a simulation reports a bug.

import type { LogIndex } from "../../raft/core/types.js";

/**
 * - `nondeterminism`: two replicas that applied the same commands have different results or states.
 * - `snapshot`: a replica that was restored from a snapshot differs from the original.
 * - `recovery`: a replica that restarted from its own storage differs from the others.
 * - `upgrade`: `machine` and `upgradeFrom` apply a command differently, one cannot read the other's snapshot, or a migration threw.
 * - `invariant`: the invariant threw or returned false.
 * - `exception`: the state machine, a backfill or a `whileLeader` task threw.
 * - `workload`: the workload threw, or none of its commands was applied.
 * - `cluster`: a node failed for another reason, or the cluster did not recover after the faults.
 */
export type FailureKind =
  "nondeterminism" | "snapshot" | "recovery" | "upgrade" | "invariant" | "exception" | "workload" | "cluster";

/** A violation that a check has found. */
export class Finding extends Error {
  constructor(
    readonly kind: FailureKind,
    summary: string,
    readonly details: readonly string[] = [],
    cause?: unknown,
  ) {
    super(summary, { cause });
  }
}

/** Where in a run a check failed. */
export interface FailureContext {
  readonly seed: number;
  readonly index: LogIndex | undefined;
  readonly command: string | undefined;
  readonly history: readonly string[];
  readonly events: readonly string[];
}

const SHOWN_COMMANDS = 5;

/** `simulate` found a bug. The message names the seed, the first affected command and the differences. */
export class SimulationFailure extends Error {
  override readonly name = "SimulationFailure";
  readonly kind: FailureKind;
  /** Pass `seeds: [seed]` to repeat the run. */
  readonly seed: number;
  /** The log index at which the bug first showed, if it showed in the state. */
  readonly index: LogIndex | undefined;
  /** The command at that index, as text. */
  readonly command: string | undefined;
  readonly #context: FailureContext;

  /** Only `simulate` creates it. @hidden */
  constructor(finding: Finding, context: FailureContext) {
    super(report(finding, context), finding.cause === undefined ? undefined : { cause: finding.cause });
    this.kind = finding.kind;
    this.seed = context.seed;
    this.index = context.index;
    this.command = context.command;
    this.#context = context;
  }

  // Getters, because test runners print every field of an error.

  /** All commands that were applied before the failure, one line each. */
  get history(): readonly string[] {
    return this.#context.history;
  }

  /** The run's crashes, partitions, elections, snapshots and membership changes, one line each. */
  get events(): readonly string[] {
    return this.#context.events;
  }
}

function report({ message, details }: Finding, { seed, index, command, history }: FailureContext): string {
  const place =
    command === undefined ? `first at index ${index}` : `first at index ${index}, command ${command}`;
  const earlier = history.slice(-SHOWN_COMMANDS).map((line) => `  ${line}`);
  const lines = [
    ...(index === undefined ? [] : [index === 0n ? "in the initial state" : place]),
    ...details,
    ...(earlier.length === 0 ? [] : ["preceding commands:", ...earlier]),
    `To repeat this run, pass seeds: [${seed}].`,
  ];
  return [`seed ${seed}: ${message}`, ...lines].join("\n  ");
}
