// Writes what is applied to the file of the store: a little later, in batches, one after the other. Until then it is
// only in memory and in the log.

import { create } from "@bufbuild/protobuf";
import { type LogIndex, maxOf, minOf } from "../../../core/types.js";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records_pb.js";
import type { StateMachineSnapshot } from "../../../node/ports.js";
import type { KvRevision } from "../history/kv-history.js";
import type { HistoryUpdate } from "../history/kv-history-pages.js";
import type { KvState } from "../kv-state.js";
import type { MetadataChange } from "./kv-metadata.js";
import { PendingSnapshot } from "./kv-pending-snapshot.js";
import type { KvStore } from "./kv-store.js";
import type { KvChange, KvWriteBuffer } from "./kv-write-buffer.js";
import type { KvWriteLimits } from "./kv-write-limits.js";

const MIB = 1024 * 1024;
/** A cluster that has this format of commands never goes back to a version that cannot read the past in the store's file. */
const FIRST_FORMAT_WITH_HISTORY = 2;

export interface KvWriteBehindParts {
  readonly state: KvState;
  readonly buffer: KvWriteBuffer;
  /** @throws when there is none, or it cannot go on */
  readonly store: () => KvStore;
  /** @throws when the store cannot go on, or is closed */
  readonly throwIfFailed: () => void;
  /** The store cannot go on. Returns why. */
  readonly fail: (error: unknown) => Error;
  /** Told of everything that the file has got. */
  readonly written: (
    records: ReadonlyMap<string, KvChange>,
    metadata: readonly MetadataChange[],
    state: KvStoreState,
  ) => void;
}

/** What one transaction brings to the disk: all that came of the commands up to an index. */
interface Batch {
  readonly state: KvStoreState;
  readonly changes: ReadonlyMap<string, KvChange>;
  readonly metadata: readonly MetadataChange[];
  /** What a file with this state cannot tell of the past. */
  readonly historyFloor: bigint;
  /** Of the state. Memory may have forgotten it by the time that it is written, and the file must not lack it. */
  readonly newestRevision: KvRevision | undefined;
  /** Of this very state. */
  readonly snapshots: PendingSnapshot[];
}

export class KvWriteBehind {
  readonly #parts: KvWriteBehindParts;
  readonly #maxUnflushedBytes: number;
  readonly #flushBytes: number;
  readonly #flushDelayMs: number;
  #appliedIndex: LogIndex = 0n;
  #durableIndex: LogIndex = 0n;
  /** The store's on disk. */
  #durableRevision = 0n;
  /** Not on the disk yet, the oldest first. What was applied later is in none. */
  readonly #batches: Batch[] = [];
  #flushUnderWay: Promise<void> | undefined;
  readonly #betweenWrites: (() => Promise<void>)[] = [];
  #flushTimer: NodeJS.Timeout | undefined;
  #isOver = false;

  constructor(parts: KvWriteBehindParts, limits: KvWriteLimits) {
    this.#parts = parts;
    this.#maxUnflushedBytes = limits.maxUnflushedBytes ?? 64 * MIB;
    this.#flushBytes = limits.flushBytes ?? 4 * MIB;
    this.#flushDelayMs = limits.flushDelayMs ?? 50;
  }

  get appliedIndex(): LogIndex {
    return this.#appliedIndex;
  }

  get durableIndex(): LogIndex {
    return this.#durableIndex;
  }

  /** Whether more may be applied before some of it is on the disk. */
  get hasRoom(): boolean {
    return this.#parts.buffer.bytes < this.#maxUnflushedBytes;
  }

  async waitForRoom(): Promise<void> {
    while (!this.hasRoom) await this.#flushOnce();
  }

  /** The file has this state, and nothing is waiting. */
  begin({ appliedIndex, revision }: KvStoreState): void {
    this.#appliedIndex = appliedIndex;
    this.#durableIndex = appliedIndex;
    this.#durableRevision = revision;
  }

  /** Commands up to this index have changed state and buffer. The caller then starts the write by `schedule`. */
  applied(index: LogIndex): void {
    this.#appliedIndex = index;
  }

  /** Resolves when everything applied before the call is on disk. */
  async flush(): Promise<void> {
    const target = this.#appliedIndex;
    while (this.#durableIndex < target) await this.#flushOnce();
  }

  /** Of everything that is applied. */
  snapshot(): StateMachineSnapshot {
    const store = this.#parts.store();
    const snapshot = new PendingSnapshot(this.#appliedIndex);
    if (this.#durableIndex === this.#appliedIndex) {
      snapshot.begin(store);
    } else {
      this.#closeBatch().snapshots.push(snapshot);
      this.#flushInBackground();
    }
    return snapshot;
  }

  /** Nothing else is written meanwhile. The caller hears of what goes wrong. */
  betweenWrites<T>(run: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const task = () => run().then(resolve, reject);
      this.#betweenWrites.push(task);
      const begin = async () => {
        while (this.#betweenWrites.includes(task)) await this.#flushOnce();
      };
      begin().catch(reject);
    });
  }

  /** All recent changes that the file has, for one that has none yet; undefined: it has none. */
  durableHistory(): HistoryUpdate | undefined {
    if (!this.#parts.store().keepsHistory) return undefined;
    const { history } = this.#parts.state;
    const { fileFloor: floor } = history;
    return { floor, revisions: history.after(floor, this.#durableRevision) };
  }

  /** Nothing begins by itself any more. @param failure for snapshots that the file will never have */
  end(failure?: Error): void {
    this.#isOver = true;
    clearTimeout(this.#flushTimer);
    if (failure === undefined) return;
    for (const { snapshots } of this.#batches) for (const snapshot of snapshots) snapshot.fail(failure);
  }

  /** What is applied is written soon. */
  schedule(): void {
    const isFull = this.#parts.buffer.waitingBytes >= this.#flushBytes;
    if (this.#flushUnderWay !== undefined) {
      // However long the disk takes, no batch grows with that.
      if (isFull) this.#closeBatch();
      return;
    }
    if (this.#durableIndex === this.#appliedIndex) return;
    if (isFull || this.#flushDelayMs === 0 || this.#batches.length > 0) {
      this.#flushInBackground();
    } else {
      this.#flushTimer ??= setTimeout(() => this.#flushInBackground(), this.#flushDelayMs).unref();
    }
  }

  #flushInBackground(): void {
    // The failure is kept and met by the next call.
    this.#flushOnce().catch(() => undefined);
  }

  /** Joins the write under way, or begins one. A write that is joined may lack what was applied meanwhile. */
  #flushOnce(): Promise<void> {
    this.#flushUnderWay ??= this.#writeNext().finally(() => {
      this.#flushUnderWay = undefined;
      if (!this.#isOver) this.schedule();
    });
    return this.#flushUnderWay;
  }

  async #writeNext(): Promise<void> {
    for (const run of this.#betweenWrites.splice(0)) await run();
    await this.#writeBatch();
  }

  /** What was applied so far is written apart from what comes. */
  #closeBatch(): Batch {
    const last = this.#batches.at(-1);
    if (last?.state.appliedIndex === this.#appliedIndex) return last;
    const { state, buffer } = this.#parts;
    const { history, revision, sessions, leases } = state;
    const metadata = [...sessions.takeDirty(), ...leases.takeDirty()];
    // Each batch has the whole session of every client that wrote: many of them may take far more than the changes.
    const metadataBytes = metadata.reduce((sum, { body }) => sum + (body?.length ?? 0), 0);
    const batch: Batch = {
      state: storedState(state, this.#appliedIndex),
      changes: buffer.closeBatch(metadataBytes),
      metadata,
      historyFloor: history.fileFloor,
      newestRevision: history.at(revision),
      snapshots: [],
    };
    this.#batches.push(batch);
    return batch;
  }

  async #writeBatch(): Promise<void> {
    const { buffer, store: openStore, throwIfFailed, written, fail } = this.#parts;
    throwIfFailed();
    clearTimeout(this.#flushTimer);
    this.#flushTimer = undefined;
    // It may be asked for what comes between two writes alone.
    if (this.#durableIndex === this.#appliedIndex) return;
    const batch = this.#batches[0] ?? this.#closeBatch();
    const { changes, metadata, state, snapshots } = batch;
    try {
      const store = openStore();
      await store.write(changes, metadata, this.#historyUpdate(store, batch), state);
      written(changes, metadata, state);
      this.#batches.shift();
      buffer.written();
      this.#durableIndex = state.appliedIndex;
      this.#durableRevision = state.revision;
      for (const snapshot of snapshots) snapshot.begin(store);
    } catch (error) {
      throw fail(error);
    }
  }

  /** Undefined while an earlier version, which cannot read it, may have to open the file again. */
  #historyUpdate(
    { keepsHistory }: KvStore,
    { state, historyFloor, newestRevision }: Batch,
  ): HistoryUpdate | undefined {
    if (state.commandFormat < FIRST_FORMAT_WITH_HISTORY) return undefined;
    const { history } = this.#parts.state;
    const floor = maxOf(historyFloor, minOf(history.floor, state.revision - 1n));
    const known = keepsHistory ? maxOf(this.#durableRevision, floor) : floor;
    const kept = history.after(known, state.revision);
    const isForgotten = kept.length === 0 && state.revision > known;
    return { floor, revisions: isForgotten && newestRevision !== undefined ? [newestRevision] : kept };
  }
}

function storedState(state: KvState, appliedIndex: LogIndex): KvStoreState {
  const { sessions, leases } = state;
  return create(KvStoreStateSchema, {
    appliedIndex,
    revision: state.revision,
    recordCount: state.recordCount,
    sessionCount: BigInt(sessions.count),
    leaseCount: BigInt(leases.count),
    forgottenRevision: sessions.forgottenRevision,
    commandFormat: state.commandFormat,
    storeId: state.storeId,
    compactedRevision: state.compactedRevision,
    restoredRevisions: [...state.restoredRevisions],
    auth: state.auth.encoded,
  });
}
