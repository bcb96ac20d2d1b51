// Derives the id of a group that is split off. No node can know that an id is free while another is down, so the id is a digest of
// the split's entry, on which all members agree. A replay must find the same id, so the digest is a stored format.

import { createHash } from "node:crypto";
import type { EntryId } from "../../../raft/core/log/raft-log.js";
import type { GroupId } from "../../../raft/core/types.js";

/** No id that a program has counted up has this bit. */
const LEADING_BIT = 1n << 63n;

/** @param earlierSplits the number of groups that the same entry has already split off */
export function childIdOf(parent: GroupId, { index, term }: EntryId, earlierSplits: number): GroupId {
  const digest = createHash("sha256").update(`${parent} ${index} ${term} ${earlierSplits}`).digest("hex");
  return BigInt(`0x${digest.slice(0, 16)}`) | LEADING_BIT;
}
