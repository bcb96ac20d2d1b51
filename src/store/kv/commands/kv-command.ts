// Encodes the commands of the key-value store, and decodes commands and their results. Pure.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { TxnRequest as EtcdTxnRequest } from "../../../gen/etcd/rpc_pb.js";
import type { WriteId } from "../../../gen/raftnode/common_pb.js";
import type { DeleteRangeRequest, TxnRequest } from "../../../gen/raftnode/kv_pb.js";
import {
  type AuthCommand,
  type KvCommand,
  KvCommandSchema,
  type KvResult,
  KvResultSchema,
  type LeaseCheckpointSchema,
  type MemberCommandSchema,
} from "../../../gen/records/store_pb.js";
import { decodeMessage, encodeMessage } from "../../../util/protobuf/codec.js";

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

export function encodeTimeMark(timeMs: bigint): Uint8Array {
  return encode({ case: "markTimeMs", value: timeMs }, undefined);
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

export function encodeRevokeLease(leaseId: bigint, writeId?: WriteId): Uint8Array {
  return encode({ case: "revokeLease", value: { leaseId, expiredInTerm: 0n } }, writeId);
}

/**
 * @param term the term of the leader that found the lease expired
 * @param grantedIndex undefined before format 5
 */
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

/** Returns an error message for bytes that are not a command. */
export function decodeCommand(data: Uint8Array): KvCommand | string {
  try {
    return decodeMessage(KvCommandSchema, data);
  } catch {
    return "the bytes are not a KvCommand";
  }
}

function condition({ ifModRevision }: WriteOptions): { ifModRevision?: bigint } {
  return ifModRevision === undefined ? {} : { ifModRevision };
}

function encode(
  command: NonNullable<MessageInitShape<typeof KvCommandSchema>["command"]>,
  writeId: WriteId | undefined,
): Uint8Array {
  // Versions of protobuf-es differ on which unknown fields they can skip, so those of a request stay out of the log.
  return encodeMessage(KvCommandSchema, { command, writeId }, { writeUnknownFields: false });
}
