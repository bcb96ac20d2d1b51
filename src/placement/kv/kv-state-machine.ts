// The key-value store as a replicated state machine. Commands take effect in memory at once and reach LMDB a little
// later (`disk/kv-write-behind.ts`): a write is acknowledged on the strength of the log alone, which keeps every command
// until `durableIndex` has passed it, so a crash loses nothing: the commands are applied again.

import { randomBytes } from "node:crypto";
import { statSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { InvariantViolation } from "../../core/errors.js";
import type { LogIndex } from "../../core/types.js";
import type { TxnRequest, TxnResponse } from "../../gen/etcd/rpc_pb.js";
import type { KvRecord, KvStoreState } from "../../gen/records_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type {
  Command,
  CommandFormats,
  Logger,
  StateMachine,
  StateMachineSnapshot,
} from "../../node/ports.js";
import { isMissing, makeFolderDurable } from "../../storage/storage-files.js";
import { toError } from "../../util/thrown.js";
import type { KvAuth } from "../users/auth.js";
import { encodeAllowFormat, type KvPage, type KvView, NEWEST_COMMAND_FORMAT } from "./commands/kv-command.js";
import { KvFileCompaction } from "./disk/kv-file-compaction.js";
import { KvStore } from "./disk/kv-store.js";
import { KvStoreBuilder } from "./disk/kv-store-builder.js";
import { KvWriteBehind } from "./disk/kv-write-behind.js";
import { KvWriteBuffer } from "./disk/kv-write-buffer.js";
import type { KvWriteLimits } from "./disk/kv-write-limits.js";
import type { KvHistory, KvHistoryLimits } from "./history/kv-history.js";
import type { KeySpan } from "./kv-key-range.js";
import type { KvSessions } from "./kv-sessions.js";
import { type KvRangeQuery, KvState } from "./kv-state.js";
import type { LeaseReader } from "./leases/kv-leases.js";

export interface KvStateMachineOptions extends KvWriteLimits {
  /** A folder of its own; made if it does not exist. */
  readonly dir: string;
  readonly logger?: Logger | undefined;
  /** How many recent changes are kept in memory, for watchers and for reading at an earlier revision. */
  readonly history?: Partial<KvHistoryLimits> | undefined;
}

export class KvStateMachine implements StateMachine {
  readonly reuseRestoreBuffer = true;
  /** @deprecated the old name of `reuseRestoreBuffer` */
  readonly restoreKeepsNoChunks = true;
  readonly commandFormats: CommandFormats;
  readonly #dir: string;
  readonly #logger: Logger | undefined;
  readonly #writeBuffer = new KvWriteBuffer();
  readonly #state: KvState;
  /** Undefined for the moment in which one file takes the place of another. */
  #store: KvStore | undefined;
  readonly #writes: KvWriteBehind;
  readonly #compaction: KvFileCompaction;
  #failure: Error | undefined;

  private constructor(options: KvStateMachineOptions, store: KvStore) {
    this.#dir = options.dir;
    this.#logger = options.logger;
    this.#state = new KvState(
      {
        get: (key) => this.get(key),
        put: (key, record) => this.#writeBuffer.put(key, record),
        stored: (span) => this.#openStore().range(span),
        changes: (span) => this.#writeBuffer.within(span),
      },
      options.history,
    );
    this.#writes = new KvWriteBehind(
      {
        state: this.#state,
        buffer: this.#writeBuffer,
        store: () => this.#openStore(),
        throwIfFailed: () => this.#throwIfFailed(),
        fail: (error) => this.#fail(error),
        written: (changes, metadata, state) => this.#compaction.written(changes, metadata, state),
      },
      options,
    );
    this.#compaction = new KvFileCompaction({
      dir: options.dir,
      store: () => this.#openStore(),
      betweenWrites: (run) => this.#writes.betweenWrites(run),
      history: () => this.#writes.durableHistory(),
      replace: (replacement) => {
        this.#store = replacement;
      },
      fail: (error) => this.#fail(error),
    });
    const allowed = () => this.#state.commandFormat;
    this.commandFormats = {
      newest: NEWEST_COMMAND_FORMAT,
      get allowed() {
        return allowed();
      },
      allow: (format) => encodeAllowFormat(format, randomBytes(8).readBigUInt64BE()),
    };
    this.#adopt(store);
  }

  /**
   * Opens what is in `dir`, or begins blank.
   * @throws StorageFault, with what to do about it; errors of the file system.
   */
  static async open(options: KvStateMachineOptions): Promise<KvStateMachine> {
    await makeFolderDurable(options.dir);
    await KvStoreBuilder.discardLeftovers(options.dir);
    await KvFileCompaction.discardLeftovers(options.dir);
    if (isMissing(storePath(options.dir))) await beginBlank(options.dir);
    const store = await KvStore.open(storePath(options.dir));
    try {
      return new KvStateMachine(options, store);
    } catch (error) {
      await store.close();
      throw error;
    }
  }

  get appliedIndex(): LogIndex {
    return this.#writes.appliedIndex;
  }

  get durableIndex(): LogIndex {
    return this.#writes.durableIndex;
  }

  /** Of the last write applied; 0 for a store that was never written to. */
  get revision(): bigint {
    return this.#state.revision;
  }

  /** Earlier revisions were compacted, on every node; 0n: none were. */
  get compactedRevision(): bigint {
    return this.#state.compactedRevision;
  }

  /** With which the store began each time that it was restored from a backup. */
  get restoredRevisions(): readonly bigint[] {
    return this.#state.restoredRevisions;
  }

  /** Each restore of the same backup begins with another revision. */
  get origin(): bigint {
    return this.restoredRevisions.at(-1) ?? 0n;
  }

  /** Distinguishes this store from one that is rebuilt in its place. 0n before command format 5. */
  get storeId(): bigint {
    return this.#state.storeId;
  }

  /** How many keys there are. */
  get recordCount(): bigint {
    return this.#state.recordCount;
  }

  /** How many clients' writes are remembered, so that they take effect once. */
  get sessionCount(): number {
    return this.#state.sessions.count;
  }

  /** Of the file on disk, free pages included. 0 while the file is being replaced. */
  get fileBytes(): number {
    return statSync(storePath(this.#dir), { throwIfNoEntry: false })?.size ?? 0;
  }

  /** To be read only. */
  get leases(): LeaseReader {
    return this.#state.leases;
  }

  /** To be asked only. */
  get sessions(): Pick<KvSessions, "admit"> {
    return this.#state.sessions;
  }

  /** To be read only. */
  get auth(): Pick<KvAuth, "state" | "user" | "spaceProblem" | "onChange"> {
    return this.#state.auth;
  }

  /** The recent changes. To be read only. */
  get history(): KvHistory {
    return this.#state.history;
  }

  get isWatched(): boolean {
    return this.#state.history.isWatched;
  }

  /**
   * The first entries of a span, in key order, as of `appliedIndex` or of an earlier revision.
   * @throws StorageFault; ServiceError `compacted` when the revision is too long ago.
   */
  range(query: KvRangeQuery): KvPage {
    return this.#state.range(query);
  }

  /** The record under `key` as of `appliedIndex`. Do not change its bytes. @throws StorageFault */
  get(key: string): KvRecord | undefined {
    const known = this.#lookUp(key);
    return known === undefined ? this.#openStore().read(key) : known.record;
  }

  /** All of a span as of `appliedIndex`, in key order. To be walked in one go; do not change their bytes. @throws StorageFault */
  records(span: KeySpan): ReturnType<KvView["records"]> {
    return this.#state.records(span);
  }

  /** The answer to a transaction of etcd's API that only reads, as of `appliedIndex`, or why there is none. @throws StorageFault */
  readTxn(txn: TxnRequest): TxnResponse | string {
    return this.#state.readTxn(txn);
  }

  exists(key: string): boolean {
    const known = this.#lookUp(key);
    return known === undefined ? this.#openStore().has(key) : known.record !== undefined;
  }

  apply(
    commands: readonly Command[],
    appliedIndex: LogIndex,
  ): readonly Uint8Array[] | Promise<readonly Uint8Array[]> {
    if (this.#writes.hasRoom) return this.#applyNow(commands, appliedIndex);
    return this.#writes.waitForRoom().then(() => this.#applyNow(commands, appliedIndex));
  }

  /** Resolves when everything applied before the call is on disk. */
  flush(): Promise<void> {
    return this.#writes.flush();
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    return this.#writes.snapshot();
  }

  async restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    this.#throwIfFailed();
    const builder = await KvStoreBuilder.begin(this.#dir);
    try {
      await builder.fill(appliedIndex, body);
    } catch (error) {
      await builder.abandon();
      throw error;
    }
    await this.#replaceStore((path) => builder.replace(path));
    this.#logger?.info(
      { appliedIndex, records: this.#state.recordCount },
      "state of the key-value store replaced by a snapshot",
    );
  }

  clear(): Promise<void> {
    return this.#replaceStore(async (path) => {
      // First of all: the disk may be full.
      await rm(path);
      await beginBlank(this.#dir);
    });
  }

  async compactFile(): Promise<void> {
    const before = this.fileBytes;
    if (!(await this.#compaction.run())) return;
    const { fileBytes } = this;
    const givenBackBytes = before - fileBytes;
    this.#logger?.info({ fileBytes, givenBackBytes }, "the file of the key-value store was compacted");
  }

  async close(): Promise<void> {
    await this.#compaction.stop();
    try {
      if (this.#failure === undefined) await this.flush();
    } finally {
      this.#writes.end();
      const store = this.#store;
      this.#store = undefined;
      // After a failed write LMDB may never finish closing; the process is about to end anyway.
      if (this.#failure === undefined) await store?.close();
      this.#failure ??= new Error("the key-value store is closed");
      this.#state.history.end();
    }
  }

  async #replaceStore(replace: (path: string) => Promise<void>): Promise<void> {
    await this.#compaction.stop();
    // Nothing is applied meanwhile, so from here on no write begins by itself.
    await this.flush();
    const old = this.#openStore();
    this.#store = undefined;
    try {
      await old.close();
      await replace(storePath(this.#dir));
      this.#adopt(await KvStore.open(storePath(this.#dir)));
    } catch (error) {
      throw this.#fail(error);
    }
    this.#compaction.resume();
  }

  #applyNow(commands: readonly Command[], appliedIndex: LogIndex): readonly Uint8Array[] {
    this.#throwIfFailed();
    const first = commands[0]?.index ?? appliedIndex;
    if (appliedIndex < this.appliedIndex || first <= this.appliedIndex) {
      throw new InvariantViolation(
        `asked to apply ${first} to ${appliedIndex}, but the state already contains ${this.appliedIndex}`,
      );
    }
    const results = this.#applyWhole(commands);
    this.#writes.applied(appliedIndex);
    this.#state.history.wake();
    this.#writes.schedule();
    return results;
  }

  /** Or the store ends here: what a part of the commands has changed must not reach the disk, where all of them are still to come. */
  #applyWhole(commands: readonly Command[]): readonly Uint8Array[] {
    try {
      return this.#state.apply(commands);
    } catch (error) {
      throw this.#fail(error);
    }
  }

  /** What is in memory about a key; undefined: ask the disk. */
  #lookUp(key: string): { readonly record: KvRecord | undefined } | undefined {
    return this.#writeBuffer.lookUp(key) ?? this.#state.history.latest(key);
  }

  #adopt(store: KvStore): void {
    const state: KvStoreState = store.readState();
    this.#writeBuffer.clear();
    this.#store = store;
    this.#writes.begin(state);
    this.#state.revision = state.revision;
    this.#state.recordCount = state.recordCount;
    this.#state.commandFormat = Math.max(state.commandFormat, 1);
    this.#state.storeId = state.storeId;
    this.#state.sessions.load(state, store.readMetadata("session"));
    this.#state.leases.load(store.readMetadata("lease"), store.leasedKeys);
    this.#state.history.load(state.revision, store.readHistory(), (key) => store.read(key));
    this.#state.compact(state.compactedRevision);
    this.#state.restoredRevisions = state.restoredRevisions;
    this.#state.auth.load(state.auth);
  }

  #openStore(): KvStore {
    this.#throwIfFailed();
    if (this.#store === undefined) {
      throw new RaftNodeError("readDropped", "the state is being replaced by a snapshot; retry shortly");
    }
    return this.#store;
  }

  #fail(error: unknown): Error {
    this.#failure = toError(error);
    this.#writes.end(this.#failure);
    this.#state.history.end();
    this.#logger?.error({ error: this.#failure }, "the key-value store has failed: the node stops");
    return this.#failure;
  }

  #throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }
}

async function beginBlank(dir: string): Promise<void> {
  const blank = await KvStoreBuilder.begin(dir);
  await blank.fillBlank();
  await blank.replace(storePath(dir));
}

function storePath(dir: string): string {
  return join(dir, "state.mdb");
}
