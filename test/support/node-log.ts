// The in-memory log of `raft-node/testing`, with free space that a test controls.

import type { MembershipRecord } from "../../src/gen/records/raft_pb.js";
import type { SpaceState, SpaceWatch } from "../../src/raft/runtime/ports/log.js";
import { type MemoryLogOptions, MemoryLog as PlainLog } from "../../src/testing/memory-log.js";
import type { Cancel, Clock } from "../../src/util/clock.js";

/** Free space as the test reports it. */
export class MemorySpace implements SpaceWatch {
  readonly #listeners = new Set<(state: SpaceState) => void>();
  state: SpaceState = "ok";
  isLogLarge = false;
  isLogNearLimit = false;

  watch(listener: (state: SpaceState) => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  get isWatched(): boolean {
    return this.#listeners.size > 0;
  }

  /** Notifies the listeners, as a check of the disk does. */
  found(state: SpaceState, isLogLarge = false, isLogNearLimit = false): void {
    this.state = state;
    this.isLogLarge = isLogLarge;
    this.isLogNearLimit = isLogNearLimit;
    for (const listener of [...this.#listeners]) listener(state);
  }
}

export class MemoryLog extends PlainLog {
  readonly space = new MemorySpace();

  private constructor(
    private readonly clock: Clock,
    options: MemoryLogOptions,
  ) {
    super({ ...options, clock });
  }

  static bootstrap(clock: Clock, members: MembershipRecord | undefined): MemoryLog {
    return new MemoryLog(clock, { members });
  }

  /** The log that a node finds when it restarts after a crash. */
  afterCrash(record?: (event: string) => void): MemoryLog {
    return new MemoryLog(this.clock, { recoverFrom: this, record });
  }
}
