// The replicated state apart from the records: revisions, leases, users, sessions and recent changes; applies commands to all of it.
// Records are behind an interface: the state machine has them in a file, the placement center for tests in a map.

import type { TxnRequest, TxnResponse } from "../../gen/etcd/rpc_pb.js";
import type { KvRecord } from "../../gen/records_pb.js";
import type { Command } from "../../node/ports.js";
import { StorageFault } from "../../storage/storage-fault.js";
import { KvAuth } from "../users/auth.js";
import {
  applyEncodedCommand,
  commandFormatProblem,
  type KvPage,
  type KvView,
} from "./commands/kv-command.js";
import { readEtcdTxn } from "./commands/kv-etcd-txn.js";
import { ValueArena } from "./disk/value-arena.js";
import { type KvEvent, KvHistory, type KvHistoryLimits } from "./history/kv-history.js";
import type { KeySpan } from "./kv-key-range.js";
import { KvSessions } from "./kv-sessions.js";
import { KvLeases } from "./leases/kv-leases.js";
import { merge, readPage } from "./ranges/kv-range.js";

/** Part of a span of keys. */
export interface KvRangeQuery {
  readonly span: KeySpan;
  /** As the store was then; undefined: as it is. */
  readonly revision?: bigint | undefined;
  readonly limit: number;
  /** Keys and values; the first entry always fits. */
  readonly maxBytes: number;
  readonly keysOnly: boolean;
}

export interface KvRecords {
  get(key: string): KvRecord | undefined;
  /** Undefined deletes. */
  put(key: string, record: KvRecord | undefined): void;
  /** In key order, without what `changes` has. */
  stored(span: KeySpan): Iterable<{ readonly key: Buffer; readonly open: () => KvRecord }>;
  /** What takes the place of `stored`; undefined stands for "deleted". */
  changes(span: KeySpan): Map<string, KvRecord | undefined>;
}

export class KvState {
  readonly sessions = new KvSessions();
  readonly leases = new KvLeases();
  readonly auth = new KvAuth();
  readonly history: KvHistory;
  /** Of the last write applied. */
  revision = 0n;
  recordCount = 0n;
  commandFormat = 1;
  storeId = 0n;
  compactedRevision = 0n;
  /** With which it began each time that it was restored from a backup. */
  restoredRevisions: readonly bigint[] = [];
  readonly #arena = new ValueArena();
  readonly #records: KvRecords;

  constructor(records: KvRecords, history: Partial<KvHistoryLimits> | undefined) {
    this.#records = records;
    this.history = new KvHistory(history);
  }

  /** @throws ServiceError `compacted` when the revision is too long ago; what the records throw */
  range(query: KvRangeQuery): KvPage {
    const { span, revision = this.revision } = query;
    const changes = this.#records.changes(span);
    if (revision < this.revision) {
      for (const [key, record] of this.history.undo(revision, (key) => span.includes(key))) {
        changes.set(key, record);
      }
    }
    return readPage(this.#records.stored(span), changes, query);
  }

  /** As `readEtcdTxn`. */
  readTxn(txn: TxnRequest): TxnResponse | string {
    return readEtcdTxn(this.#view([]), txn);
  }

  /** Watches are notified by `history.wake`. @throws StorageFault when the members use commands that are not known here */
  apply(commands: readonly Command[]): readonly Uint8Array[] {
    const events: KvEvent[] = [];
    const view = this.#view(events);
    const results = commands.map((command) => {
      const result = applyEncodedCommand(view, this.sessions, command);
      if (view.revision === this.revision) return result;
      this.revision = view.revision;
      // Of the right size: an array that has grown keeps room for more.
      this.history.append(events.slice());
      events.length = 0;
      return result;
    });
    this.commandFormat = view.commandFormat;
    this.storeId = view.storeId;
    const problem = commandFormatProblem(view.commandFormat);
    if (problem !== undefined) {
      const remedy = "start the node with the version of the other members";
      throw new StorageFault("version", { file: "the log", problem, remedy });
    }
    if (view.compactedRevision > this.compactedRevision) this.compact(view.compactedRevision);
    return results;
  }

  compact(revision: bigint): void {
    this.compactedRevision = revision;
    this.history.compact(revision);
  }

  /** In key order. To be walked in one go. */
  *records(span: KeySpan): Generator<{ readonly key: string; readonly record: KvRecord }> {
    const changes = this.#records.changes(span);
    for (const { key, open } of merge(this.#records.stored(span), changes)) yield { key, record: open() };
  }

  /** @param events what is written through it */
  #view(events: KvEvent[]): KvView {
    const view: KvView = {
      revision: this.revision,
      commandFormat: this.commandFormat,
      storeId: this.storeId,
      compactedRevision: this.compactedRevision,
      restoredRevisions: this.restoredRevisions,
      leases: this.leases,
      auth: this.auth,
      read: (key) => this.#records.get(key),
      write: (key, value, before, leaseId) =>
        events.push(this.#change(key, value, before, view.revision, leaseId)),
      range: (span, limit, maxBytes, keysOnly) => this.range({ span, limit, maxBytes, keysOnly }),
      records: (span) => this.records(span),
    };
    return view;
  }

  #change(
    key: string,
    value: Uint8Array | undefined,
    previous: KvRecord | undefined,
    revision: bigint,
    leaseId: bigint,
  ): KvEvent {
    this.leases.move(key, previous?.leaseId ?? 0n, leaseId);
    if (previous === undefined) this.recordCount += 1n;
    if (value === undefined) this.recordCount -= 1n;
    const record: KvRecord | undefined = value && {
      $typeName: "raftnode.records.v1.KvRecord",
      value: this.#arena.copy(value),
      createRevision: previous?.createRevision ?? revision,
      modRevision: revision,
      version: (previous?.version ?? 0n) + 1n,
      leaseId,
    };
    this.#records.put(key, record);
    return { key, record, previous };
  }
}
