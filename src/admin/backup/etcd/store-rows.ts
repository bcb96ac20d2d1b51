// Presents an etcd snapshot as the rows of the store, from which the store's own code writes a snapshot. The rows depend only on
// the file, so every member gets the same state.

import { create, toBinary } from "@bufbuild/protobuf";
import type { KeyValue } from "../../../gen/etcd/kv_pb.js";
import {
  KvAuthSchema,
  KvLeaseSchema,
  type KvRecord,
  KvStoreStateSchema,
} from "../../../gen/records/store_pb.js";
import type { KvPin, PinnedRow } from "../../../store/kv/disk/kv-store.js";
import { formatWith } from "../../../store/kv/kv-formats.js";
import { keyText } from "../../../store/kv/kv-key.js";
import { metadataKey } from "../../../store/kv/metadata/kv-metadata.js";
import type { RowCodec } from "../../../store/kv/tables/buffered-table.js";
import {
  type Change,
  type ChangePage,
  changeBytes,
  hasCapacity,
  PAGE_CODEC,
  positionKey,
} from "../../../store/kv/tables/change-pages.js";
import { RECORD_CODEC } from "../../../store/kv/tables/codecs.js";
import { encodeRecord, encodeRecordWith, RecordArena } from "../../../store/kv/tables/kv-record-codec.js";
import type { TableName } from "../../../store/kv/tables/rows.js";
import { isLong, storedKey } from "../../../store/kv/tables/stored-keys.js";
import { bytesOf } from "../../../util/rows.js";
import type { BoltFile } from "./bolt-file.js";
import { FIRST_REVISION, readChanges, readVersion } from "./etcd-keys.js";
import { readLeases, type Survey } from "./etcd-survey.js";
import type { KeyIndex } from "./key-index.js";

/** Each table can be read once, from its beginning. Its methods throw BackupError. */
export class EtcdRows implements KvPin {
  readonly state: KvPin["state"];
  readonly #tables: Partial<Record<TableName, Iterator<PinnedRow>>>;
  readonly #arena = new RecordArena();
  #converted = 0;

  constructor(
    private readonly file: BoltFile,
    private readonly index: KeyIndex,
    private readonly survey: Survey,
  ) {
    const { info, details, digest, revision, keys, auth } = survey;
    const hasUsers = auth.enabled || auth.users.length > 0 || auth.roles.length > 0;
    this.state = create(KvStoreStateSchema, {
      appliedIndex: info.index,
      revision,
      compactedRevision: details.compactedRevision,
      recordCount: BigInt(keys),
      leaseCount: BigInt(details.leases),
      // A fixed format gives the same state in every version. The first leader raises it.
      commandFormat: formatWith("multiVersion"),
      storeId: digest.readBigUInt64BE() | 1n,
      ...(hasUsers && { auth: toBinary(KvAuthSchema, auth) }),
    });
    this.#tables = { past: this.#history(), about: this.#leases(), records: this.#records() };
  }

  /** The fraction of the changes and keys that has been read. */
  get progress(): number {
    return this.#converted / Math.max(this.survey.changes + this.survey.keys, 1);
  }

  page(table: TableName, _after: Uint8Array | undefined, maxBytes: number): readonly PinnedRow[] {
    const rows: PinnedRow[] = [];
    for (let bytes = 0; bytes < maxBytes;) {
      const next = this.#tables[table]?.next();
      if (next === undefined || next.done === true) break;
      rows.push(next.value);
      bytes += next.value.key.length + next.value.encoded.length;
    }
    return rows;
  }

  release(): void {
    for (const rows of Object.values(this.#tables)) rows.return?.();
  }

  *#history(): Generator<PinnedRow> {
    let key = "";
    let page: ChangePage = { changes: [], bytes: 0 };
    for (const change of this.#changes()) {
      const bytes = changeBytes(change);
      if (page.bytes > 0 && !hasCapacity(page, bytes)) {
        yield this.#row(PAGE_CODEC, key, page);
        page = { changes: [], bytes: 0 };
      }
      if (page.bytes === 0) key = positionKey(change);
      page.changes.push(change);
      page.bytes += bytes;
    }
    if (page.bytes > 0) yield this.#row(PAGE_CODEC, key, page);
  }

  /** Leaves out the compacted revision itself, because some versions of etcd have removed its deletions. */
  *#changes(): Generator<Change> {
    const { compactedRevision } = this.state;
    if (compactedRevision === 0n)
      yield { revision: FIRST_REVISION, position: 0, key: "", previous: undefined };
    for (const { revision, position, kv, entry } of readChanges(this.file)) {
      this.#converted += 1;
      if (revision <= compactedRevision) continue;
      const replaced = kv.version === 1n ? undefined : this.index.replacedBy(entry.key);
      const previous = replaced && recordOf(readVersion(this.file, replaced));
      yield { revision, position, key: keyText(kv.key), previous };
    }
  }

  *#leases(): Generator<PinnedRow> {
    for (const { id: signedId, ttl, remainingTtl } of readLeases(this.file)) {
      const lease = create(KvLeaseSchema, { leaseId: BigInt.asUintN(64, signedId), ttlMs: ttl * 1_000n });
      if (remainingTtl > 0n && remainingTtl < ttl) lease.checkpointMs = remainingTtl * 1_000n;
      const id = Buffer.alloc(8);
      id.writeBigInt64BE(signedId);
      const key = metadataKey({ kind: "lease", id });
      yield { table: "about", key, encoded: encodeRecord(key, toBinary(KvLeaseSchema, lease), this.#arena) };
    }
  }

  *#records(): Generator<PinnedRow> {
    for (const ref of this.index.newest()) {
      this.#converted += 1;
      const kv = readVersion(this.file, ref);
      yield this.#row(RECORD_CODEC, storedKey(keyText(kv.key)), recordOf(kv));
    }
  }

  #row<V>(codec: RowCodec<V>, stored: string, value: V): PinnedRow {
    const key = bytesOf(stored);
    return { table: codec.table, key, encoded: encodeRecordWith(key, codec, value, this.#arena) };
  }
}

function recordOf({ key, value, createRevision, modRevision, version, lease }: KeyValue): KvRecord {
  const record: KvRecord = {
    $typeName: "raftnode.records.v1.KvRecord",
    value,
    createRevision,
    modRevision,
    version,
    leaseId: BigInt.asUintN(64, lease),
  };
  if (isLong(key)) record.longKey = key;
  return record;
}
