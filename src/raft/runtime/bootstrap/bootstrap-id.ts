// Identifies a group's initial members and initial state. Every log begins at the same index and term, so Raft alone cannot tell
// two groups apart. Members compare this id before they trust each other's logs.

import { createHash } from "node:crypto";
import type { ConfState } from "../../../gen/eraftpb_pb.js";
import { type GroupId, type LogIndex, sortedIds, type Term } from "../../core/types.js";
import { BOOTSTRAP_INDEX } from "../membership/membership.js";

/** 48 bits of a digest, then a bit that is set if there was an initial state. */
export type BootstrapId = bigint;

/** The id of a replica that waits to be added, or whose group records no id, as when another implementation has bootstrapped it. */
export const NO_BOOTSTRAP_ID: BootstrapId = 0n;
/** Sent by a node that supports bootstrap ids, but whose group predates them. */
export const UNRECORDED_BOOTSTRAP_ID: BootstrapId = 1n;

const DIGEST_BYTES = 6;
/** Keeps every real id distinct from the two constants. */
const LEADING_BIT = 1n << BigInt(8 * DIGEST_BYTES + 1);

/**
 * Computes a bootstrap id. Addresses are excluded, because members may spell them differently.
 * @param state identifies the initial state, such as its digest. Undefined if the state is empty
 */
export function bootstrapIdOf(
  { voters, learners }: Pick<ConfState, "voters" | "learners">,
  state?: string,
): BootstrapId {
  const text = `${sortedIds(voters).join()};${sortedIds(learners).join()};${state ?? ""}`;
  const digest = BigInt(createHash("sha256").update(text).digest().readUIntBE(0, DIGEST_BYTES));
  return LEADING_BIT | (digest << 1n) | (state === undefined ? 0n : 1n);
}

/** Identifies the state of a group that is split off. Equal states need not have equal snapshots, so a digest cannot. */
export function splitStateId(parent: GroupId): string {
  return `split ${parent}`;
}

/** Identifies the state of a group that is restored into a running cluster. */
export function restoredStateId(backup: {
  readonly index: LogIndex;
  readonly term: Term;
  readonly checksum: number;
}): string {
  return `restored ${backup.index} ${backup.term} ${backup.checksum}`;
}

export function hasInitialState(id: BootstrapId): boolean {
  return (id & 1n) === 1n;
}

/** Whether a replica began empty and has acknowledged nothing, so that it loses nothing by being given an initial state. */
export function awaitsInitialState(id: BootstrapId | undefined, lastIndex: LogIndex): boolean {
  return id !== undefined && !hasInitialState(id) && lastIndex === BOOTSTRAP_INDEX;
}
