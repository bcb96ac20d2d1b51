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
import { ReadConsistency } from "../../gen/raftnode/common_pb.js";
import { NO_BYTES } from "../../raft/core/messages.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { RaftNodeError, refuseIf } from "../../raft/runtime/errors.js";
import type { ProposeOptions } from "../../raft/runtime/requests/proposals.js";
import { CallContext } from "../../rpc/calls/call-context.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import { type ResponseMemory, UNLIMITED_MEMORY } from "../../rpc/memory/reservation.js";
import { withEncoder } from "../../rpc/protocols/shared-encoding.js";
import { runInTurns, type Work } from "../../util/work.js";
import { encodeDelete, encodeEtcdTxn, encodeSet } from "../kv/commands/kv-command.js";
import { etcdNestingProblem, etcdRangeProblem, etcdTxnProblem } from "../kv/commands/kv-etcd-check.js";
import {
  ETCD_ENTRY_BYTES,
  etcdKeyValue,
  etcdRangeQuery,
  etcdSpan,
  isPlainGet,
} from "../kv/commands/kv-etcd-range.js";
import { entriesOfTxn, forwardInSlices, preEncoded } from "../kv/commands/sliced-protobuf.js";
import { formatWith, hasFeature, LIMITS } from "../kv/kv-formats.js";
import { keyText } from "../kv/kv-key.js";
import { keyLengthProblem } from "../kv/kv-limits.js";
import type { KvReadView } from "../kv/kv-state.js";
import { type ReadMeter, readWithin } from "../kv/ranges/read-memory.js";
import { type Returned, withResultMemory } from "../kv/service/result-memory.js";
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

/**
 * Its methods throw the errors of LeaderCalls. Their `memory` is that of the call, if their result becomes its response.
 */
export class EtcdStore {
  constructor(private readonly parts: EtcdParts) {}

  /**
   * Reads from the local state. Unless the request is `serializable`, the leader first confirms that the state is current.
   * @param isEncodedOnly the response goes straight to the binary codec, so its fields may stay empty
   */
  async range(
    request: RangeRequest,
    context: HandlerContext,
    memory = UNLIMITED_MEMORY,
    isEncodedOnly = false,
  ): Promise<RangeResponse> {
    const { calls, machine, reauthorize, clock } = this.parts;
    calls.local("read", context, () => refuseIf(etcdRangeProblem(request)));
    if (machine.revision === 0n) {
      await this.begin(request, context);
      // Authentication may have been enabled meanwhile, or this node may only now have applied that.
      reauthorize(context, request);
    }
    return calls.read(context, readLevel(request.serializable), (recheck) =>
      readWithin(memory, context, (meter) => {
        recheck();
        if (isPlainGet(request)) return this.#get(request.key, meter);
        const work = machine.read((view) =>
          isEncodedOnly
            ? this.#encodedRange(view, request, meter)
            : this.#rangeResponse(view, request, meter, context),
        );
        return meter.run(work, clock, context);
      }),
    );
  }

  /** This is a method, because V8 runs a generator function that is created for each call many times slower. */
  *#rangeResponse(
    view: KvReadView,
    request: RangeRequest,
    meter: ReadMeter,
    context: HandlerContext,
  ): Work<RangeResponse> {
    const response = yield* readEtcdRange(view, request, meter);
    response.header = etcdHeader(this.parts, view.revision);
    return isJson(context) ? response : yield* preEncoded(RangeResponseSchema, response, response.kvs.length);
  }

  *#encodedRange(view: KvReadView, request: RangeRequest, meter: ReadMeter): Work<RangeResponse> {
    const encoded = yield* encodeEtcdRange(view, request, etcdHeader(this.parts, view.revision), meter);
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
  async txn(request: TxnRequest, context: HandlerContext, memory = UNLIMITED_MEMORY): Promise<TxnResponse> {
    const { calls, machine, clock, maxValueBytes } = this.parts;
    const operations = operationsOf(request);
    calls.local("write", context, () => checkTxn(request, operations, maxValueBytes));
    if (machine.revision > 0n && isReadOnly(request))
      return this.#readTxn(request, operations, context, memory);
    const returned = operations.flatMap(returnedBy);
    const result = { machine, clock, memory, call: context, maxBytes: LIMITS.maxEtcdResultBytes };
    return calls.write(context, {
      withoutSignal: true,
      here: (call) =>
        withResultMemory(returned, result, () => this.#writeTxn(request, operations, call, context)),
      there: (transport, call) =>
        withResultMemory(returned, result, () =>
          forwardInSlices(transport, KV.method.txn, request, call, clock),
        ),
    });
  }

  async #writeTxn(
    request: TxnRequest,
    operations: readonly Operation[],
    call: ProposeOptions,
    context: HandlerContext,
  ): Promise<TxnResponse> {
    const { machine, writer, maxCommandBytes } = this.parts;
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
    return runInTurns(completed(etcdTxn, etcdHeader(this.parts, revision), context), this.parts.clock);
  }

  /** Runs a read-only transaction like a range: from the local state, without the log. */
  #readTxn(
    request: TxnRequest,
    operations: readonly Operation[],
    context: HandlerContext,
    memory: ResponseMemory,
  ): Promise<TxnResponse> {
    const { calls, machine, clock } = this.parts;
    // A transaction that only compares needs the current state.
    const isSerializable =
      operations.length > 0 &&
      operations.every(({ case: kind, value }) => kind === "requestRange" && value.serializable);
    return calls.read(context, readLevel(isSerializable), (recheck) =>
      readWithin(memory, context, (meter) => {
        recheck();
        const work = machine.read((view) => this.#txnResponse(view, request, meter, context));
        return meter.run(work, clock, context);
      }),
    );
  }

  *#txnResponse(
    view: KvReadView,
    request: TxnRequest,
    meter: ReadMeter,
    context: HandlerContext,
  ): Work<TxnResponse> {
    const response = yield* readEtcdTxn(view, request, meter);
    return yield* completed(response, etcdHeader(this.parts, view.revision), context);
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
  put(request: PutRequest, context: HandlerContext, memory = UNLIMITED_MEMORY): Promise<PutResponse> {
    const { calls, machine, writer, maxValueBytes } = this.parts;
    const isText = isUtf8(request.key);
    const isSetKey = isText || hasFeature(machine.commandFormats.allowed, "binaryKeys");
    if (!isSetKey || !isPlainPut(request, maxValueBytes)) return this.#putByTxn(request, context, memory);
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

  async #putByTxn(
    request: PutRequest,
    context: HandlerContext,
    memory: ResponseMemory,
  ): Promise<PutResponse> {
    const response = await this.single({ case: "requestPut", value: request }, context, memory);
    if (response.case === "responsePut") return response.value;
    throw new Error("the store responded to a put with another operation");
  }

  async deleteRange(
    request: DeleteRangeRequest,
    context: HandlerContext,
    memory = UNLIMITED_MEMORY,
  ): Promise<DeleteRangeResponse> {
    const response = await this.single({ case: "requestDeleteRange", value: request }, context, memory);
    if (response.case !== "responseDeleteRange")
      throw new Error("the store responded to a deletion with another operation");
    const { value } = response;
    return runInTurns(preEncoded(DeleteRangeResponseSchema, value, value.prevKvs.length), this.parts.clock);
  }

  /** Runs one operation as a transaction. */
  async single(
    request: RequestOp["request"],
    context: HandlerContext,
    memory = UNLIMITED_MEMORY,
  ): Promise<ResponseOp["response"]> {
    const success = [create(RequestOpSchema, { request })];
    const { responses } = await this.txn(create(TxnRequestSchema, { success }), context, memory);
    return responses[0]?.response ?? { case: undefined };
  }

  /** Proposes a compaction on the leader, so that it applies to every node. */
  async compact(request: CompactionRequest, context: HandlerContext): Promise<CompactionResponse> {
    const { calls, writer, machine } = this.parts;
    const response = await calls.write(context, {
      here: async (call) => {
        const { refused, revision } = await writer.compact(BigInt.asUintN(64, request.revision), call);
        if (refused && request.revision > revision) throw futureRevision();
        if (refused) throw new ServiceError("compacted", `revision ${request.revision} is already compacted`);
        return create(CompactionResponseSchema, { header: etcdHeader(this.parts, revision) });
      },
      there: (transport, call) =>
        callUnary(transport, KV.method.compact, { ...request, physical: false }, call),
    });
    // As in etcd, `physical` concerns the member that was asked.
    if (request.physical) {
      await calls.read(context, {}, async () => {
        await machine.eraseCompacted(context.signal);
        if (context.signal.aborted)
          throw new RaftNodeError("aborted", "the revisions are still being erased");
      });
    }
    return response;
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

  #get(bytes: Uint8Array, meter: ReadMeter): RangeResponse {
    const { machine } = this.parts;
    const key = keyText(bytes);
    const record = machine.get(key);
    meter.addValue(record?.value);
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

/** The binary encoding of such a response would only take memory. */
function isJson(context: HandlerContext): boolean {
  return context instanceof CallContext && context.isJson;
}

function completed(txn: TxnResponse, header: ResponseHeader, context: HandlerContext): Work<TxnResponse> {
  return preEncoded(TxnResponseSchema, withHeaders(txn, header), isJson(context) ? 0 : entriesOfTxn(txn));
}

function returnedBy({ case: kind, value }: Operation): Returned | readonly [] {
  if (kind === "requestRange") return value.countOnly ? [] : etcdRangeQuery(value, ETCD_ENTRY_BYTES);
  if ((kind !== "requestPut" && kind !== "requestDeleteRange") || !value.prevKv) return [];
  const span = etcdSpan(value.key, kind === "requestPut" ? NO_BYTES : value.rangeEnd);
  return { span, limit: Number.POSITIVE_INFINITY, keysOnly: false };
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
  refuseIf(etcdTxnProblem(txn) ?? etcdNestingProblem(txn));
  for (const request of operations) {
    if (request.case === "requestRange") refuseIf(etcdRangeProblem(request.value));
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

export function isReadOnly({ success, failure }: TxnRequest): boolean {
  const reads = ({ request }: RequestOp): boolean =>
    request.case === "requestTxn" ? isReadOnly(request.value) : request.case === "requestRange";
  return success.every(reads) && failure.every(reads);
}

function namesRevision(operation: Operation): boolean {
  return operation.case === "requestRange" && operation.value.revision > 0n;
}
