// A snapshot whose last changes may not be on disk yet. The file is pinned when it has exactly those changes, so applying
// commands never waits for a snapshot.

import { InvariantViolation } from "../../../raft/core/errors.js";
import type { LogIndex } from "../../../raft/core/types.js";
import type { SnapshotSink } from "../../../raft/runtime/ports/snapshot-store.js";
import type { StateContents, StateMachineSnapshot } from "../../../raft/runtime/ports/state-machine.js";
import { toError } from "../../../util/thrown.js";
import { CONTENTS_FORMAT, describeStoreRecord, storeRecords } from "./kv-contents.js";
import { writeSnapshot } from "./kv-snapshot-format.js";
import type { KvPin } from "./kv-store.js";

export class PendingSnapshot implements StateMachineSnapshot {
  readonly #pinned: Promise<KvPin>;
  #resolve: (pin: KvPin) => void = () => {};
  /** @internal */
  readonly awaitsChunks = true;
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
    // Avoids an unhandled rejection. Only `write` reports the error.
    this.#pinned.catch(() => undefined);
  }

  /** Call this when the file is at `appliedIndex` and no write is in flight. */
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

  /** Call this when the file will never reach `appliedIndex`. */
  fail(reason: Error): void {
    this.#reject(reason);
  }

  async write(sink: SnapshotSink): Promise<void> {
    await writeSnapshot(await this.#pinned, this.historyFloor, sink);
  }

  /** Lists the pinned state instead of writing it. */
  contents(): StateContents {
    const records = this.#pinned.then(storeRecords);
    return { records, format: CONTENTS_FORMAT, describe: describeStoreRecord, release: () => this.release() };
  }

  release(): void {
    this.#isReleased = true;
    this.#pin?.release();
    this.fail(new Error("the snapshot was released while it was being written"));
  }
}
