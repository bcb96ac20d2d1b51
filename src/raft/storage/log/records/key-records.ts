// The records of the database that holds the receipts of idempotency keys. A key is the group, the table and the page's position.

import { crc32 } from "../../../../util/checksum.js";
import type { GroupId } from "../../../core/types.js";
import { damagedRecord, quotedKey, type StorageFault } from "../../storage-fault.js";
import type { StoredItem } from "../write-set.js";
import { groupKeyName } from "./group-keys.js";

export const KEYS_DATABASE = "keys";

const TABLE_AT = 8;
const POSITION_AT = 9;
const KEY_BYTES = 17;
const CRC_BYTES = 4;
const BEYOND_TABLES = 0xff;

interface KeyRange {
  readonly start: Buffer;
  readonly end: Buffer;
}

export function pageKey(groupId: GroupId, table: number, position: number): Buffer {
  const key = Buffer.allocUnsafe(KEY_BYTES);
  key.writeBigUInt64BE(groupId, 0);
  key.writeUInt8(table, TABLE_AT);
  key.writeBigUInt64BE(BigInt(position), POSITION_AT);
  return key;
}

export function rangeOfGroup(groupId: GroupId): KeyRange {
  return { start: pageKey(groupId, 0, 0), end: pageKey(groupId, BEYOND_TABLES, 0) };
}

/** Returns undefined if the bytes are not such a key. */
export function groupOfPage(key: Buffer): GroupId | undefined {
  return key.length === KEY_BYTES ? key.readBigUInt64BE(0) : undefined;
}

export function sealPage(key: Buffer, page: Buffer): Buffer {
  const record = Buffer.allocUnsafe(CRC_BYTES + page.length);
  record.writeUInt32BE(crc32(page, crc32(key)), 0);
  record.set(page, CRC_BYTES);
  return record;
}

/** Returns undefined if the record is intact. */
export function pageDamage(file: string, { key, value }: StoredItem): StorageFault | undefined {
  const checksum = crc32(value.subarray(CRC_BYTES), crc32(key));
  if (value.length >= CRC_BYTES && value.readUInt32BE(0) === checksum) return undefined;
  const groupId = groupOfPage(key);
  if (groupId === undefined) return damagedRecord(file, quotedKey(key));
  const name = `/raft/keys/${key.readUInt8(TABLE_AT)}/${key.readBigUInt64BE(POSITION_AT)}`;
  return damagedRecord(file, groupKeyName(groupId, name));
}

/** @throws StorageFault `checksum` */
export function unsealPage(file: string, item: StoredItem): Buffer {
  const damage = pageDamage(file, item);
  if (damage !== undefined) throw damage;
  return item.value.subarray(CRC_BYTES);
}
