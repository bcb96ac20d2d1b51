// A counter that grows with the terms of a process's groups. Peers remember the highest value that they have seen. A data folder
// with a lower value is an older copy, and lacks votes and entries that the others rely on. Each value is durable before it is
// sent to peers.

import { join } from "node:path";
import type { Term } from "../../../raft/core/types.js";
import { REBUILD_REMEDY, StorageFault } from "../../../raft/storage/storage-fault.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { DurableTextFile } from "../../files/durable-text-file.js";

export interface FolderEpochOptions {
  /** The log's folder. */
  readonly dir: string;
  /** Returns the terms of all groups except group 0, which reports its own term. */
  readonly terms: () => Iterable<Term>;
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

const FILE = "epoch";
/** Peers reject an old copy much sooner than this, so its own elections cannot raise its epoch to the value that they remember. */
const CHECK_INTERVAL_MS = 10_000;

export class FolderEpoch {
  #checkedMs: number;
  #lastTerms = 0n;
  #writing: Promise<void> | undefined;

  private constructor(
    private readonly options: FolderEpochOptions,
    private readonly file: DurableTextFile,
    private value: bigint,
  ) {
    this.#checkedMs = options.clock.nowMs();
  }

  /** @throws StorageFault if the file does not contain a number */
  static async open(options: FolderEpochOptions): Promise<FolderEpoch> {
    const path = join(options.dir, FILE);
    const file = new DurableTextFile(path, options.logger);
    const text = (await file.read()) ?? "0";
    if (/^[0-9]{1,20}$/.test(text)) return new FolderEpoch(options, file, BigInt(text));
    throw new StorageFault("inconsistent", {
      file: path,
      problem: "the file does not contain a number",
      remedy: REBUILD_REMEDY,
    });
  }

  /** The latest durable value. */
  get current(): bigint {
    if (this.options.clock.nowMs() - this.#checkedMs >= CHECK_INTERVAL_MS) this.#refresh();
    return this.value;
  }

  /** Resolves when the write in flight, if any, has finished. */
  async idle(): Promise<void> {
    await this.#writing;
  }

  #refresh(): void {
    this.#checkedMs = this.options.clock.nowMs();
    let terms = 0n;
    for (const term of this.options.terms()) terms += term;
    if (terms === this.#lastTerms) return;
    this.#writing ??= this.#write(terms).finally(() => {
      this.#writing = undefined;
    });
  }

  async #write(terms: bigint): Promise<void> {
    const next = this.value + 1n;
    try {
      await this.file.write(next.toString());
      this.value = next;
      this.#lastTerms = terms;
    } catch (error) {
      this.options.logger.warn(
        { error },
        "the epoch of the data folder could not be written; the next check tries again",
      );
    }
  }
}
