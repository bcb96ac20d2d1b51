// The ids of groups that are split off. No node can know that an id is free while another is down, so such an id is random. Its
// highest 16 bits are a checksum with the parent's id, by which every member tells it from one that a program has chosen.

import { hash, randomBytes } from "node:crypto";
import type { GroupId } from "../../../raft/core/types.js";

const RANDOM_BYTES = 6;
const RANDOM_BITS = 8 * RANDOM_BYTES;
/** No id that a program has counted up passes for one of these. */
const LEADING_BIT = 0x8000;

export function newChildId(
  parent: GroupId,
  random: bigint = BigInt(randomBytes(RANDOM_BYTES).readUIntBE(0, RANDOM_BYTES)),
): GroupId {
  const checksum = hash("sha256", `${parent} ${random}`, "buffer").readUInt16BE() | LEADING_BIT;
  return (BigInt(checksum) << BigInt(RANDOM_BITS)) | random;
}

export function isChildId(parent: GroupId, id: GroupId): boolean {
  return id === newChildId(parent, BigInt.asUintN(RANDOM_BITS, id));
}
