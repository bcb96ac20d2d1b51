// The replicated state: the versions of all keys, leases, users and sessions. It applies commands, and serves reads. The state
// machine gives it a file; without one, everything stays in memory.

import type { KeyValue } from "../../gen/raftnode/kv_pb.js";
import type { KvRecord } from "../../gen/records/store_pb.js";
import type { LogIndex } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { Command } from "../../raft/runtime/ports/state-machine.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import { systemClock } from "../../util/system-clock.js";
import { finish, type Work } from "../../util/work.js";
import { applyEncodedCommand } from "./commands/kv-apply.js";
import type { ComparedStore } from "./commands/kv-comparison.js";
import type { KvView } from "./commands/kv-view.js";
import { persistentTables } from "./disk/kv-file-format.js";
import type { StoreFileSummary } from "./disk/kv-store-check.js";
import { KvHistory, type KvHistoryLimits } from "./history/kv-history.js";
import { commandFormatProblem, hasFeature, limitsOf } from "./kv-formats.js";
import type { KeySpan } from "./kv-key-range.js";
import { keyValues, recordAfterPut } from "./kv-record.js";
import { KvAuth } from "./metadata/auth.js";
import { KvLeases } from "./metadata/kv-leases.js";
import { KvMembers } from "./metadata/kv-members.js";
import { readMetadata } from "./metadata/kv-metadata.js";
import { KvSessions } from "./metadata/kv-sessions.js";
import { RevisionTimes } from "./metadata/revision-times.js";
import { readRange } from "./ranges/kv-range.js";
import { KvReader } from "./tables/kv-reader.js";
import { KvVersions } from "./tables/kv-versions.js";
import type { TableFile } from "./tables/rows.js";

/** A part of a span of keys. */
export interface KvRangeQuery {
  readonly span: KeySpan;
  /** Defaults to the current revision. */
  readonly revision?: bigint | undefined;
  readonly limit: number;
  /** The size limit for keys and values. The first entry always fits. */
  readonly maxBytes: number;
  readonly keysOnly: boolean;
}

export interface KvPage {
  readonly entries: readonly KeyValue[];
  /** Whether `limit` or `maxBytes` left entries out. */
  readonly more: boolean;
  /** The approximate size of the keys and values. */
  readonly bytes: number;
}

/** The store as it was when a read began. It stays so until the read ends, whatever is written or compacted. */
export interface KvReadView extends ComparedStore {
  readonly revision: bigint;
  /**
   * @param revision must not be above the view's revision
   * @throws ServiceError `compacted`
   */
  at(revision: bigint): KvReader;
}

export class KvState {
  readonly sessions = new KvSessions();
  readonly leases = new KvLeases();
  readonly auth = new KvAuth();
  readonly members = new KvMembers();
  readonly revisionTimes = new RevisionTimes();
  readonly versions: KvVersions;
  readonly history: KvHistory;
  /** This and the following numbers do not include a command that is still being applied. */
  appliedIndex: LogIndex = 0n;
  recordCount = 0n;
  commandFormat = 1;
  storeId = 0n;
  compactedRevision = 0n;
  /** The first revision after each restore from a backup. */
  restoredRevisions: readonly bigint[] = [];
  readonly #file: (() => TableFile) | undefined;
  /** The net number of records added by the command that is being applied. */
  #addedRecords = 0;
  #loads = 0;

  constructor(history?: Partial<KvHistoryLimits>, file?: () => TableFile) {
    this.#file = file;
    this.versions = new KvVersions(file);
    this.history = new KvHistory(history, systemClock, this.versions);
  }

  /** The revision of the last applied write. */
  get revision(): bigint {
    return this.history.head;
  }

  /** Replaces everything by the contents of a file. @throws StorageFault */
  load(file: TableFile, summary: StoreFileSummary): void {
    const { state } = summary;
    this.#loads += 1;
    this.appliedIndex = state.appliedIndex;
    this.recordCount = state.recordCount;
    this.commandFormat = Math.max(state.commandFormat, 1);
    this.storeId = state.storeId;
    this.compactedRevision = state.compactedRevision;
    this.restoredRevisions = state.restoredRevisions;
    this.sessions.load(state, readMetadata(file, "session"));
    this.leases.load(readMetadata(file, "lease"), summary.leasedKeys);
    this.versions.load(state.revision, summary, persistentTables(this.commandFormat));
    this.history.load(state.revision, state.compactedRevision);
    this.auth.load(state.auth);
    this.members.load(state.members);
    this.revisionTimes.load(state.revisionTimes);
  }

  /** @throws StorageFault */
  get(key: string): KvRecord | undefined {
    return this.versions.recordAt(key, this.revision);
  }

  /** @throws any error that `work` throws, or RaftNodeError `readDropped` if a snapshot replaces the state meanwhile */
  *read<T>(work: (view: KvReadView) => Work<T>): Work<T> {
    const { revision, restoredRevisions } = this;
    const loads = this.#loads;
    const releases: (() => void)[] = [];
    const at = (wanted: bigint): KvReader => {
      releases.push(this.history.hold(wanted));
      return new KvReader(this.versions, wanted);
    };
    try {
      const reading = work({ revision, restoredRevisions, reader: at(revision), at });
      for (;;) {
        const step = reading.next();
        if (step.done === true) return step.value;
        yield;
        if (this.#loads !== loads)
          throw new RaftNodeError("readDropped", "the state was replaced by a snapshot; retry");
      }
    } finally {
      for (const release of releases) release();
    }
  }

  /** Reads without a pause. @throws StorageFault; ServiceError `compacted` */
  range(query: KvRangeQuery): KvPage {
    const { revision = this.revision } = query;
    const { entries, more, bytes } = finish(this.read(({ at }) => readRange(at(revision), query)));
    return { entries: keyValues(entries), more, bytes };
  }

  /**
   * The caller notifies the watches by `history.wake`, at every pause and at the end.
   * @param maxResultBytes see `StateMachine.apply`
   * @throws StorageFault if the members use commands that this version does not know
   */
  *apply(
    commands: readonly Command[],
    maxResultBytes = Number.POSITIVE_INFINITY,
  ): Work<readonly Uint8Array[]> {
    const view = this.#view();
    const results: Uint8Array[] = [];
    let resultBytes = 0;
    for (const command of commands) {
      this.appliedIndex = command.index - 1n;
      const applying = applyEncodedCommand(view, this.sessions, command);
      // A file of an earlier format must never hold a part of a revision.
      results.push(hasFeature(this.commandFormat, "multiVersion") ? yield* applying : finish(applying));
      this.#complete(view, command.index);
      resultBytes += results.at(-1)?.length ?? 0;
      if (resultBytes >= maxResultBytes) break;
    }
    return results;
  }

  #complete(view: KvView, index: LogIndex): void {
    this.appliedIndex = index;
    this.storeId = view.storeId;
    if (this.#addedRecords !== 0) this.recordCount += BigInt(this.#addedRecords);
    this.#addedRecords = 0;
    if (view.revision > this.revision) this.history.commit();
    if (view.compactedRevision > this.compactedRevision) {
      this.compactedRevision = view.compactedRevision;
      this.history.compact(view.compactedRevision);
    }
    if (view.commandFormat === this.commandFormat) return;
    const problem = commandFormatProblem(view.commandFormat);
    if (problem !== undefined) {
      const remedy = "start the node with the version of the other nodes";
      throw new StorageFault("version", { file: "the log", problem, remedy });
    }
    this.commandFormat = view.commandFormat;
    view.limits = limitsOf(view.commandFormat);
    if (this.#file !== undefined) this.versions.persist(persistentTables(view.commandFormat));
  }

  #view(): KvView {
    const view: KvView = {
      revision: this.revision,
      commandFormat: this.commandFormat,
      limits: limitsOf(this.commandFormat),
      storeId: this.storeId,
      compactedRevision: this.compactedRevision,
      restoredRevisions: this.restoredRevisions,
      leases: this.leases,
      auth: this.auth,
      members: this.members,
      revisionTimes: this.revisionTimes,
      reader: new KvReader(this.versions),
      put: (key, value, leaseId, previous) =>
        this.#write(view, key, recordAfterPut(previous, value, leaseId, this.revision + 1n), previous),
      remove: (key, previous) => this.#write(view, key, undefined, previous),
    };
    return view;
  }

  #write(view: KvView, key: string, record: KvRecord | undefined, previous: KvRecord | undefined): void {
    view.revision = this.revision + 1n;
    this.leases.move(key, previous?.leaseId ?? 0n, record?.leaseId ?? 0n);
    this.#addedRecords += Number(record !== undefined) - Number(previous !== undefined);
    this.history.write({ key, record, previous });
  }
}
