// Encodes the commands and results of the key-value store, and applies commands to it. Pure.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { assertNever } from "../../../core/errors.js";
import type { TxnRequest as EtcdTxnRequest } from "../../../gen/etcd/rpc_pb.js";
import {
  type AuthCommand,
  type DeleteCommand,
  type DeleteRangeCommand,
  Denial,
  type KvCommand,
  KvCommandSchema,
  type KvRecord,
  type KvResult,
  KvResultSchema,
  type LeaseCheckpointSchema,
  type MemberCommandSchema,
  SessionProblem,
  type SetCommand,
} from "../../../gen/records_pb.js";
import type { DeleteRangeRequest, TxnRequest, WriteId } from "../../../gen/service_pb.js";
import type { Command } from "../../../node/ports.js";
import { decodeMessage, encodeMessage } from "../../../util/protobuf/codec.js";
import type { KvAuth } from "../../users/auth.js";
import { commandDenial } from "../../users/command-caller.js";
import { keyText } from "../kv-key.js";
import { keyRangeProblem, keySpan } from "../kv-key-range.js";
import {
  type CommandLimits,
  keyLengthProblem,
  keyProblem,
  LIMITS,
  LIMITS_BEFORE_FORMAT_5,
  LIMITS_OF_FORMAT_5,
  leasedValueProblem,
} from "../kv-limits.js";
import type { KvMembers } from "../kv-members.js";
import { keyValues } from "../kv-record.js";
import { type KvSessions, writeIdProblem } from "../kv-sessions.js";
import type { Work } from "../kv-work.js";
import { checkpointLeases, grantLease, revokeLease } from "../leases/kv-lease-commands.js";
import { leaseLimits, ttlProblem } from "../leases/kv-lease-limits.js";
import type { KvLeases } from "../leases/kv-leases.js";
import type { KvReader } from "../tables/kv-reader.js";
import { deleteRange, isBounded, tooManyKeys, visitDeletion } from "./kv-delete-range.js";
import { etcdTxnProblem } from "./kv-etcd-check.js";
import { applyEtcdTxn } from "./kv-etcd-txn.js";
import { compareModRevision } from "./kv-restores.js";
import { applyTxn, txnProblem } from "./kv-service-txn.js";
import { encodeInSlices, entriesOfResult, MANY_ENTRIES } from "./sliced-protobuf.js";

/**
 * Command formats. Every new command or field needs a new format, because older versions would ignore it and their state would
 * diverge. Format 1 covers everything up to leases.
 */
export const RANGE_DELETIONS = 2;
/** These commands were added after versions that report format 2. */
export const ETCD_TRANSACTIONS = 3;
export const COMPACTIONS = 3;
export const AUTH_CHANGES = 3;
/** Adds no commands. Sessions record the revision up to which earlier sessions were forgotten. */
export const LINKED_SESSIONS = 4;
/** Revisions on disk, etcd's limits, lease checkpoints, and permissions that are checked when a command is applied. */
export const MULTI_VERSION = 5;
/** Names and client addresses of the members. */
export const MEMBER_RECORDS = 6;
/** No limit on the number of keys of one lease or one deletion. */
export const UNCOUNTED_KEYS = 6;
export const NEWEST_COMMAND_FORMAT = MEMBER_RECORDS;

export interface WriteOptions {
  /** Writes only if the key was last modified at this revision. 0n requires that the key does not exist. */
  readonly ifModRevision?: bigint | undefined;
  /** Makes the write take effect once, however often it appears in the log. */
  readonly writeId?: WriteId | undefined;
}

export interface SetOptions extends WriteOptions {
  /** The key is deleted when this lease ends. 0n means no lease. */
  readonly leaseId?: bigint | undefined;
}

/** @param key may be bytes only from format 5 on */
export function encodeSet(key: string | Uint8Array, value: Uint8Array, options: SetOptions = {}): Uint8Array {
  const { ifModRevision, leaseId = 0n, writeId } = options;
  const [text, binaryKey] = typeof key === "string" ? [key, undefined] : ["", key];
  return encode({ case: "set", value: { key: text, value, ifModRevision, leaseId, binaryKey } }, writeId);
}

export function encodeDelete(key: string, options: WriteOptions = {}): Uint8Array {
  return encode({ case: "delete", value: { key, ...condition(options) } }, options.writeId);
}

export function encodeDeleteRange(request: DeleteRangeRequest): Uint8Array {
  const { range, ifUnchangedSince, previousEntries, limit, writeId } = request;
  const condition = ifUnchangedSince === undefined ? {} : { ifUnchangedSince };
  const value = { ...(range && { range }), previousEntries, limit, ...condition };
  return encode({ case: "deleteRange", value }, writeId);
}

/** Propose this only when every member supports the format. */
export function encodeAllowFormat(format: number, storeId = 0n): Uint8Array {
  const command = { case: "allowFormat", value: format } as const;
  return encodeMessage(KvCommandSchema, { command, storeId });
}

export function encodeTxn({ compare, success, failure, writeId }: TxnRequest): Uint8Array {
  return encode({ case: "txn", value: { compare, success, failure } }, writeId);
}

export function encodeEtcdTxn(txn: EtcdTxnRequest): Uint8Array {
  return encode({ case: "etcdTxn", value: txn }, undefined);
}

export function encodeCompact(revision: bigint): Uint8Array {
  return encode({ case: "compact", value: revision }, undefined);
}

export function encodeAuthChange(change: AuthCommand["change"]): Uint8Array {
  return encode({ case: "auth", value: { change } }, undefined);
}

export function encodeMemberChange(value: MessageInitShape<typeof MemberCommandSchema>): Uint8Array {
  return encode({ case: "member", value }, undefined);
}

export function encodeGrantLease(leaseId: bigint, ttlMs: number, writeId?: WriteId): Uint8Array {
  return encode({ case: "grantLease", value: { leaseId, ttlMs: BigInt(ttlMs) } }, writeId);
}

/** @param expiredInTerm the term of the leader that found the lease expired. Omit it when a client revokes the lease. */
export function encodeRevokeLease(leaseId: bigint, writeId?: WriteId, expiredInTerm = 0n): Uint8Array {
  return encode({ case: "revokeLease", value: { leaseId, expiredInTerm } }, writeId);
}

/** @param grantedIndex undefined before format 5 */
export function encodeExpireLease(
  leaseId: bigint,
  term: bigint,
  grantedIndex: bigint | undefined,
): Uint8Array {
  const value = { leaseId, expiredInTerm: term, ...(grantedIndex !== undefined && { grantedIndex }) };
  return encode({ case: "revokeLease", value }, undefined);
}

export function encodeCheckpointLeases(
  term: bigint,
  checkpoints: MessageInitShape<typeof LeaseCheckpointSchema>[],
): Uint8Array {
  return encode({ case: "checkpointLeases", value: { term, checkpoints } }, undefined);
}

export function decodeResult(bytes: Uint8Array): KvResult {
  return decodeMessage(KvResultSchema, bytes);
}

/** The store as a command sees it. All writes of a command share one revision, which `revision` holds after the first write. */
export interface KvView {
  revision: bigint;
  /** The newest command format that may be in the log. */
  commandFormat: number;
  /** The limits of that format. */
  limits: CommandLimits;
  /** See KvStoreState. */
  storeId: bigint;
  /** History before this revision is discarded on every node. */
  compactedRevision: bigint;
  /** The first revision after each restore from a backup. */
  readonly restoredRevisions: readonly bigint[];
  readonly leases: KvLeases;
  readonly auth: KvAuth;
  readonly members: KvMembers;
  /** Also sees the command's own writes. */
  readonly reader: KvReader;
  /**
   * @param leaseId an existing lease, or 0n for none
   * @param previous the key's current record
   */
  put(key: string, value: Uint8Array, leaseId: bigint, previous: KvRecord | undefined): void;
  remove(key: string, previous: KvRecord): void;
}

export function limitsOf(commandFormat: number): CommandLimits {
  if (commandFormat >= UNCOUNTED_KEYS) return LIMITS;
  return commandFormat >= MULTI_VERSION ? LIMITS_OF_FORMAT_5 : LIMITS_BEFORE_FORMAT_5;
}

/** Whether a command would be rejected only because format 5 is not enabled yet. */
export function exceedsEarlierLimits(data: Uint8Array): boolean {
  const command = data.length > LIMITS_BEFORE_FORMAT_5.maxKeyBytes ? decodeCommand(data) : "short";
  if (typeof command === "string") return false;
  return (
    commandProblem(command, MULTI_VERSION - 1) !== undefined &&
    commandProblem(command, MULTI_VERSION) === undefined
  );
}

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
  const admission = writeId && sessions.admit(writeId);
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
    case "expired":
      return encodeResult(
        create(KvResultSchema, { revision: view.revision, sessionProblem: SessionProblem.EXPIRED }),
      );
    case "new": {
      const result = yield* encodeAnyResult(yield* apply(view, command, index, term));
      const keepsForgottenRevision = view.commandFormat >= LINKED_SESSIONS;
      sessions.record(writeId, index, view.revision, result, { keepsForgottenRevision });
      return result;
    }
    default:
      return assertNever(admission);
  }
}

/**
 * Returns a clause that says why this version cannot use a store in this command format, or undefined if it can. A node that
 * skipped unknown commands would diverge from the others.
 */
export function commandFormatProblem(format: number): string | undefined {
  if (format <= NEWEST_COMMAND_FORMAT) return undefined;
  return `the cluster uses commands of a newer version of raft-node, of format ${format}; this one reads up to ${NEWEST_COMMAND_FORMAT}`;
}

function decodeCommand(data: Uint8Array): KvCommand | string {
  try {
    return decodeMessage(KvCommandSchema, data);
  } catch {
    return "the bytes are not a KvCommand";
  }
}

function commandProblem({ command, writeId }: KvCommand, format: number): string | undefined {
  const limits = limitsOf(format);
  const problem = writeId && writeIdProblem(writeId);
  if (problem !== undefined) return problem;
  switch (command.case) {
    case "set": {
      const { key, value, leaseId } = command.value;
      const binary = binaryKeyOf(command.value, format);
      const problem =
        binary === undefined ? keyProblem(key, limits) : keyLengthProblem(binary.length, limits);
      return problem ?? leasedValueProblem(leaseId, value, limits);
    }
    case "delete":
      return keyProblem(command.value.key, limits);
    case "txn":
      return txnProblem(command.value, limits);
    case "etcdTxn":
      return etcdTxnProblem(command.value, limits);
    case "deleteRange":
      return keyRangeProblem(command.value.range, limits);
    case "grantLease":
      return ttlProblem(Number(command.value.ttlMs), leaseLimits(format));
    case "revokeLease":
    case "checkpointLeases":
    case "allowFormat":
    case "compact":
    case "auth":
      return undefined;
    case "member":
    case undefined:
      return command.case === "member" && format >= MEMBER_RECORDS
        ? undefined
        : "the KvCommand holds no command that is known here";
    default:
      return assertNever(command);
  }
}

function* apply(view: KvView, { command, storeId }: KvCommand, index: bigint, term: bigint): Work<KvResult> {
  switch (command.case) {
    case "set":
      return set(view, command.value);
    case "delete":
      return remove(view, command.value);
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
      return yield* removeRange(view, command.value);
    case "allowFormat":
      view.commandFormat = Math.max(view.commandFormat, command.value);
      if (view.storeId === 0n && command.value >= MULTI_VERSION) view.storeId = storeId;
      return create(KvResultSchema, { revision: view.revision });
    case "compact":
      return compact(view, command.value);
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
  if (isEmpty && view.revision === 0n && view.commandFormat >= MULTI_VERSION) view.revision = 1n;
  const outcome = yield* applyEtcdTxn(view, txn);
  return Object.assign(newResult(view.revision, false), outcome);
}

function compact(view: KvView, to: bigint): KvResult {
  const refused = to <= view.compactedRevision || to > view.revision;
  if (!refused) view.compactedRevision = to;
  return create(KvResultSchema, { revision: view.revision, refused });
}

/** Earlier versions do not know the field, so it has no effect in their formats. */
function binaryKeyOf({ binaryKey }: SetCommand, format: number): Uint8Array | undefined {
  return format >= MULTI_VERSION && binaryKey?.length !== 0 ? binaryKey : undefined;
}

function set(view: KvView, command: SetCommand): KvResult {
  const { value, ifModRevision, leaseId } = command;
  const binary = binaryKeyOf(command, view.commandFormat);
  const key = binary === undefined ? command.key : keyText(binary);
  const refusal = refusalOf(view, key, ifModRevision);
  if (refusal !== undefined) return refusal;
  const problem = leaseId === 0n ? undefined : view.leases.problemOf([{ key, leaseId }], view.limits);
  if (problem !== undefined) return create(KvResultSchema, { revision: view.revision, ...problem });
  const previous = view.reader.get(key);
  view.put(key, value, leaseId, previous);
  return newResult(view.revision, previous !== undefined, view.revision);
}

function remove(view: KvView, { key, ifModRevision }: DeleteCommand): KvResult {
  const refusal = refusalOf(view, key, ifModRevision);
  if (refusal !== undefined) return refusal;
  const previous = view.reader.get(key);
  if (previous !== undefined) view.remove(key, previous);
  return newResult(view.revision, previous !== undefined);
}

function* removeRange(view: KvView, command: DeleteRangeCommand): Work<KvResult> {
  const { range, ifUnchangedSince, previousEntries, limit } = command;
  const { revision, restoredRevisions } = view;
  const deletion = { span: keySpan(range), returnsPrevious: previousEntries, limit };
  if (ifUnchangedSince !== undefined || (limit === 0 && isBounded(view, deletion))) {
    let refused = false;
    const more = yield* visitDeletion(view, deletion, ({ record }) => {
      refused ||=
        ifUnchangedSince !== undefined &&
        compareModRevision(record.modRevision, ifUnchangedSince, restoredRevisions) > 0;
    });
    if (more && limit === 0) return create(KvResultSchema, { revision, overLimit: tooManyKeys(view.limits) });
    if (refused) return create(KvResultSchema, { revision, refused });
  }
  const { count, previous, more } = yield* deleteRange(view, deletion);
  return create(KvResultSchema, {
    revision: view.revision,
    deleted: BigInt(count),
    entries: keyValues(previous),
    more,
  });
}

function refusalOf(view: KvView, key: string, ifModRevision: bigint | undefined): KvResult | undefined {
  if (ifModRevision === undefined) return undefined;
  const modRevision = view.reader.get(key)?.modRevision ?? 0n;
  if (modRevision === ifModRevision) return undefined;
  return create(KvResultSchema, { revision: view.revision, refused: true, modRevision });
}

/** Creates the result of a successful write. It is a literal, because `create` would be much of the cost of a write. */
function newResult(revision: bigint, existed: boolean, modRevision = 0n): KvResult {
  return {
    $typeName: "raftnode.records.v1.KvResult",
    revision,
    existed,
    rejected: "",
    refused: false,
    modRevision,
    sessionProblem: SessionProblem.NONE,
    leaseId: 0n,
    missingLeaseId: 0n,
    overLimit: "",
    deleted: 0n,
    entries: [],
    more: false,
    denial: Denial.NONE,
  };
}

function rejection(view: KvView, rejected: string): KvResult {
  return create(KvResultSchema, { revision: view.revision, rejected });
}

function condition({ ifModRevision }: WriteOptions): { ifModRevision?: bigint } {
  return ifModRevision === undefined ? {} : { ifModRevision };
}

function encode(
  command: NonNullable<MessageInitShape<typeof KvCommandSchema>["command"]>,
  writeId: WriteId | undefined,
): Uint8Array {
  return encodeMessage(KvCommandSchema, { command, writeId });
}

function* encodeAnyResult(result: KvResult): Work<Uint8Array> {
  return entriesOfResult(result) < MANY_ENTRIES
    ? encodeResult(result)
    : yield* encodeInSlices(KvResultSchema, result);
}

function encodeResult(result: KvResult): Uint8Array {
  return encodeMessage(KvResultSchema, result);
}
