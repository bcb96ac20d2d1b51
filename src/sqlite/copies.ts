// Copies a state while commands are applied: for a snapshot, and for the comparison between nodes.

import { createReadStream } from "node:fs";
import { backup } from "node:sqlite";
import { batchedContents } from "../raft/runtime/comparison/batched-contents.js";
import type { SnapshotSink } from "../raft/runtime/ports/snapshot-store.js";
import type {
  ContentRecord,
  StateContents,
  StateMachineSnapshot,
} from "../raft/runtime/ports/state-machine.js";
import type { Activities } from "./activities.js";
import type { OpenState, View } from "./open-state.js";
import { RECORD_FORMAT, recordsOf } from "./sql/records.js";
import { numberOf } from "./sql/tables.js";
import { removeDatabase, type StateFiles } from "./state-files.js";
import { damagedFile } from "./storage-faults.js";
import { bulkThread } from "./thread/threads.js";

const CHUNK_BYTES = 256 * 1024;
const PAGES_PER_STEP = 1_024;
/** A larger state is compared from a copy, because the write-ahead log grows for as long as a view is open. */
const MAX_VIEWED_PAGES = 4_000;
const WAKE_UP_MS = 5;

export class Copies {
  readonly #releases = new Set<() => void>();

  constructor(
    private readonly files: StateFiles,
    private readonly activities: Activities,
    private readonly onFailure: (error: unknown) => void,
  ) {}

  snapshotOf(state: OpenState): StateMachineSnapshot {
    const view = this.#openView(state);
    return {
      appliedIndex: state.appliedIndex,
      awaitsChunks: true,
      write: (sink) => this.#writeSnapshot(state, view, sink),
      release: view.close,
    };
  }

  contentsOf(state: OpenState): StateContents {
    if (state.format === 0) return { format: RECORD_FORMAT, records: [] };
    const view = this.#openView(state);
    if (numberOf(view.db, "PRAGMA page_count") <= MAX_VIEWED_PAGES)
      return { format: RECORD_FORMAT, records: recordsOf(view.db), release: view.close };
    return this.#contentsOfCopy(state, view);
  }

  /** Ends the snapshots and listings that have not been released. No copy may be in flight. */
  async close(): Promise<void> {
    for (const release of this.#releases) release();
    await this.activities.end();
  }

  /** A worker thread reads the copy, because any of its pages may have to come from the disk. */
  #contentsOfCopy(state: OpenState, view: View): StateContents {
    const file = this.files.temporary();
    const begun = this.activities.run(async () => {
      await this.#copy(state, view, file);
      await bulkThread.run("beginListing", file);
    });
    // A listing that is released at once is never read.
    begun.catch(() => {});
    const remove = async (): Promise<void> => {
      await begun.then(() => bulkThread.run("endListing", file)).catch(() => {});
      await removeDatabase(file);
    };
    const release = this.#once(() => void this.activities.track(remove()));
    return batchedContents(this.#batchesOf(file, begun), { format: RECORD_FORMAT, release });
  }

  async *#batchesOf(file: string, begun: Promise<void>): AsyncGenerator<ContentRecord[]> {
    await begun;
    for (;;) {
      const batch = await this.activities.run(() => bulkThread.run("continueListing", file));
      if (batch.length === 0) return;
      yield batch;
    }
  }

  async #writeSnapshot(state: OpenState, view: View, sink: SnapshotSink): Promise<void> {
    const file = this.files.temporary();
    const { signal } = this.activities;
    try {
      await this.activities.run(async () => {
        await this.#copy(state, view, file);
        await this.#requireSound(file, state);
      });
      for await (const chunk of createReadStream(file, { highWaterMark: CHUNK_BYTES, signal }))
        await sink(chunk);
    } finally {
      await removeDatabase(file);
    }
  }

  /** The copy has every page as it is, and nobody would notice damage in a backup until it is needed. */
  async #requireSound(copy: string, { file }: OpenState): Promise<void> {
    const damage = await bulkThread.run("findDamage", copy);
    if (damage === undefined) return;
    const fault = damagedFile(file, damage);
    this.onFailure(fault);
    throw fault;
  }

  /** Copies a view in the thread pool, and closes it. */
  async #copy(state: OpenState, view: View, file: string): Promise<void> {
    const { signal } = this.activities;
    // Node.js may not run the reactions to `backup` until another event comes.
    const wakeUp = setInterval(() => {}, WAKE_UP_MS);
    try {
      await backup(view.db, file, { rate: PAGES_PER_STEP, progress: () => signal.throwIfAborted() });
    } finally {
      clearInterval(wakeUp);
      view.close();
    }
    await state.catchUp();
  }

  #openView(state: OpenState): View {
    const { db, close } = state.openView();
    return { db, close: this.#once(close) };
  }

  /** Returns a function that calls `release` only the first time. If nobody calls it, `close` does. */
  #once(release: () => void): () => void {
    const once = (): void => {
      if (this.#releases.delete(once)) release();
    };
    this.#releases.add(once);
    return once;
  }
}
