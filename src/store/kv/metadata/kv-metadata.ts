// The store's metadata: leases, and the sessions of clients. The key of each is its kind and an id of fixed length.

import { type Bounds, boundsAfter } from "../../../util/rows.js";
import { CLIENT_ID_BYTES } from "../kv-limits.js";
import { encodeRecord, type RecordArena } from "../tables/kv-record-codec.js";
import type { StoredRow, TableFile } from "../tables/rows.js";

const ID_BYTES = { lease: 8, session: CLIENT_ID_BYTES } as const;

export type MetadataKind = keyof typeof ID_BYTES;

/** A lease or session as stored. It includes the checksum, so that copies keep it. */
export interface MetadataRecord {
  readonly kind: MetadataKind;
  readonly id: Uint8Array;
  readonly encoded: Uint8Array;
}

/** A lease or session to write. An undefined body deletes it. */
export interface MetadataChange {
  readonly kind: MetadataKind;
  readonly id: Uint8Array;
  readonly body: Uint8Array | undefined;
}

/** Returns the key in the file, which the checksum also covers. */
export function metadataKey({ kind, id }: Pick<MetadataRecord, "kind" | "id">): Buffer {
  return Buffer.concat([Buffer.from(`${kind}/`), id]);
}

export function metadataRow(change: MetadataChange, arena: RecordArena): StoredRow {
  const key = metadataKey(change);
  return { table: "about", key, encoded: change.body && encodeRecord(key, change.body, arena) };
}

/** Returns the bodies of all sessions or all leases. @throws StorageFault */
export function readMetadata(file: TableFile, kind: MetadataKind): readonly Uint8Array[] {
  const bodies: Uint8Array[] = [];
  for (let rest: Bounds | undefined = { start: `${kind}/`, end: `${kind}0` }; rest !== undefined;) {
    const chunk = file.scan("about", rest, Number.POSITIVE_INFINITY);
    for (const { value } of chunk.rows) if (value !== undefined) bodies.push(value);
    rest = boundsAfter(rest, chunk);
  }
  return bodies;
}

/** Returns undefined if the key belongs to neither a session nor a lease. */
export function parseMetadataKey(key: Uint8Array): Pick<MetadataRecord, "kind" | "id"> | undefined {
  const end = key.indexOf("/".charCodeAt(0));
  const kind = Buffer.from(key.subarray(0, Math.max(end, 0))).toString("latin1");
  if (kind !== "lease" && kind !== "session") return undefined;
  const id = Uint8Array.from(key.subarray(end + 1));
  return id.length === ID_BYTES[kind] ? { kind, id } : undefined;
}

/** Splits bytes into the leading id and the rest. Returns undefined if they are too short. */
export function splitId(
  kind: MetadataKind,
  bytes: Uint8Array,
): readonly [Uint8Array, Uint8Array] | undefined {
  const length = ID_BYTES[kind];
  return bytes.length > length ? [bytes.subarray(0, length), bytes.subarray(length)] : undefined;
}
