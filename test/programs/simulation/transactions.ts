// Generates etcd transactions: comparisons, followed by one of two lists of operations.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  Compare_CompareResult,
  Compare_CompareTarget,
  type CompareSchema,
  type RequestOp,
  RequestOpSchema,
  type TxnRequest,
  TxnRequestSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import { type KvResult, KvResultSchema } from "../../../src/gen/records/store_pb.js";
import { encodeEtcdTxn } from "../../../src/store/kv/commands/kv-command.js";
import { formatWith } from "../../../src/store/kv/kv-formats.js";
import type { Random } from "../../../src/testing/time/random.js";
import { readTxn } from "../../store/kv/read-at-once.js";
import type { Up } from "./host.js";

/** Few keys, so that transactions conflict. */
const KEYS = ["txn/a", "txn/b", "txn/c", "txn/d"].map((key) => Buffer.from(key));
const ALL = { key: Buffer.from("txn/"), rangeEnd: Buffer.from("txn0") };

/**
 * @param revision the client's latest known revision, which keys are compared with
 * @param value the value to put
 */
export function drawTransaction(random: Random, revision: bigint, value: Uint8Array): TxnRequest {
  return create(TxnRequestSchema, {
    compare: KEYS.filter(() => random.chance(0.3)).map((key) => drawCompare(random, key, revision, value)),
    success: drawOperations(random, value),
    failure: drawOperations(random, value),
  });
}

function drawCompare(
  random: Random,
  key: Uint8Array,
  revision: bigint,
  value: Uint8Array,
): MessageInitShape<typeof CompareSchema> {
  const { EQUAL, GREATER, LESS, NOT_EQUAL } = Compare_CompareResult;
  const { VERSION, CREATE, MOD, VALUE } = Compare_CompareTarget;
  const [target, targetUnion] = random.pick([
    [VERSION, { case: "version", value: BigInt(random.int(0, 4)) }],
    [CREATE, { case: "createRevision", value: 0n }],
    [MOD, { case: "modRevision", value: revision }],
    [VALUE, { case: "value", value }],
  ] as const);
  const result = random.pick([EQUAL, GREATER, LESS, NOT_EQUAL]);
  return { ...(random.chance(0.2) ? ALL : { key }), result, target, targetUnion };
}

/** No key is written twice. */
function drawOperations(random: Random, value: Uint8Array): RequestOp[] {
  const keys = random.shuffled(KEYS).slice(0, random.int(0, 4));
  return keys.map((key) => {
    const draw = random.float();
    const prevKv = random.chance(0.5);
    const deleted = keys.length === 1 ? ALL : { key };
    if (draw < 0.5) return operation({ case: "requestPut", value: { key, value, prevKv } });
    if (draw < 0.7) return operation({ case: "requestDeleteRange", value: { ...deleted, prevKv } });
    return operation({ case: "requestRange", value: ALL });
  });
}

function operation(request: NonNullable<MessageInitShape<typeof RequestOpSchema>["request"]>): RequestOp {
  return create(RequestOpSchema, { request });
}

/** Runs a transaction as a node does for etcd clients, serving a read-only one from its own state. */
export async function transact(
  { node, machine, writer }: Up,
  txn: TxnRequest,
  deadlineMs: number,
): Promise<KvResult> {
  const isReadOnly = [...txn.success, ...txn.failure].every(({ request }) => request.case === "requestRange");
  if (!isReadOnly) return writer.propose(encodeEtcdTxn(txn), { deadlineMs }, formatWith("etcdTransactions"));
  await node.readIndex({ deadlineMs });
  const etcdTxn = readTxn(machine, txn);
  return create(KvResultSchema, { revision: machine.revision, etcdTxn });
}
