// Applies a log entry to the store: decodes and validates the command, checks its caller and its session, and runs its handler.
// Pure.

import { crc32 } from "node:zlib";
import { create } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import type { TxnRequest as EtcdTxnRequest } from "../../../gen/etcd/rpc_pb.js";
import {
  type CheckpointLeasesCommand,
  Denial,
  type GrantLeaseCommand,
  type KvCommand,
  KvCommandSchema,
  type KvResult,
  KvResultSchema,
  type RevokeLeaseCommand,
  SessionProblem,
} from "../../../gen/records/store_pb.js";
import { REUSED_ID } from "../../../protocol/sessions.js";
import { assertNever } from "../../../raft/core/errors.js";
import type { Command } from "../../../raft/runtime/ports/state-machine.js";
import type { Work } from "../../../util/work.js";
import { hasFeature } from "../kv-formats.js";
import type { KvSessions } from "../metadata/kv-sessions.js";
import { commandDenial } from "./command-caller.js";
import { decodeCommand } from "./kv-command.js";
import { commandProblem } from "./kv-command-check.js";
import { applyEtcdTxn } from "./kv-etcd-txn.js";
import { applyDelete, applyDeleteRange, applySet } from "./kv-key-commands.js";
import { SKIPPED_REVISIONS } from "./kv-restores.js";
import { encodeAnyResult, encodeResult, newResult } from "./kv-result.js";
import { applyTxn } from "./kv-service-txn.js";
import type { KvView } from "./kv-view.js";

/** These fields may differ between the attempts of one write. Of its caller, only the name and the prefixes must stay. */
const FIELDS_OF_ATTEMPT = [KvCommandSchema.field.caller.number, KvCommandSchema.field.writeId.number];

/**
 * Applies one encoded KvCommand and returns the encoded KvResult. It is deterministic and accepts any input: malformed commands
 * and invalid keys are returned as `rejected` and change nothing.
 * @throws only errors from `view`
 */
export function* applyEncodedCommand(
  view: KvView,
  sessions: KvSessions,
  { index, term, data }: Command,
): Work<Uint8Array> {
  sessions.expire(index);
  const command = decodeCommand(data);
  if (typeof command === "string") return encodeResult(rejection(view, command));
  const problem = commandProblem(command, view.commandFormat);
  if (problem !== undefined) return encodeResult(rejection(view, problem));
  const { writeId } = command;
  const requestChecksum =
    writeId && hasFeature(view.commandFormat, "checkedIds") ? requestChecksumOf(command, data) : undefined;
  const admission = writeId && sessions.admit(writeId, requestChecksum);
  // A denial is not recorded in the session, and does not replace the result of an earlier attempt.
  const denial =
    admission === undefined || admission.kind === "new" ? commandDenial(view, command) : Denial.NONE;
  if (denial !== Denial.NONE)
    return encodeResult(create(KvResultSchema, { revision: view.revision, denial }));
  if (writeId === undefined || admission === undefined)
    return yield* encodeAnyResult(yield* apply(view, command, index, term));
  switch (admission.kind) {
    case "known":
      return admission.result;
    case "reused":
      return encodeResult(rejection(view, REUSED_ID));
    case "expired":
      return encodeResult(
        create(KvResultSchema, { revision: view.revision, sessionProblem: SessionProblem.EXPIRED }),
      );
    case "new": {
      const result = yield* encodeAnyResult(yield* apply(view, command, index, term));
      const keepsForgottenRevision = hasFeature(view.commandFormat, "linkedSessions");
      sessions.record(writeId, index, view.revision, result, { keepsForgottenRevision, requestChecksum });
      return result;
    }
    default:
      return assertNever(admission);
  }
}

function* apply(view: KvView, { command, storeId }: KvCommand, index: bigint, term: bigint): Work<KvResult> {
  switch (command.case) {
    case "set":
      return applySet(view, command.value);
    case "delete":
      return applyDelete(view, command.value);
    case "txn":
      return create(KvResultSchema, { ...(yield* applyTxn(view, command.value)), revision: view.revision });
    case "etcdTxn":
      return yield* etcdTxn(view, command.value);
    case "grantLease":
      return grantLease(view, command.value, index);
    case "revokeLease":
      return yield* revokeLease(view, command.value, term);
    case "checkpointLeases":
      return checkpointLeases(view, command.value, term);
    case "deleteRange":
      return yield* applyDeleteRange(view, command.value);
    case "allowFormat":
      view.commandFormat = Math.max(view.commandFormat, command.value);
      if (view.storeId === 0n && hasFeature(command.value, "multiVersion")) view.storeId = storeId;
      return create(KvResultSchema, { revision: view.revision });
    case "compact":
      return compact(view, command.value);
    case "markTimeMs":
      view.revisionTimes.mark(view, command.value);
      return create(KvResultSchema, { revision: view.revision });
    case "auth":
      return create(KvResultSchema, {
        revision: view.revision,
        rejected: view.auth.apply(command.value) ?? "",
      });
    case "member":
      return create(KvResultSchema, {
        revision: view.revision,
        rejected: view.members.apply(command.value) ?? "",
      });
    case undefined:
      return create(KvResultSchema, { revision: view.revision });
    default:
      return assertNever(command);
  }
}

function* etcdTxn(view: KvView, txn: EtcdTxnRequest): Work<KvResult> {
  const isEmpty = txn.success.length === 0 && txn.failure.length === 0;
  // This brings a new store to revision 1, where etcd starts.
  if (isEmpty && view.revision === 0n && hasFeature(view.commandFormat, "multiVersion")) view.revision = 1n;
  const outcome = yield* applyEtcdTxn(view, txn);
  return Object.assign(newResult(view.revision, false), outcome);
}

function compact(view: KvView, to: bigint): KvResult {
  const refused = to <= view.compactedRevision || to > view.revision;
  if (!refused) view.compactedRevision = to;
  return create(KvResultSchema, { revision: view.revision, refused });
}

function rejection(view: KvView, rejected: string): KvResult {
  return create(KvResultSchema, { revision: view.revision, rejected });
}

function grantLease(view: KvView, command: GrantLeaseCommand, index: bigint): KvResult {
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
function* revokeLease(view: KvView, command: RevokeLeaseCommand, term: bigint): Work<KvResult> {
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

function checkpointLeases(view: KvView, command: CheckpointLeasesCommand, term: bigint): KvResult {
  const { leases, revision } = view;
  // Another leader may have renewed these leases since the times were measured.
  if (command.term !== term) return create(KvResultSchema, { revision, refused: true });
  for (const { leaseId, grantedIndex, remainingMs } of command.checkpoints) {
    if (leases.get(leaseId)?.grantedIndex !== grantedIndex) continue;
    leases.checkpoint(leaseId, remainingMs === undefined ? undefined : Number(remainingMs));
  }
  return create(KvResultSchema, { revision });
}

/**
 * Tells a retry from another write that has the same id. Two clients with one fixed `client_id` send such writes.
 * @param data is the valid encoding of the command
 */
function requestChecksumOf({ command, caller }: KvCommand, data: Uint8Array): number {
  let checksum = caller === undefined ? 0 : crc32([caller.user, ...caller.prefixes].join("\0"));
  // The leader chooses another id for the lease in each attempt.
  if (command.case === "grantLease") return crc32(`lease of ${command.value.ttlMs}`, checksum);
  const reader = new BinaryReader(data);
  while (reader.pos < reader.len) {
    const start = reader.pos;
    const [number, wireType] = reader.tag();
    reader.skip(wireType, number);
    if (!FIELDS_OF_ATTEMPT.includes(number)) checksum = crc32(data.subarray(start, reader.pos), checksum);
  }
  return checksum;
}
