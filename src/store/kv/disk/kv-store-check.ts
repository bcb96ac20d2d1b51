// Checks every page and row of the store's file before LMDB opens it, and collects the data that the store keeps in memory.

import { create, fromBinary } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records/store_pb.js";
import { verifyLmdbFile } from "../../../raft/storage/lmdb/lmdb-verify.js";
import { verifiedBody } from "../../../raft/storage/state/row-checksum.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import { binaryString } from "../../../util/rows.js";
import { commandFormatProblem } from "../kv-formats.js";
import { parseMetadataKey } from "../metadata/kv-metadata.js";
import { LeaseKeys } from "../metadata/lease-keys.js";
import { PAGE_CODEC, POSITION_BYTES } from "../tables/change-pages.js";
import { BLOCK_KEYS, type KeyBlock } from "../tables/key-counts.js";
import type { TableSummary } from "../tables/kv-versions.js";
import { leaseIdOf, readRecord } from "../tables/kv-wire.js";
import { TABLE_NAMES, type TableName } from "../tables/rows.js";
import { isLong, keyOf } from "../tables/stored-keys.js";
import { damaged, FILE_FORMAT, STATE_KEY, tablesOfFormat } from "./kv-file-format.js";

export interface StoreFileSummary extends TableSummary {
  readonly state: KvStoreState;
  /** The keys of each lease, by lease id. */
  readonly leasedKeys: ReadonlyMap<bigint, LeaseKeys>;
  /** Whether the tables hold part of the revision after the state's. That part must be undone before the file is used. */
  readonly hasUnfinishedRevision: boolean;
}

/** @throws StorageFault if the file is damaged or was written by a newer version */
export async function checkStoreFile(path: string): Promise<StoreFileSummary> {
  const check = new StoreFileCheck(path);
  const visitors = new Map(
    TABLE_NAMES.map((table) => [table, (key: Buffer, encoded: Buffer) => check.visit(table, key, encoded)]),
  );
  const optional = TABLE_NAMES.filter((table) => !tablesOfFormat(0).includes(table));
  await verifyLmdbFile(path, (key) => rejectRow(path, key), visitors, new Set(optional));
  return check.finish();
}

/** Its methods throw StorageFault. */
export class StoreFileCheck {
  #state = create(KvStoreStateSchema);
  readonly #counts = { record: 0, session: 0, lease: 0, version: 0 };
  readonly #leasedKeys = new Map<bigint, LeaseKeys>();
  readonly #keyBlocks: KeyBlock[] = [];
  #changeLogBytes = 0;
  #replacedRecords = 0;
  /** The last revision before the first gap in the change log. */
  #loggedUpTo: bigint | undefined;

  constructor(private readonly path: string) {}

  /** The rows of each table must come in key order. */
  visit(table: TableName, key: Buffer, encoded: Uint8Array): void {
    if (table === "past" && key.length !== POSITION_BYTES) rejectRow(this.path, key);
    const body = verifiedBody(this.path, key, encoded);
    if (table === "records") this.#visitRecord(key, body);
    else if (table === "about") this.#visitMetadata(key, body);
    else if (table === "past") this.#visitChanges(key, body);
    else if (table === "versions") this.#counts.version += 1;
  }

  finish(): StoreFileSummary {
    const state = this.#state;
    const hasIndexes = tablesOfFormat(state.fileFormat).includes("versions");
    const logged = this.#loggedUpTo ?? state.revision;
    const hasUnfinishedRevision = hasIndexes && logged === state.revision + 1n;
    if (!hasUnfinishedRevision) {
      this.#requireCount("record", Number(state.recordCount));
      if (logged !== state.revision) {
        const problem = `its recent changes end at revision ${logged}, the store is at ${state.revision}`;
        throw damaged(this.path, "inconsistent", problem);
      }
    }
    this.#requireCount("session", Number(state.sessionCount));
    this.#requireCount("lease", Number(state.leaseCount));
    if (hasIndexes) this.#requireCount("version", this.#replacedRecords);
    return {
      state,
      leasedKeys: this.#leasedKeys,
      keyBlocks: this.#keyBlocks,
      changeLogBytes: this.#changeLogBytes,
      hasUnfinishedRevision,
    };
  }

  #visitRecord(key: Buffer, body: Uint8Array): void {
    this.#counts.record += 1;
    const block = this.#keyBlocks.at(-1);
    if (block !== undefined && block.count < BLOCK_KEYS) block.count += 1;
    else this.#keyBlocks.push({ key: block === undefined ? "" : binaryString(key), count: 1 });
    const leaseId = leaseIdOf(body);
    if (leaseId === 0n) return;
    const keys = this.#leasedKeys.get(leaseId) ?? new LeaseKeys();
    this.#leasedKeys.set(leaseId, keys.add(keyOf(binaryString(key), isLong(key) ? readRecord(body) : {})));
  }

  #visitMetadata(key: Buffer, body: Uint8Array): void {
    const name = parseMetadataKey(key);
    if (name !== undefined) this.#counts[name.kind] += 1;
    else if (key.equals(STATE_KEY)) this.#state = fromBinary(KvStoreStateSchema, body);
    else rejectRow(this.path, key);
    requireKnownFormat(this.path, this.#state);
  }

  #visitChanges(key: Buffer, body: Uint8Array): void {
    this.#changeLogBytes += body.length;
    for (const { revision, previous } of PAGE_CODEC.read(body, binaryString(key)).changes) {
      if (this.#loggedUpTo === undefined || revision === this.#loggedUpTo + 1n) this.#loggedUpTo = revision;
      if (previous !== undefined) this.#replacedRecords += 1;
    }
  }

  #requireCount(kind: "record" | "session" | "lease" | "version", expected: number): void {
    const found = this.#counts[kind];
    if (found === expected) return;
    throw damaged(this.path, "inconsistent", `it should hold ${expected} ${kind}s, and holds ${found}`);
  }
}

function rejectRow(path: string, key: Buffer): never {
  throw damaged(path, "corrupt", `a record ${JSON.stringify(key.toString("latin1"))} is out of place`);
}

function requireKnownFormat(path: string, { fileFormat, commandFormat }: KvStoreState): void {
  const problem =
    fileFormat > FILE_FORMAT
      ? `it was written by a newer version of raft-node, in format ${fileFormat}; this one reads up to ${FILE_FORMAT}`
      : commandFormatProblem(commandFormat);
  if (problem === undefined) return;
  const remedy = "start the node with that version, or a newer one";
  throw new StorageFault("version", { file: path, problem, remedy });
}
