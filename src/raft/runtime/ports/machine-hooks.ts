// The hooks that this package's own state machines have beside the public `StateMachine`. No entry point exports them. The runtime
// looks for them on every machine, so it also honours them on a user's.

import type { LogIndex } from "../../core/types.js";
import type { SpaceState } from "./log.js";
import type { StateMachine } from "./state-machine.js";

export interface MachineHooks {
  /**
   * If true, a leader whose disk is full passes commands to `evaluate` instead of refusing them. That method must then refuse those
   * that add data: see `AppendPosition.mustNotGrow`. Default: false.
   */
  readonly evaluatesWhenFull?: boolean | undefined;

  /** The owner that the state's files named when they were opened. A node refuses the state of another cluster or group. */
  readonly stateOwner?: StateOwner | undefined;
  /** Called after that check. A state on disk stores the owner with its next write, but not in its snapshots. */
  setStateOwner?(owner: StateOwner): void;

  /**
   * The sum of 32-bit hashes of the changes that commands have made, from any starting point. Members compare its growth between
   * scans of a large state, and scan at once if it differs. If absent, a divergence is found by the next regular scan.
   */
  readonly changeChecksum?: number | undefined;

  /** Lets a machine whose handlers may be edited check that a replay after a crash has the same effects. */
  readonly effects?: CommandEffects | undefined;

  /**
   * Set it to true if `restore` is done with each chunk when it requests the next, so that all chunks can share one buffer. This
   * helps with large states, because V8 lets tens of megabytes of used chunks accumulate. Default false.
   */
  readonly reuseRestoreBuffer?: boolean | undefined;

  /**
   * Returns the body of a snapshot as the group continues with it at `index`, after a restore or a recovery, or `body` itself if
   * nothing changes. A machine with this hook is trusted to restore it under that index. Any other one is tried first.
   */
  bodyAfterJump?(body: AsyncIterable<Uint8Array>, index: LogIndex): AsyncIterable<Uint8Array>;

  /** The version of SQLite that runs the commands, for `doctor`. */
  readonly sqliteVersion?: string | undefined;

  /**
   * The test cluster calls it, because its crashes lose no written data. `durableIndex` then equals `appliedIndex`, so that a run
   * does not depend on when a real flush ends.
   */
  assumeDurable?(): void;

  /** Called when disk space becomes short or sufficient again. The state machine may then keep less data that is not replicated. */
  spaceChanged?(state: SpaceState): void;
}

export interface CommandEffects {
  /** Returns one line of ASCII, which the node notes with its applied index. */
  describe(): string;
  /** Passes the line of the previous process, before any command is applied. */
  expect(line: string, file: string): void;
}

/** A state machine as the runtime sees it. Every `StateMachine` fits, because the hooks are optional. */
export interface HookedMachine extends StateMachine, MachineHooks {}

/** The group for which a state was written. */
export interface StateOwner {
  readonly clusterId: string;
  readonly groupId: bigint;
}
