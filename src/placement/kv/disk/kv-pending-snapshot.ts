// A snapshot of the store as of a moment whose last changes may still be on their way to the disk. The file is pinned when it has
// them, and nothing later: applying commands does not wait for that.

import { InvariantViolation } from "../../../core/errors.js";
import type { LogIndex } from "../../../core/types.js";
import type { SnapshotSink, StateMachineSnapshot } from "../../../node/ports.js";
import { toError } from "../../../util/thrown.js";
import { writeSnapshot } from "./kv-snapshot-format.js";
import type { KvPin } from "./kv-store.js";

export class PendingSnapshot implements StateMachineSnapshot {
  readonly #pinned: Promise<KvPin>;
  #resolve: (pin: KvPin) => void = () => {};
  #reject: (reason: Error) => void = () => {};
  #pin: KvPin | undefined;
  #isReleased = false;

  /** @param historyFloor changes up to and including this revision are left out */
  constructor(
    readonly appliedIndex: LogIndex,
    private readonly historyFloor: bigint,
  ) {
    this.#pinned = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    // Only its writer handles the rejection.
    this.#pinned.catch(() => undefined);
  }

  /** The file has the state as of `appliedIndex`, and nothing is being written to it. */
  begin(store: { pin(): KvPin }): void {
    if (this.#isReleased) return;
    try {
      this.#pin = store.pin();
    } catch (error) {
      this.fail(toError(error));
      return;
    }
    const { appliedIndex } = this.#pin.state;
    if (appliedIndex !== this.appliedIndex) {
      this.release();
      throw new InvariantViolation(`pinned the state as of ${appliedIndex} instead of ${this.appliedIndex}`);
    }
    this.#resolve(this.#pin);
  }

  /** The file will never have it. */
  fail(reason: Error): void {
    this.#reject(reason);
  }

  async write(sink: SnapshotSink): Promise<void> {
    await writeSnapshot(await this.#pinned, this.historyFloor, sink);
  }

  release(): void {
    this.#isReleased = true;
    this.#pin?.release();
    this.fail(new Error("the snapshot was released while it was being written"));
  }
}
