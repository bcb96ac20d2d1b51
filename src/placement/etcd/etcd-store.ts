// Reads and transactions with etcd's semantics. The KV service, locks and elections are built on them.

import { isUtf8 } from "node:buffer";
import { create } from "@bufbuild/protobuf";
import { Code, type ConnectError, type HandlerContext } from "@connectrpc/connect";
import {
  type CompactionRequest,
  type CompactionResponse,
  CompactionResponseSchema,
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  DeleteRangeResponseSchema,
  KV,
  type PutRequest,
  type PutResponse,
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  type RequestOp,
  RequestOpSchema,
  type ResponseHeader,
  type ResponseOp,
  type TxnRequest,
  TxnRequestSchema,
  type TxnResponse,
  TxnResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import { ReadConsistency } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { ProposeOptions } from "../../node/requests/proposals.js";
import { withEncoder } from "../../rpc/protocols/shared-encoding.js";
import { ServiceError } from "../../services/connect-errors.js";
import { callUnary } from "../../services/unary.js";
import { encodeDelete, encodeEtcdTxn, encodeSet } from "../kv/commands/kv-command.js";
import { etcdNestingProblem, etcdRangeProblem, etcdTxnProblem } from "../kv/commands/kv-etcd-check.js";
import { etcdKeyValue, isPlainGet } from "../kv/commands/kv-etcd-range.js";
import { formatWith, hasFeature } from "../kv/commands/kv-formats.js";
import { entriesOfTxn, forwardInSlices, preEncoded } from "../kv/commands/sliced-protobuf.js";
import { keyText } from "../kv/kv-key.js";
import { keyLengthProblem } from "../kv/kv-limits.js";
import type { KvReadView } from "../kv/kv-state.js";
import { runInTurns, type Work } from "../kv/kv-work.js";
import { etcdError, futureRevision } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";
import {
  type Checksum,
  type EarlierRanges,
  encodeEtcdRange,
  readChecksum,
  readEarlierRanges,
  readEtcdRange,
  readEtcdTxn,
  withEarlierRanges,
} from "./etcd-reads.js";

/** A key that no client would choose. */
const NO_KEY = "\0";

type Operation = RequestOp["request"];

/** Its methods throw the errors of LeaderCalls. */
export class EtcdStore {
  constructor(private readonly parts: EtcdParts) {}

  /**
   * Reads from the local state. Unless the request is `serializable`, the leader first confirms that the state is current.
   * @param isEncodedOnly the response goes straight to the binary codec, so its fields may stay empty
   */
  async range(request: RangeRequest, context: HandlerContext, isEncodedOnly = false): Promise<RangeResponse> {
    const { calls, machine, reauthorize } = this.parts;
    calls.local("read", context, () => refuse(etcdRangeProblem(request)));
    if (machine.revision === 0n) {
      await this.begin(request, context);
      // Authentication may have been enabled meanwhile, or this node may only now have applied that.
      reauthorize(context, request);
    }
    return calls.read(context, readLevel(request.serializable), () => {
      if (isPlainGet(request)) return this.#get(request.key);
      return this.#read(context, (view) =>
        isEncodedOnly ? this.#encodedRange(view, request) : this.#rangeResponse(view, request),
      );
    });
  }

  /** This is a method, because V8 runs a generator function that is created for each call many times slower. */
  *#rangeResponse(view: KvReadView, request: RangeRequest): Work<RangeResponse> {
    const response = yield* readEtcdRange(view, request);
    response.header = etcdHeader(this.parts, view.revision);
    return yield* preEncoded(RangeResponseSchema, response, response.kvs.length);
  }

  *#encodedRange(view: KvReadView, request: RangeRequest): Work<RangeResponse> {
    const encoded = yield* encodeEtcdRange(view, request, etcdHeader(this.parts, view.revision));
    return withEncoder(create(RangeResponseSchema), () => encoded);
  }

  /**
   * Advances an empty store past revision 0 before it is read, because clients cannot resume from 0.
   * @param keys a range that the caller may read
   */
  async begin({ key, rangeEnd }: Pick<RangeRequest, "key" | "rangeEnd">, context: HandlerContext) {
    const { calls } = this.parts;
    const request = create(RangeRequestSchema, { key, rangeEnd, countOnly: true });
    try {
      await calls.write(context, {
        here: (call) => this.#skipFirstRevision(call),
        // The leader advances the revision before it responds to a range.
        there: async (transport, call) => void (await callUnary(transport, KV.method.range, request, call)),
      });
      await calls.read(context, {}, () => {});
    } catch {
      // Without a leader, the store is read as it is.
    }
  }

  /** Runs a transaction on the leader, or locally if it is read-only. */
  async txn(request: TxnRequest, context: HandlerContext): Promise<TxnResponse> {
    const { calls, machine, writer, maxValueBytes, maxCommandBytes } = this.parts;
    const operations = operationsOf(request);
    calls.local("write", context, () => checkTxn(request, operations, maxValueBytes));
    const isReadOnly = operations.every((operation) => operation.case === "requestRange");
    if (machine.revision > 0n && isReadOnly) return this.#readTxn(request, operations, context);
    return calls.write(context, {
      withoutSignal: true,
      here: async (call) => {
        if (machine.revision === 0n) await this.#skipFirstRevision(call);
        const earlier = operations.some(namesRevision)
          ? await this.#readEarlierRanges(request, call, context)
          : undefined;
        const essential = !operations.some((operation) => operation.case === "requestPut");
        const command = encodeEtcdTxn(earlier?.txn ?? request);
        if (command.length > maxCommandBytes) throw requestTooLarge();
        const { etcdTxn, revision } = await writer.propose(
          command,
          { essential, ...call },
          formatWith("etcdTransactions"),
        );
        if (etcdTxn === undefined) throw new Error("the store returned no result for a transaction");
        if (earlier !== undefined) withEarlierRanges(request, etcdTxn, earlier.responses);
        return runInTurns(completed(etcdTxn, etcdHeader(this.parts, revision)), this.parts.clock);
      },
      there: (transport, call) => forwardInSlices(transport, KV.method.txn, request, call, this.parts.clock),
    });
  }

  /** Runs a read-only transaction like a range: from the local state, without the log. */
  #readTxn(
    request: TxnRequest,
    operations: readonly Operation[],
    context: HandlerContext,
  ): Promise<TxnResponse> {
    // A transaction that only compares needs the current state.
    const isSerializable =
      operations.length > 0 &&
      operations.every(({ case: kind, value }) => kind === "requestRange" && value.serializable);
    return this.parts.calls.read(context, readLevel(isSerializable), () =>
      this.#read(context, (view) => this.#txnResponse(view, request)),
    );
  }

  *#txnResponse(view: KvReadView, request: TxnRequest): Work<TxnResponse> {
    const response = yield* readEtcdTxn(view, request);
    return yield* completed(response, etcdHeader(this.parts, view.revision));
  }

  async #readEarlierRanges(
    request: TxnRequest,
    call: ProposeOptions,
    context: HandlerContext,
  ): Promise<EarlierRanges> {
    // A new leader may not have applied that revision yet.
    await this.parts.node.readIndex(call);
    return this.#read(context, (view) => readEarlierRanges(view, request));
  }

  /** Runs a put on the leader. Most puts become a Set command, which is much cheaper than a transaction. */
  put(request: PutRequest, context: HandlerContext): Promise<PutResponse> {
    const { calls, machine, writer, maxValueBytes } = this.parts;
    const isText = isUtf8(request.key);
    const isSetKey = isText || hasFeature(machine.commandFormats.allowed, "binaryKeys");
    if (!isSetKey || !isPlainPut(request, maxValueBytes)) return this.#putByTxn(request, context);
    const put = (call: ProposeOptions): Promise<PutResponse> => {
      const leaseId = BigInt.asUintN(64, request.lease);
      const command = encodeSet(isText ? keyText(request.key) : request.key, request.value, { leaseId });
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
    const response = await this.single({ case: "requestPut", value: request }, context);
    if (response.case === "responsePut") return response.value;
    throw new Error("the store responded to a put with another operation");
  }

  async deleteRange(request: DeleteRangeRequest, context: HandlerContext): Promise<DeleteRangeResponse> {
    const response = await this.single({ case: "requestDeleteRange", value: request }, context);
    if (response.case !== "responseDeleteRange")
      throw new Error("the store responded to a deletion with another operation");
    const { value } = response;
    return runInTurns(preEncoded(DeleteRangeResponseSchema, value, value.prevKvs.length), this.parts.clock);
  }

  /** Runs one operation as a transaction. */
  async single(request: RequestOp["request"], context: HandlerContext): Promise<ResponseOp["response"]> {
    const success = [create(RequestOpSchema, { request })];
    const { responses } = await this.txn(create(TxnRequestSchema, { success }), context);
    return responses[0]?.response ?? { case: undefined };
  }

  /** Proposes a compaction on the leader, so that it applies to every node. */
  async compact(request: CompactionRequest, context: HandlerContext): Promise<CompactionResponse> {
    const { calls, writer } = this.parts;
    return calls.write(context, {
      here: async (call) => {
        const { refused, revision } = await writer.compact(BigInt.asUintN(64, request.revision), call);
        if (refused && request.revision > revision) throw futureRevision();
        if (refused) throw new ServiceError("compacted", `revision ${request.revision} is already compacted`);
        return create(CompactionResponseSchema, { header: etcdHeader(this.parts, revision) });
      },
      there: (transport, call) => callUnary(transport, KV.method.compact, request, call),
    });
  }

  /**
   * Returns a checksum of all keys and their records at a revision. It is the same on every node.
   * @param given the revision, or 0n for the current one
   */
  async hash(given: bigint, context: HandlerContext): Promise<Checksum> {
    return this.#read(context, (view) => readChecksum(view, given));
  }

  /**
   * A new etcd starts at revision 1, and clients rely on that. To campaign or lock, a client creates a key and waits for all
   * older keys. If its key had revision 1, it would wait for keys up to revision 0, which means no limit.
   */
  async #skipFirstRevision(call: ProposeOptions): Promise<void> {
    const { machine, node, writer } = this.parts;
    if (machine.revision > 0n) return;
    // A new leader may not have applied earlier writes yet.
    await node.readIndex(call);
    if (machine.revision > 0n) return;
    // Until every member has reported its version, the only way to use up a revision is to write and delete a key.
    const commands = (await writer.supports(formatWith("multiVersion")))
      ? [encodeEtcdTxn(create(TxnRequestSchema))]
      : [encodeSet(NO_KEY, new Uint8Array(0)), encodeDelete(NO_KEY)];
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

  #read<T>(context: HandlerContext, work: (view: KvReadView) => Work<T>): T | Promise<T> {
    const { machine, clock } = this.parts;
    return runInTurns(machine.read(work), clock, context);
  }
}

/** etcd's requests cannot ask for the leader's lease, so the node's `leaseReads` decides. Without it, there is no lease. */
function readLevel(isSerializable: boolean): { readonly consistency: ReadConsistency } {
  return { consistency: isSerializable ? ReadConsistency.SERIALIZABLE : ReadConsistency.LEADER_LEASE };
}

function requestTooLarge(): ConnectError {
  return etcdError("etcdserver: request is too large", Code.InvalidArgument);
}

function completed(txn: TxnResponse, header: ResponseHeader): Work<TxnResponse> {
  return preEncoded(TxnResponseSchema, withHeaders(txn, header), entriesOfTxn(txn));
}

/** In etcd's responses, each operation repeats the transaction's header. */
function withHeaders(txn: TxnResponse, header: ResponseHeader): TxnResponse {
  txn.header = header;
  for (const { response } of txn.responses) {
    if (response.case === "responseTxn") withHeaders(response.value, header);
    else if (response.case !== undefined) response.value.header = header;
  }
  return txn;
}

/** Whether a Set command has the same effect. Invalid puts go through a transaction, which rejects them with etcd's message. */
function isPlainPut(request: PutRequest, maxValueBytes: number): boolean {
  const { key, value, prevKv, ignoreValue, ignoreLease } = request;
  if (prevKv || ignoreValue || ignoreLease || value.length > maxValueBytes) return false;
  return key.length > 0 && keyLengthProblem(key.length) === undefined;
}

function checkTxn(txn: TxnRequest, operations: readonly Operation[], maxValueBytes: number): void {
  refuse(etcdTxnProblem(txn) ?? etcdNestingProblem(txn));
  for (const request of operations) {
    if (request.case === "requestRange") refuse(etcdRangeProblem(request.value));
    if (request.case === "requestPut" && request.value.value.length > maxValueBytes) {
      throw requestTooLarge();
    }
  }
}

/** Returns the operations of all branches, including nested ones. */
function operationsOf({ success, failure }: TxnRequest, found: Operation[] = []): Operation[] {
  for (const { request } of success.concat(failure)) {
    if (request.case === "requestTxn") operationsOf(request.value, found);
    else found.push(request);
  }
  return found;
}

function namesRevision(operation: Operation): boolean {
  return operation.case === "requestRange" && operation.value.revision > 0n;
}

function refuse(problem: string | undefined): void {
  if (problem !== undefined) throw new RaftNodeError("invalidArgument", problem);
}
