// Decides when a replica asks for a comparison: after a start or a restore, regularly while its state changes, and rarely while it
// does not. Scans take a fixed share of the time, so a large state is scanned less often, with quick rounds in between.

import type { Clock } from "../../../util/clock.js";
import type { LogIndex } from "../../core/types.js";
import type { HookedMachine } from "../ports/machine-hooks.js";
import { ScanShare } from "./scan.js";

/** The pause after a scan, as a multiple of its cost: regular scans take 1% of the time of a process. */
const PAUSE_PER_WORK = 100;
/** A state that no command changes can still be damaged. */
const UNCHANGED_INTERVAL_MS = 3_600_000;
/** A scan that makes commands wait for longer than this is repeated only as often as that of an unchanged state. */
const MAX_STALL_MS = 50;
/** The longest wait before a request is repeated, and the pause after a scan that failed. */
const MAX_RETRY_MS = 60_000;
const MAX_LAG_ENTRIES = 1_000n;

/** A replica that catches up gets no round on its request, because the scans would slow down both it and its leader. */
export function isCatchingUp(index: LogIndex, commit: LogIndex): boolean {
  return commit - index > MAX_LAG_ENTRIES;
}

export interface ScanCost {
  /** The time for which the scan held the event loop, or waited for the state machine to list its records. */
  readonly workMs: number;
  /** The time for which it held the event loop while commands had to wait. */
  readonly stalledMs: number;
}

export interface ScheduleParts {
  readonly clock: Clock;
  readonly stateMachine: Pick<HookedMachine, "appliedIndex" | "changeChecksum">;
  readonly intervalMs: number;
  readonly electionTimeoutMs: number;
}

export class Schedule {
  #comparedIndex: LogIndex | undefined;
  #comparedAtMs = 0;
  #roundIndex: LogIndex | undefined;
  #roundAtMs = Number.NEGATIVE_INFINITY;
  #scanNotBeforeMs = 0;
  #requestNotBeforeMs = 0;
  #retryMs = 0;

  constructor(private readonly parts: ScheduleParts) {}

  /** Returns the kind of round to request now, if any. */
  dueRequest(commit: LogIndex): "full" | "quick" | undefined {
    const { clock, stateMachine } = this.parts;
    const nowMs = clock.nowMs();
    if (nowMs < this.#requestNotBeforeMs) return undefined;
    if (this.#comparedIndex === undefined && isCatchingUp(stateMachine.appliedIndex, commit))
      return undefined;
    return this.#due(nowMs);
  }

  requested(): void {
    const { clock, electionTimeoutMs } = this.parts;
    // A foreign leader, or one that does not compare, never responds.
    this.#retryMs = Math.min(Math.max(2 * this.#retryMs, electionTimeoutMs), MAX_RETRY_MS);
    this.#requestNotBeforeMs = clock.nowMs() + this.#retryMs;
  }

  /**
   * Returns when a sleeping replica requests its next round, or undefined if it needs none. The leader requests those for new
   * entries, and a follower only its first.
   */
  nextRequestMs(isLeader: boolean): number | undefined {
    const { stateMachine, intervalMs } = this.parts;
    const isNeeded = isLeader
      ? stateMachine.appliedIndex !== this.#roundIndex
      : this.#roundIndex === undefined;
    if (!isNeeded || this.#retryMs === MAX_RETRY_MS) return undefined;
    const scanMs = stateMachine.changeChecksum === undefined ? this.#scanNotBeforeMs : 0;
    return Math.max(this.#roundAtMs + intervalMs, this.#requestNotBeforeMs, scanMs);
  }

  /** A new leader first serves the calls that have waited for it. */
  leaderChanged(): void {
    this.#retryMs = 0;
    this.#requestNotBeforeMs = this.parts.clock.nowMs() + this.parts.electionTimeoutMs / 2;
  }

  announced(index: LogIndex): void {
    this.#retryMs = 0;
    this.#requestNotBeforeMs = 0;
    this.#roundIndex = index;
    this.#roundAtMs = this.parts.clock.nowMs();
  }

  scanned({ workMs, stalledMs }: ScanCost): void {
    const { clock } = this.parts;
    const pauseMs = workMs * PAUSE_PER_WORK * ScanShare.of(clock).replicas;
    this.#scanNotBeforeMs =
      clock.nowMs() + Math.max(pauseMs, stalledMs > MAX_STALL_MS ? UNCHANGED_INTERVAL_MS : 0);
  }

  scanFailed(): void {
    this.#scanNotBeforeMs = this.parts.clock.nowMs() + MAX_RETRY_MS;
  }

  compared(index: LogIndex): void {
    this.#comparedIndex = index;
    this.#comparedAtMs = this.parts.clock.nowMs();
  }

  restored(): void {
    this.#comparedIndex = undefined;
    this.#roundIndex = undefined;
    this.#roundAtMs = Number.NEGATIVE_INFINITY;
    this.#scanNotBeforeMs = 0;
  }

  #due(nowMs: number): "full" | "quick" | undefined {
    const { stateMachine, intervalMs } = this.parts;
    const { appliedIndex, changeChecksum } = stateMachine;
    const hasNewEntries = appliedIndex !== this.#roundIndex;
    if (nowMs < this.#roundAtMs + intervalMs) return undefined;
    const isStale =
      appliedIndex !== this.#comparedIndex || nowMs >= this.#comparedAtMs + UNCHANGED_INTERVAL_MS;
    if (isStale && nowMs >= this.#scanNotBeforeMs) return "full";
    return hasNewEntries && changeChecksum !== undefined ? "quick" : undefined;
  }
}
