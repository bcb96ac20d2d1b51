// An in-memory DurableLog. It keeps written and durable data apart, so a test can delay writes, fail them, or crash between the two.

import type { Snapshot } from "../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../gen/records/raft_pb.js";
import { StorageError } from "../raft/core/errors.js";
import { MemoryStorage } from "../raft/core/log/memory-storage.js";
import type { Storage } from "../raft/core/log/storage.js";
import { newSnapshot } from "../raft/core/messages.js";
import type { LogIndex } from "../raft/core/types.js";
import { bootstrapRecord, type InitialMember } from "../raft/runtime/bootstrap/initialize.js";
import { NO_MEMBERSHIP, toRecord } from "../raft/runtime/membership/membership.js";
import type { DurableLog, LogWrite } from "../raft/runtime/ports/log.js";
import type { ReceiptStore } from "../raft/runtime/ports/receipts.js";
import { descriptorOf } from "../raft/runtime/snapshots/snapshot-bodies.js";
import { ReceiptBudget } from "../raft/shared/receipt-budget.js";
import { takeBytes } from "../util/bytes.js";
import type { Clock } from "../util/clock.js";
import { systemClock } from "../util/system-clock.js";

/** The options of `MemoryLog`. */
export interface MemoryLogOptions {
  /** Writes become durable in this clock's next turn. Default: real time. */
  readonly clock?: Clock | undefined;
  /** The initial members of a new group. Without them, the node waits to be added to a group. */
  readonly members?: readonly InitialMember[] | MembershipRecord | undefined;
  /** Starts with the durable contents of another log, as after a crash. `members` is then ignored. */
  readonly recoverFrom?: MemoryLog | undefined;
  /** Receives one line when a write is submitted, one when it is durable, and one when the log is closed. */
  readonly record?: ((event: string) => void) | undefined;
}

interface Contents {
  readonly storage: MemoryStorage;
  membership: MembershipRecord;
  installedSnapshot?: Snapshot | undefined;
}

interface PendingWrite {
  readonly description: string;
  readonly perform: (contents: Contents) => void;
  readonly storeReceipts: () => void;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** A Raft log in memory, for tests. It passes `durableLogContract`. */
export class MemoryLog implements DurableLog, AsyncDisposable {
  readonly storage: Storage;
  /** @internal */
  readonly receipts: MemoryReceipts;
  /** While true, writes stay pending until `release` is called. */
  held = false;
  readonly #clock: Clock;
  readonly #record: (event: string) => void;
  readonly #written: Contents;
  readonly #durable: Contents;
  readonly #pending: PendingWrite[] = [];
  #isScheduled = false;
  #isClosed = false;
  #failure: Error | undefined;

  constructor(options: MemoryLogOptions = {}) {
    const { clock = systemClock, members, recoverFrom, record = () => {} } = options;
    this.#clock = clock;
    this.#record = record;
    this.#durable = recoverFrom === undefined ? initialContents(members) : copyOf(recoverFrom.#durable);
    this.#written = copyOf(this.#durable);
    this.receipts = new MemoryReceipts(() => this.#write("receipts", () => {}), recoverFrom?.receipts);
    const { storage } = this.#written;
    this.storage = {
      initialState: () => storage.initialState(),
      entries: (low, high, maxBytes, context) => storage.entries(low, high, maxBytes, context),
      term: (index) => storage.term(index),
      firstIndex: () => storage.firstIndex(),
      lastIndex: () => storage.lastIndex(),
      snapshot: () => {
        throw new StorageError("snapshotTemporarilyUnavailable");
      },
    };
  }

  get membership(): MembershipRecord {
    return this.#written.membership;
  }

  get installedSnapshot(): Snapshot | undefined {
    return this.#written.installedSnapshot;
  }

  /** Descriptions of the writes that are not durable yet, oldest first. */
  get waiting(): readonly string[] {
    return this.#pending.map(({ description }) => description);
  }

  get closed(): boolean {
    return this.#isClosed;
  }

  append(write: LogWrite): Promise<void> {
    const { snapshot, entries, hardState } = write;
    return this.#write(describeAppend(write), (contents) => {
      if (snapshot !== undefined) {
        contents.storage.applySnapshot(snapshot);
        contents.installedSnapshot = snapshot;
        contents.membership = descriptorOf(snapshot).membership ?? contents.membership;
      }
      contents.storage.append(entries);
      if (hardState !== undefined) contents.storage.setHardState(hardState);
    });
  }

  saveMembership(record: MembershipRecord): Promise<void> {
    return this.#write(`membership=${record.index}`, (contents) => {
      contents.membership = record;
      if (record.confState !== undefined) contents.storage.setConfState(record.confState);
    });
  }

  compact(index: LogIndex): Promise<void> {
    return this.#write(`compact=${index}`, ({ storage }) => storage.compact(index));
  }

  async close(): Promise<void> {
    this.release();
    if (this.#failure === undefined) this.receipts.takeChanges()();
    this.#record("log.close");
    this.#isClosed = true;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Completes the oldest `count` pending writes. Default: all of them. */
  release(count = Number.POSITIVE_INFINITY): void {
    for (const write of this.#pending.splice(0, count)) {
      if (this.#failure !== undefined) {
        write.reject(this.#failure);
        continue;
      }
      write.perform(this.#durable);
      write.storeReceipts();
      this.#record(`durable ${write.description}`);
      write.resolve();
    }
  }

  /** Makes all pending and future writes fail with `error`. */
  fail(error: Error): void {
    this.#failure = error;
  }

  #write(description: string, perform: (contents: Contents) => void): Promise<void> {
    this.#record(description);
    perform(this.#written);
    return new Promise((resolve, reject) => {
      this.#pending.push({
        description,
        perform,
        storeReceipts: this.receipts.takeChanges(),
        resolve,
        reject,
      });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isScheduled || this.held) return;
    this.#isScheduled = true;
    this.#clock.soon(() => {
      this.#isScheduled = false;
      if (!this.held) this.release();
    });
  }
}

function describeAppend({ snapshot, entries, hardState }: LogWrite): string {
  const last = entries.at(-1);
  return [
    "append",
    snapshot === undefined ? "" : ` snapshot=${snapshot.metadata?.index}`,
    last === undefined ? "" : ` entries..${last.index}`,
    hardState === undefined ? "" : ` term=${hardState.term} commit=${hardState.commit}`,
  ].join("");
}

function initialContents(members: MemoryLogOptions["members"]): Contents {
  if (members === undefined) return { storage: new MemoryStorage(), membership: toRecord(NO_MEMBERSHIP) };
  const membership = "$typeName" in members ? members : bootstrapRecord(members);
  const { voters = [], learners = [] } = membership.confState ?? {};
  return { storage: MemoryStorage.withConfState({ voters, learners }), membership };
}

function copyOf({ storage: from, ...rest }: Contents): Contents {
  const storage = new MemoryStorage();
  const { hardState, confState } = from.initialState();
  const boundary = from.firstIndex() - 1n;
  if (boundary > 0n) storage.applySnapshot(newSnapshot(boundary, from.term(boundary), confState));
  const context = { canAsync: false, purpose: "other" } as const;
  storage.append(from.entries(boundary + 1n, from.lastIndex() + 1n, Number.POSITIVE_INFINITY, context));
  storage.setHardState(hardState);
  storage.setConfState(confState);
  return { ...rest, storage };
}

interface StoredPage {
  readonly table: number;
  readonly position: number;
  readonly page: Buffer;
}

/** The receipts of idempotency keys in a `MemoryLog`. As on disk, their changes become durable with the log's next write. */
export class MemoryReceipts implements ReceiptStore {
  /** In the order of their positions. It is replaced at each change, so that a copy can share it. */
  #pages: readonly StoredPage[];
  #changes: (() => void)[] = [];

  /** @param earlier the receipts whose durable pages these begin with */
  constructor(
    readonly flush: () => Promise<void>,
    earlier?: MemoryReceipts,
    readonly budget: ReceiptBudget = new ReceiptBudget(),
  ) {
    this.#pages = earlier === undefined ? [] : earlier.#pages;
  }

  seek(table: number, from: number): Buffer | undefined {
    return this.#pages.find((each) => each.table === table && each.position >= from)?.page;
  }

  scan(table: number, from: number, bytes: number): readonly Buffer[] {
    const pages = this.#pages.values().filter((each) => each.table === table && each.position >= from);
    return takeBytes(pages, bytes, ({ page }) => page.length).map(({ page }) => page);
  }

  put(table: number, position: number, page: Buffer): Promise<void> {
    return new Promise((resolve) => {
      this.#changes.push(() => {
        this.#remove(table, position);
        const at = this.#pages.findLastIndex((each) => each.position < position) + 1;
        this.#pages = this.#pages.toSpliced(at, 0, { table, position, page });
        resolve();
      });
    });
  }

  discard(table: number, position: number): void {
    this.#changes.push(() => this.#remove(table, position));
  }

  clear(): Promise<void> {
    this.#changes.push(() => {
      this.#pages = [];
    });
    return this.flush();
  }

  /** Returns a function that makes the changes so far durable. */
  takeChanges(): () => void {
    const changes = this.#changes;
    this.#changes = [];
    return () => {
      for (const change of changes) change();
    };
  }

  #remove(table: number, position: number): void {
    this.#pages = this.#pages.filter((each) => each.table !== table || each.position !== position);
  }
}
