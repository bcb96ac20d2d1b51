// Reads and transactions by etcd's rules: what its KV service offers, and its locks and elections are made of.

import { isUtf8 } from "node:buffer";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, type ConnectError, type HandlerContext } from "@connectrpc/connect";
import { KeyValueSchema } from "../../gen/etcd/kv_pb.js";
import {
  type CompactionRequest,
  type CompactionResponse,
  CompactionResponseSchema,
  KV,
  type PutRequest,
  type PutResponse,
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  type RequestOp,
  RequestOpSchema,
  type ResponseHeader,
  type ResponseOp,
  type TxnRequest,
  TxnRequestSchema,
  type TxnResponse,
} from "../../gen/etcd/rpc_pb.js";
import { ReadConsistency } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { ProposeOptions } from "../../node/requests/proposals.js";
import { ServiceError } from "../../services/connect-errors.js";
import { callUnary } from "../../services/unary.js";
import { crc32 } from "../../storage/checksum.js";
import { ETCD_TRANSACTIONS, encodeDelete, encodeEtcdTxn, encodeSet } from "../kv/commands/kv-command.js";
import { etcdNestingProblem, etcdRangeProblem, etcdTxnProblem } from "../kv/commands/kv-etcd-check.js";
import { etcdKeyValue, isPlainGet, type ReadPage, readEtcdRange } from "../kv/commands/kv-etcd-range.js";
import { txnLeasedValueProblem } from "../kv/commands/kv-etcd-txn.js";
import { keyText } from "../kv/kv-key.js";
import { type KeySpan, prefixSpan } from "../kv/kv-key-range.js";
import { keyLengthProblem, leasedValueProblem } from "../kv/kv-limits.js";
import { spanAfter } from "../kv/ranges/kv-page-token.js";
import { etcdError } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

/** Of one answer. A client that needs more reads it in parts, by `limit`. */
const MAX_RANGE_BYTES = 64 * 1024 * 1024;

/** Of what takes longer to read than it is remembered. */
const MAX_ATTEMPTS = 5;

const EVERY_KEY = prefixSpan("");
/** Read at once: others have their turn in between. */
const HASHED_ENTRIES = 1_000;
const HASHED_BYTES = 1024 * 1024;

/** A key that no client would choose. */
const NO_KEY = "\0";

interface Checksum {
  readonly hash: number;
  readonly revision: bigint;
}

/** Its methods throw what LeaderCalls does. */
export class EtcdStore {
  constructor(private readonly parts: EtcdParts) {}

  /** From this node's own state; unless `serializable`, once the leader has confirmed it. */
  async range(request: RangeRequest, context: HandlerContext): Promise<RangeResponse> {
    const { calls, machine, reauthorize } = this.parts;
    calls.local("read", context, () => refuse(etcdRangeProblem(request)));
    if (machine.revision === 0n) {
      await this.begin(request, context);
      // Users may have been enabled meanwhile, or this node has heard of them only now.
      reauthorize(context, request);
    }
    const consistency = request.serializable ? ReadConsistency.SERIALIZABLE : ReadConsistency.LINEARIZABLE;
    return calls.read(context, { consistency }, () =>
      isPlainGet(request)
        ? this.#get(request.key)
        : retryCompacted(request.revision, () => this.#read(request)),
    );
  }

  /**
   * Before a store in which nothing was ever written is read: 0 is no revision that clients could go on from.
   * @param keys that the caller may read
   */
  async begin({ key, rangeEnd }: Pick<RangeRequest, "key" | "rangeEnd">, context: HandlerContext) {
    const { calls } = this.parts;
    const request = create(RangeRequestSchema, { key, rangeEnd, countOnly: true });
    try {
      await calls.write(context, {
        here: (call) => this.#skipFirstRevision(call),
        // It begins before it answers.
        there: async (transport, call) => void (await callUnary(transport, KV.method.range, request, call)),
      });
      await calls.read(context, {}, () => {});
    } catch {
      // Without a leader, the store is read as it is.
    }
  }

  /** At the leader. */
  async txn(request: TxnRequest, context: HandlerContext): Promise<TxnResponse> {
    const { calls, machine, writer, maxValueBytes, maxCommandBytes } = this.parts;
    calls.local("write", context, () => checkTxn(request, maxValueBytes));
    if (machine.revision > 0n && isReadOnly(request)) return this.#readTxn(request, context);
    return calls.write(context, {
      withoutSignal: true,
      here: async (call) => {
        await this.#skipFirstRevision(call);
        await this.#checkLeasedValue(request, call);
        const essential = putsOf(request).length === 0;
        const command = encodeEtcdTxn(request);
        if (command.length > maxCommandBytes) throw requestTooLarge();
        const { etcdTxn, revision } = await writer.propose(
          command,
          { ...call, essential },
          ETCD_TRANSACTIONS,
        );
        if (etcdTxn === undefined) throw new Error("the store gave no answer to a transaction");
        return withHeaders(etcdTxn, etcdHeader(this.parts, revision));
      },
      there: (transport, call) => callUnary(transport, KV.method.txn, request, call),
    });
  }

  /** As a range is read: without the log, and from this node's own state. */
  #readTxn(request: TxnRequest, context: HandlerContext): Promise<TxnResponse> {
    const { calls, machine } = this.parts;
    const operations = operationsOf(request);
    // A client that only compares wants the present state.
    const isSerializable =
      operations.length > 0 &&
      operations.every(({ case: kind, value }) => kind === "requestRange" && value.serializable);
    const consistency = isSerializable ? ReadConsistency.SERIALIZABLE : ReadConsistency.LINEARIZABLE;
    return calls.read(context, { consistency }, () => {
      const answer = machine.readTxn(request);
      if (typeof answer === "string") throw new RaftNodeError("invalidArgument", answer);
      return withHeaders(answer, etcdHeader(this.parts, machine.revision));
    });
  }

  /** At the leader. Most puts are nothing but a Set, which is written and applied for a fraction of a transaction's price. */
  put(request: PutRequest, context: HandlerContext): Promise<PutResponse> {
    const { calls, machine, writer, maxValueBytes } = this.parts;
    if (!isPlainPut(request, maxValueBytes)) return this.#putByTxn(request, context);
    const put = (call: ProposeOptions): Promise<PutResponse> => {
      const leaseId = BigInt.asUintN(64, request.lease);
      const command = encodeSet(keyText(request.key), request.value, { leaseId });
      return writer.propose(command, call).then(({ revision }) => ({
        $typeName: "etcdserverpb.PutResponse",
        header: etcdHeader(this.parts, revision),
      }));
    };
    return calls.write(context, {
      withoutSignal: true,
      here: (call) =>
        machine.revision > 0n ? put(call) : this.#skipFirstRevision(call).then(() => put(call)),
      there: (transport, call) => callUnary(transport, KV.method.put, request, call),
    });
  }

  async #putByTxn(request: PutRequest, context: HandlerContext): Promise<PutResponse> {
    const answer = await this.single({ case: "requestPut", value: request }, context);
    if (answer.case === "responsePut") return answer.value;
    throw new Error("the store answered a put with another operation");
  }

  /** A transaction of one operation. */
  async single(request: RequestOp["request"], context: HandlerContext): Promise<ResponseOp["response"]> {
    const success = [create(RequestOpSchema, { request })];
    const { responses } = await this.txn(create(TxnRequestSchema, { success }), context);
    return responses[0]?.response ?? { case: undefined };
  }

  /** At the leader, for every node. */
  async compact(request: CompactionRequest, context: HandlerContext): Promise<CompactionResponse> {
    const { calls, writer } = this.parts;
    return calls.write(context, {
      here: async (call) => {
        const { refused, revision } = await writer.compact(BigInt.asUintN(64, request.revision), call);
        if (refused && request.revision > revision) throw futureRevision();
        if (refused) throw new ServiceError("compacted", `revision ${request.revision} is compacted already`);
        return create(CompactionResponseSchema, { header: etcdHeader(this.parts, revision) });
      },
      there: (transport, call) => callUnary(transport, KV.method.compact, request, call),
    });
  }

  /**
   * A checksum of every key and what it had at a revision, the same on every node.
   * @param given 0n: now
   */
  hash(given: bigint): Promise<Checksum> {
    return retryCompacted(given, () => this.#hashOnce(given));
  }

  async #hashOnce(given: bigint): Promise<Checksum> {
    const { machine, clock } = this.parts;
    const revision = given > 0n ? given : machine.revision;
    if (revision > machine.revision) throw futureRevision();
    let hash = 0;
    for (let span: KeySpan | undefined = EVERY_KEY; span !== undefined; ) {
      const page = machine.range({
        span,
        revision,
        limit: HASHED_ENTRIES,
        maxBytes: HASHED_BYTES,
        keysOnly: false,
      });
      for (const { key, ...record } of page.entries) {
        hash = crc32(toBinary(KeyValueSchema, etcdKeyValue(key, record)), hash);
      }
      const last = page.more ? page.entries.at(-1) : undefined;
      span = last && spanAfter(EVERY_KEY, last.key);
      await new Promise<void>((resolve) => clock.soon(resolve));
    }
    return { hash, revision };
  }

  /** What is on its way meanwhile is not seen: two writes at the same time can still bring a large value under a lease. */
  async #checkLeasedValue(txn: TxnRequest, call: ProposeOptions): Promise<void> {
    if (this.#leasedValueProblemOf(txn) === undefined) return;
    // A new leader may not have applied yet what allows it.
    await this.parts.node.readIndex(call);
    const problem = this.#leasedValueProblemOf(txn);
    if (problem !== undefined) throw new RaftNodeError("invalidArgument", problem);
  }

  #leasedValueProblemOf(txn: TxnRequest): string | undefined {
    if (!putsOf(txn).some(({ ignoreValue, ignoreLease }) => ignoreValue !== ignoreLease)) return undefined;
    const { machine } = this.parts;
    const { restoredRevisions } = machine;
    const read = (key: string) => machine.get(key);
    return txnLeasedValueProblem({ restoredRevisions, read, records: (span) => machine.records(span) }, txn);
  }

  /**
   * A new etcd is at revision 1, and clients rely on that: a client that campaigns or wants a lock creates a key, and waits for
   * those that were created before. For a key of revision 1, that would be up to revision 0, which means "up to any". So the
   * first ones are made by a key that comes and goes.
   */
  async #skipFirstRevision(call: ProposeOptions): Promise<void> {
    const { machine, node, writer } = this.parts;
    if (machine.revision > 0n) return;
    // A new leader may not have applied yet what was written.
    await node.readIndex(call);
    if (machine.revision > 0n) return;
    const commands = [encodeSet(NO_KEY, new Uint8Array(0)), encodeDelete(NO_KEY)];
    await Promise.all(commands.map((command) => writer.propose(command, call)));
  }

  #get(bytes: Uint8Array): RangeResponse {
    const { machine } = this.parts;
    const key = keyText(bytes);
    const record = machine.get(key);
    return {
      $typeName: "etcdserverpb.RangeResponse",
      header: etcdHeader(this.parts, machine.revision),
      kvs: record === undefined ? [] : [etcdKeyValue(key, record)],
      more: false,
      count: record === undefined ? 0n : 1n,
    };
  }

  async #read(request: RangeRequest): Promise<RangeResponse> {
    const { machine, clock } = this.parts;
    const newest = machine.revision;
    const revision = request.revision > 0n ? request.revision : newest;
    if (revision > newest) {
      throw futureRevision();
    }
    const read: ReadPage = (span, limit, maxBytes, keysOnly) =>
      machine.range({ span, revision, limit, maxBytes, keysOnly });
    const reading = readEtcdRange(read, request);
    for (;;) {
      const step = reading.next();
      if (step.done === true) return { ...step.value, header: etcdHeader(this.parts, newest) };
      if (step.value.bytes > MAX_RANGE_BYTES) {
        const problem = "the range holds more than 64 MiB: ask for it in parts, with a limit";
        throw new RaftNodeError("tooLarge", problem);
      }
      await new Promise<void>((resolve) => clock.soon(resolve));
    }
  }
}

/** @param revision that is read; 0n: the newest, which may be forgotten before all is read, and then there is a newer one */
async function retryCompacted<T>(revision: bigint, read: () => Promise<T>): Promise<T> {
  for (let attempts = 1; ; attempts += 1) {
    try {
      return await read();
    } catch (error) {
      const isOutdated = error instanceof ServiceError && error.reason === "compacted";
      if (!isOutdated || revision > 0n || attempts === MAX_ATTEMPTS) throw error;
    }
  }
}

function futureRevision(): ConnectError {
  return etcdError("etcdserver: mvcc: required revision is a future revision", Code.OutOfRange);
}

function requestTooLarge(): ConnectError {
  return etcdError("etcdserver: request is too large", Code.InvalidArgument);
}

/** In etcd's answers, each operation has the header of the whole. */
function withHeaders(txn: TxnResponse, header: ResponseHeader): TxnResponse {
  txn.header = header;
  for (const { response } of txn.responses) {
    if (response.case === "responseTxn") withHeaders(response.value, header);
    else if (response.case !== undefined) response.value.header = header;
  }
  return txn;
}

/** Whether a Set does the same. What cannot be done at all is no such put: the transaction refuses it in etcd's words. */
function isPlainPut(request: PutRequest, maxValueBytes: number): boolean {
  const { key, value, lease, prevKv, ignoreValue, ignoreLease } = request;
  if (prevKv || ignoreValue || ignoreLease || value.length > maxValueBytes) return false;
  const isSetKey = key.length > 0 && keyLengthProblem(key.length) === undefined && isUtf8(key);
  return isSetKey && leasedValueProblem(lease, value) === undefined;
}

function checkTxn(txn: TxnRequest, maxValueBytes: number): void {
  refuse(etcdTxnProblem(txn) ?? etcdNestingProblem(txn));
  for (const request of operationsOf(txn)) {
    if (request.case === "requestRange") refuse(etcdRangeProblem(request.value));
    if (request.case === "requestPut" && request.value.value.length > maxValueBytes) {
      throw requestTooLarge();
    }
  }
}

/** Whichever branches are taken. */
function operationsOf({ success, failure }: TxnRequest): RequestOp["request"][] {
  return [...success, ...failure].flatMap(({ request }) =>
    request.case === "requestTxn" ? operationsOf(request.value) : [request],
  );
}

function isReadOnly(txn: TxnRequest): boolean {
  return operationsOf(txn).every((request) => request.case === "requestRange");
}

function putsOf(txn: TxnRequest): PutRequest[] {
  return operationsOf(txn).flatMap((request) => (request.case === "requestPut" ? [request.value] : []));
}

function refuse(problem: string | undefined): void {
  if (problem !== undefined) throw new RaftNodeError("invalidArgument", problem);
}
