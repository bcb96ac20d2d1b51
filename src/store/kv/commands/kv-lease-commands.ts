// Applies the commands that grant, revoke and checkpoint leases. Pure.

import { create } from "@bufbuild/protobuf";
import {
  type CheckpointLeasesCommand,
  type GrantLeaseCommand,
  type KvResult,
  KvResultSchema,
  type RevokeLeaseCommand,
} from "../../../gen/records/store_pb.js";
import type { Work } from "../../../util/work.js";
import { hasFeature } from "../kv-formats.js";
import { SKIPPED_REVISIONS } from "./kv-restores.js";
import type { KvView } from "./kv-view.js";

export function grantLease(view: KvView, command: GrantLeaseCommand, index: bigint): KvResult {
  const { leases, revision, commandFormat, limits } = view;
  if (leases.get(command.leaseId) !== undefined) {
    return create(KvResultSchema, { revision, refused: true, leaseId: command.leaseId });
  }
  if (leases.count >= limits.maxLeases) {
    const count = limits.maxLeases.toLocaleString("en");
    const overLimit = `there are ${count} leases, the most that are allowed: revoke one, or let one expire`;
    return create(KvResultSchema, { revision, overLimit });
  }
  const leaseId = command.leaseId === 0n ? idFromIndex(view, index) : command.leaseId;
  leases.grant(leaseId, Number(command.ttlMs), hasFeature(commandFormat, "leaseCheckpoints") ? index : 0n);
  return create(KvResultSchema, { revision, leaseId });
}

/** Leaders choose a random id. This rule applies to a command without one, which old logs can hold. */
function idFromIndex({ leases, restoredRevisions }: KvView, index: bigint): bigint {
  let id = index + SKIPPED_REVISIONS * BigInt(restoredRevisions.length);
  while (leases.get(id) !== undefined) id += 1n;
  return id;
}

/** Deletes all keys of the lease at one revision, in the same order on every node. */
export function* revokeLease(view: KvView, command: RevokeLeaseCommand, term: bigint): Work<KvResult> {
  const { leaseId, expiredInTerm, grantedIndex } = command;
  const lease = view.leases.get(leaseId);
  const isOutdated =
    (expiredInTerm !== 0n && expiredInTerm !== term) ||
    (grantedIndex !== undefined && grantedIndex !== lease?.grantedIndex);
  if (lease === undefined || isOutdated) return create(KvResultSchema, { revision: view.revision });
  // Earlier formats order the keys by their UTF-16 units, and allow few enough to sort them at once.
  for (const key of view.limits.countsKeys ? [...lease.keys].sort() : lease.keys) {
    const record = view.reader.get(key);
    if (record !== undefined) view.remove(key, record);
    yield;
  }
  view.leases.forget(leaseId);
  return create(KvResultSchema, { revision: view.revision, existed: true });
}

export function checkpointLeases(view: KvView, command: CheckpointLeasesCommand, term: bigint): KvResult {
  const { leases, revision } = view;
  // Another leader may have renewed these leases since the times were measured.
  if (command.term !== term) return create(KvResultSchema, { revision, refused: true });
  for (const { leaseId, grantedIndex, remainingMs } of command.checkpoints) {
    if (leases.get(leaseId)?.grantedIndex !== grantedIndex) continue;
    leases.checkpoint(leaseId, remainingMs === undefined ? undefined : Number(remainingMs));
  }
  return create(KvResultSchema, { revision });
}
