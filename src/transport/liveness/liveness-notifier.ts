// Notifies thousands of groups whether processes are alive, in batches, so that they do not all react at once.
//
// A loss is reported at a steady pace. Groups with callers detect it by themselves, and their elections must not queue behind
// those of hundreds of idle groups. A return is reported more slowly the more often the process was lost recently, and listeners
// that missed it are not notified of the next loss. A flapping process therefore wakes few groups.

import type { NodeId } from "../../core/types.js";
import type { Cancel, Clock } from "../../node/ports.js";
import { type Backoff, fullBackoffMs } from "../../util/backoff.js";

export type LivenessListener = (id: NodeId, isAlive: boolean) => void;

interface ProcessState {
  isAlive: boolean;
  /** True if the process was lost and some listeners still consider it alive. */
  hasUnreportedLoss: boolean;
  /** The number of recent losses. It decays over time. */
  losses: number;
  decayedAtMs: number;
  readonly notifiedAlive: Set<LivenessListener>;
  cancelNext: Cancel | undefined;
}

const BATCH_SIZE = 64;
/** The pause before each batch of listeners that are notified of a loss. */
const LOSS_PAUSE_MS = 40;
/** The pause between batches of listeners that are notified of a return. */
const PAUSE: Backoff = { firstMs: 5, longestMs: 2_000 };
/** `losses` decreases by one per this interval. */
const LOSS_DECAY_MS = 30_000;

export class LivenessNotifier {
  readonly #listeners = new Set<LivenessListener>();
  readonly #processes = new Map<NodeId, ProcessState>();

  constructor(private readonly clock: Clock) {}

  get size(): number {
    return this.#listeners.size;
  }

  isAlive(id: NodeId): boolean {
    return this.#processes.get(id)?.isAlive === true;
  }

  add(listener: LivenessListener): Cancel {
    this.#listeners.add(listener);
    for (const process of this.#processes.values()) if (process.isAlive) process.notifiedAlive.add(listener);
    return () => {
      this.#listeners.delete(listener);
      for (const { notifiedAlive } of this.#processes.values()) notifiedAlive.delete(listener);
    };
  }

  /** Records a process's state. A loss is reported even if the process returns immediately. */
  update(id: NodeId, isAlive: boolean): void {
    const nowMs = this.clock.nowMs();
    let process = this.#processes.get(id);
    if (process === undefined) {
      const initial = { isAlive: false, hasUnreportedLoss: false, losses: 0, decayedAtMs: nowMs };
      process = { ...initial, notifiedAlive: new Set(), cancelNext: undefined };
      this.#processes.set(id, process);
    }
    if (process.isAlive === isAlive) return;
    process.isAlive = isAlive;
    if (!isAlive) {
      const decayed = Math.floor((nowMs - process.decayedAtMs) / LOSS_DECAY_MS);
      process.decayedAtMs += decayed * LOSS_DECAY_MS;
      process.losses = Math.max(0, process.losses - decayed) + 1;
      process.hasUnreportedLoss = true;
    }
    this.#scheduleBatch(id, process, process.notifiedAlive.size > BATCH_SIZE && !isAlive ? LOSS_PAUSE_MS : 0);
  }

  /** Stops tracking this process. */
  forget(id: NodeId): void {
    this.#processes.get(id)?.cancelNext?.();
    this.#processes.delete(id);
  }

  #scheduleBatch(id: NodeId, process: ProcessState, pauseMs: number): void {
    process.cancelNext?.();
    process.cancelNext = this.clock.after(pauseMs, () => {
      process.cancelNext = undefined;
      this.#notifyBatch(id, process);
    });
  }

  #notifyBatch(id: NodeId, process: ProcessState): void {
    const { notifiedAlive, hasUnreportedLoss, losses } = process;
    const batch: LivenessListener[] = [];
    for (const listener of hasUnreportedLoss ? notifiedAlive : this.#listeners) {
      if (batch.length === BATCH_SIZE) break;
      if (hasUnreportedLoss || !notifiedAlive.has(listener)) batch.push(listener);
    }
    if (hasUnreportedLoss && batch.length === 0) {
      process.hasUnreportedLoss = false;
      if (process.isAlive) this.#scheduleBatch(id, process, 0);
      return;
    }
    if (batch.length === 0 || (!hasUnreportedLoss && !process.isAlive)) return;
    for (const listener of batch) {
      if (!this.#listeners.has(listener)) continue;
      if (hasUnreportedLoss) notifiedAlive.delete(listener);
      else notifiedAlive.add(listener);
      listener(id, !hasUnreportedLoss);
    }
    const lossPauseMs = notifiedAlive.size > 0 ? LOSS_PAUSE_MS : 0;
    this.#scheduleBatch(
      id,
      process,
      hasUnreportedLoss ? lossPauseMs : fullBackoffMs(PAUSE, Math.max(0, losses - 1)),
    );
  }
}
