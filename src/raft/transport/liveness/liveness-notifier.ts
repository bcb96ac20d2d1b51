// Notifies the groups of a process whether other processes are alive. A notification only records the fact: a group that has work
// to do waits for its turn in `GroupQueue`.

import type { Cancel, Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";

export type LivenessListener = (id: NodeId, isAlive: boolean) => void;

interface ProcessState {
  isAlive: boolean;
  hasUnreportedLoss: boolean;
  readonly notifiedAlive: Set<LivenessListener>;
  cancelReport: Cancel | undefined;
}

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
    if (this.isAlive(id) === isAlive) return;
    const process = this.#processes.get(id) ?? {
      isAlive,
      hasUnreportedLoss: false,
      notifiedAlive: new Set(),
      cancelReport: undefined,
    };
    this.#processes.set(id, process);
    process.isAlive = isAlive;
    process.hasUnreportedLoss ||= !isAlive;
    process.cancelReport ??= this.clock.after(0, () => this.#report(id, process));
  }

  /** Stops tracking this process. */
  forget(id: NodeId): void {
    this.#processes.get(id)?.cancelReport?.();
    this.#processes.delete(id);
  }

  #report(id: NodeId, process: ProcessState): void {
    const { hasUnreportedLoss, isAlive, notifiedAlive } = process;
    process.hasUnreportedLoss = false;
    process.cancelReport = undefined;
    for (const listener of this.#listeners) {
      if (hasUnreportedLoss && notifiedAlive.delete(listener)) listener(id, false);
    }
    for (const listener of isAlive ? this.#listeners : []) {
      if (notifiedAlive.has(listener)) continue;
      notifiedAlive.add(listener);
      listener(id, true);
    }
  }
}
