// KvService, the client API of the key-value store. Writes go through the leader's log, whichever node receives them. Reads are
// served from the local state, and linearizable ones first wait for the leader to confirm an index.

import { create } from "@bufbuild/protobuf";
import type { ConnectRouter, HandlerContext } from "@connectrpc/connect";
import {
  DeleteRangeResponseSchema,
  type DeleteResponse,
  KvService,
  type SetRequest,
  type SetResponse,
  type TxnOperation,
  type TxnRequest,
  TxnResponseSchema,
  type WatchRequest,
  type WatchResponse,
} from "../../../gen/raftnode/kv_pb.js";
import type { KvResult } from "../../../gen/records/store_pb.js";
import { reasonOf } from "../../../protocol/connect-errors.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import { invalid, RaftNodeError, refuseIf } from "../../../raft/runtime/errors.js";
import { callUnary } from "../../../rpc/dialing/unary.js";
import { responseMemoryOf } from "../../../rpc/memory/reservation.js";
import type { CommandFormatMonitor } from "../../../server/services/command-formats.js";
import type { LeaderOperation } from "../../../server/services/leader/forwarding.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import type { Clock } from "../../../util/clock.js";
import { systemClock } from "../../../util/system-clock.js";
import { runInTurns } from "../../../util/work.js";
import { encodeDelete, encodeDeleteRange, encodeSet, encodeTxn } from "../commands/kv-command.js";
import { txnProblem } from "../commands/kv-service-txn.js";
import { entriesOfOwnTxn, forwardInSlices, preEncoded } from "../commands/sliced-protobuf.js";
import { detectIsolation, watchChanges, withReservation } from "../history/kv-watch.js";
import { withSharedEncoding } from "../history/watch-events.js";
import { formatWith } from "../kv-formats.js";
import { keyRangeProblem, keySpan, singleSpan } from "../kv-key-range.js";
import { DEFAULT_MAX_VALUE_BYTES, keyProblem, MAX_TXN_RANGE_ENTRIES } from "../kv-limits.js";
import type { KvStateMachine } from "../kv-state-machine.js";
import { KvWriter, type ProposingNode } from "../kv-writer.js";
import { readWithin } from "../ranges/read-memory.js";
import { leaseHandlers } from "./kv-lease-handlers.js";
import { checkRange, readRangePage } from "./kv-range-pages.js";
import {
  limitTxnResponse,
  MAX_RESPONSE_BYTES,
  mayReturnValues,
  splitResponse,
  txnResponseProblem,
} from "./kv-response-limits.js";
import { type IdentifiedStore, requireSameStore } from "./kv-store-id.js";
import { type ResultOptions, type Returned, withResultMemory } from "./result-memory.js";

/** The published declarations lack some of these members. */
type UsedMember =
  | "get"
  | "exists"
  | "read"
  | "revision"
  | "restoredRevisions"
  | "history"
  | "leases"
  | "sessions"
  | "commandFormats";

/** The options of `kvRoutes`. */
export interface KvRoutesOptions {
  readonly node: ProposingNode;
  readonly calls: LeaderCalls;
  /** `EmbedContext.formats`. It checks whether all members can read a command format that the state does not allow yet. */
  readonly formats?: Pick<CommandFormatMonitor, "require"> | undefined;
  readonly machine: Pick<KvStateMachine, UsedMember & keyof KvStateMachine> & IdentifiedStore;
  /** Default 1.5 MiB. */
  readonly maxValueBytes?: number | undefined;
  /** The maximum number of concurrent watches on this node. More are rejected with `inboxFull`. Default 10,000. */
  readonly maxWatches?: number | undefined;
  readonly clock?: Clock | undefined;
  /** The writer to share with other services that write to the same store. By default a new one is created. */
  readonly writer?: KvWriter | undefined;
}

const DEFAULT_MAX_WATCHES = 10_000;
const DEFAULT_PROGRESS_MS = 10_000;
const MIN_PROGRESS_MS = 100;
const MAX_PROGRESS_MS = 600_000;

/** Mounts KvService on a Connect router. */
export function kvRoutes(options: KvRoutesOptions): (router: ConnectRouter) => void {
  const { node, calls, machine, formats, clock = systemClock } = options;
  const maxValueBytes = options.maxValueBytes ?? DEFAULT_MAX_VALUE_BYTES;
  const watches = new Watches(options);
  const writer = options.writer ?? new KvWriter({ node, machine, formats, clock });
  /** Like `calls.write`, for a write whose response has entries. */
  const writeReturning = <T>(
    context: HandlerContext,
    returned: readonly Returned[],
    operation: LeaderOperation<T>,
  ): Promise<T> => {
    if (returned.length === 0) return calls.write(context, operation);
    const memory = responseMemoryOf(context, "write");
    const result: ResultOptions = { machine, clock, memory, call: context, maxBytes: MAX_RESPONSE_BYTES };
    return calls.write(context, {
      ...operation,
      here: (call) => withResultMemory(returned, result, () => operation.here(call)),
      there: (transport, call) => withResultMemory(returned, result, () => operation.there(transport, call)),
    });
  };

  return (router) =>
    router.service(KvService, {
      set: (request, context) => {
        calls.local("write", context, () => {
          checkKey(request.key);
          checkValue(request.value, maxValueBytes);
        });
        return calls.write(context, {
          withoutSignal: true,
          repeatable: request.writeId !== undefined,
          here: (call) => {
            const { key, value, writeId, leaseId } = request;
            const command = encodeSet(key, value, {
              ifModRevision: ifModRevisionOf(request),
              writeId,
              leaseId,
            });
            return writer.propose(command, call).then(setResponse);
          },
          there: (transport, call) => callUnary(transport, KvService.method.set, request, call),
        });
      },
      delete: (request, context) => {
        calls.local("write", context, () => checkKey(request.key));
        return calls.write(context, {
          withoutSignal: true,
          repeatable: request.writeId !== undefined,
          here: (call) =>
            writer
              .propose(encodeDelete(request.key, request), { essential: true, ...call })
              .then(deleteResponse),
          there: (transport, call) => callUnary(transport, KvService.method.delete, request, call),
        });
      },
      deleteRange: async (request, context) => {
        calls.local("write", context, () => refuseIf(keyRangeProblem(request.range)));
        const { range, previousEntries, limit } = request;
        const deleted = { span: keySpan(range), limit: limit || Number.POSITIVE_INFINITY, keysOnly: false };
        return writeReturning(context, previousEntries ? [deleted] : [], {
          repeatable: request.writeId !== undefined,
          here: async (call) => {
            const command = encodeDeleteRange(request);
            const result = await writer.propose(
              command,
              { essential: true, ...call },
              formatWith("rangeDeletions"),
            );
            const { deleted, revision, refused, entries, more } = result;
            const response = {
              ...create(DeleteRangeResponseSchema, { deleted, revision, refused, more }),
              entries,
            };
            return runInTurns(preEncoded(DeleteRangeResponseSchema, response, entries.length), clock);
          },
          there: (transport, call) =>
            forwardInSlices(transport, KvService.method.deleteRange, request, call, clock),
        });
      },
      txn: async (request, context) => {
        calls.local("write", context, () => checkTxn(request, maxValueBytes));
        return writeReturning(context, [...request.success, ...request.failure].flatMap(returnedBy), {
          withoutSignal: true,
          repeatable: request.writeId !== undefined,
          here: async (call) => {
            const { writeId } = request;
            const isNew = writeId === undefined || machine.sessions.admit(writeId).kind === "new";
            // A retried transaction returns its recorded result, so its current size does not matter.
            const problem =
              isNew && mayReturnValues(request)
                ? await runInTurns(
                    machine.read((view) => txnResponseProblem(view, request)),
                    clock,
                  )
                : undefined;
            if (problem !== undefined) throw new RaftNodeError("tooLarge", problem);
            const options = { essential: storesNothing(request), ...call };
            const format = deletesRanges(request) ? formatWith("rangeDeletions") : undefined;
            const { txn } = await writer
              .propose(encodeTxn(request), options, format)
              .catch((error: unknown) => {
                throw txnError(request, error);
              });
            const response = limitTxnResponse(txn ?? create(TxnResponseSchema));
            return runInTurns(preEncoded(TxnResponseSchema, response, entriesOfOwnTxn(response)), clock);
          },
          there: (transport, call) => forwardInSlices(transport, KvService.method.txn, request, call, clock),
        });
      },
      get: async (request, context) => {
        calls.local("read", context, () => checkKey(request.key));
        return calls.read(context, request, (recheck) =>
          readWithin(responseMemoryOf(context, "read"), context, (meter) => {
            recheck();
            const record = machine.get(request.key);
            meter.addValue(record?.value);
            const { revision } = machine;
            if (record === undefined) return { found: false, revision };
            const { value, createRevision, modRevision, version, leaseId } = record;
            return { found: true, value, createRevision, modRevision, version, revision, leaseId };
          }),
        );
      },
      exists: async (request, context) => {
        const { key, revisionOnly } = request;
        if (!revisionOnly) calls.local("read", context, () => checkKey(key));
        return calls.read(context, request, () => ({
          exists: !revisionOnly && machine.exists(key),
          revision: machine.revision,
        }));
      },
      range: async (request, context) => {
        const { revision } = calls.local("read", context, () => checkRange(request));
        // This node may lag behind the one that served the previous page.
        const isBehind = revision !== undefined && revision > machine.revision;
        return calls.read(context, isBehind ? {} : request, (recheck) =>
          readWithin(responseMemoryOf(context, "read"), context, (meter) => {
            recheck();
            return meter.run(readRangePage(machine, request, meter), clock, context);
          }),
        );
      },
      watch: (request, context) => watches.watch(request, context),
      ...leaseHandlers({ calls, writer, machine, clock }),
    });
}

function setResponse({ revision, refused, modRevision }: KvResult): SetResponse {
  return { $typeName: "raftnode.v1.SetResponse", revision, refused, modRevision };
}

function deleteResponse({ existed, revision, refused }: KvResult): DeleteResponse {
  return { $typeName: "raftnode.v1.DeleteResponse", deleted: existed, revision, refused };
}

/** The watches of this node. */
class Watches {
  #count = 0;

  constructor(private readonly options: KvRoutesOptions) {
    // A removed node receives no more changes, so notify its watches now instead of at their next progress mark.
    options.node.on("membership", ({ removed }) => removed && options.machine.history.wakeAll());
  }

  watch(request: WatchRequest, context: HandlerContext): AsyncIterable<WatchResponse> {
    return this.options.calls.follow(context, (signal) => this.#run(request, context, signal));
  }

  async *#run(
    request: WatchRequest,
    context: HandlerContext,
    signal: AbortSignal,
  ): AsyncGenerator<WatchResponse> {
    const { machine, calls, maxWatches = DEFAULT_MAX_WATCHES, clock = systemClock } = this.options;
    const progressIntervalMs = checkWatch(request);
    if (this.#count >= maxWatches) {
      throw new RaftNodeError("inboxFull", `${this.#count} watches are open on this node: use another one`);
    }
    this.#count += 1;
    try {
      await this.#requireExisting(request.fromRevision, context);
      requireSameStore(machine, request.storeId);
      const memory = responseMemoryOf(context, "read");
      const changes = watchChanges({
        memory,
        history: machine.history,
        span: keySpan(request.range),
        fromRevision: request.fromRevision,
        previousValues: request.previousValues,
        progressIntervalMs,
        clock,
        signal,
        requireServing: () => calls.requireMember(),
        interruption: detectIsolation(this.options.node),
      });
      for await (const response of changes) {
        if (response.events.length === 0) {
          yield { ...response, storeId: machine.storeId ?? 0n, clusterId: this.options.node.clusterId ?? "" };
          continue;
        }
        const parts = [...splitResponse(response)].map(withSharedEncoding);
        // The watch keeps this message alive while it waits for the next change.
        response.events = [];
        for (const part of withReservation(parts, memory)) yield part;
      }
    } finally {
      this.#count -= 1;
    }
  }

  /**
   * A revision that is unknown here may come from a node that is ahead. If the leader does not have it either, it belongs to a
   * former store, and a watch that waited for it would miss every write until then.
   */
  async #requireExisting(fromRevision: bigint, context: HandlerContext): Promise<void> {
    const { machine, calls } = this.options;
    if (fromRevision <= machine.revision + 1n) return;
    await calls.read(context, {}, () => undefined);
    if (fromRevision <= machine.revision + 1n) return;
    throw new ServiceError(
      "compacted",
      `revision ${fromRevision - 1n} does not belong to this store, which is at ${machine.revision} and may have ` +
        "been restored from a backup: read the current state and continue from its revision",
    );
  }
}

function checkWatch({ range: watched, progressIntervalMs }: WatchRequest): number {
  refuseIf(keyRangeProblem(watched));
  if (progressIntervalMs === 0) return DEFAULT_PROGRESS_MS;
  if (progressIntervalMs < MIN_PROGRESS_MS || progressIntervalMs > MAX_PROGRESS_MS) {
    throw invalid(
      `progress_interval_ms is ${progressIntervalMs}: give ${MIN_PROGRESS_MS} to ${MAX_PROGRESS_MS}, or 0 for ${DEFAULT_PROGRESS_MS}`,
    );
  }
  return progressIntervalMs;
}

function checkTxn(request: TxnRequest, maxValueBytes: number): void {
  refuseIf(txnProblem(request));
  for (const { operation } of [...request.success, ...request.failure]) {
    if (operation.case === "set") checkValue(operation.value.value, maxValueBytes);
  }
}

function returnedBy({ operation: { case: kind, value } }: TxnOperation): Returned | readonly [] {
  if (kind === "get") return { span: singleSpan(value.key), limit: 1, keysOnly: false };
  if (kind === "deleteRange" && value.previousEntries)
    return { span: keySpan(value.range), limit: Number.POSITIVE_INFINITY, keysOnly: false };
  if (kind !== "range") return [];
  const limit = Math.min(value.limit || MAX_TXN_RANGE_ENTRIES, MAX_TXN_RANGE_ENTRIES);
  return { span: keySpan(value.range), limit, keysOnly: value.keysOnly };
}

/** A transaction that stores nothing is accepted even when space is short. */
function storesNothing({ success, failure }: TxnRequest): boolean {
  return [...success, ...failure].every(({ operation }) => operation.case !== "set");
}

/** If a result was not kept, the store knows that the transaction was applied, but not which branch. */
function txnError({ compare }: TxnRequest, error: unknown): unknown {
  if (compare.length === 0 || reasonOf(error) !== "answerLost") return error;
  return new ServiceError(
    "txnAnswerLost",
    "this transaction was applied by an earlier attempt; the result of its comparisons was not retained",
  );
}

function deletesRanges({ success, failure }: TxnRequest): boolean {
  return [...success, ...failure].some(({ operation }) => operation.case === "deleteRange");
}

function checkKey(key: string): void {
  refuseIf(keyProblem(key));
}

function checkValue(value: Uint8Array, maxValueBytes: number): void {
  if (value.length <= maxValueBytes) return;
  const [size, limit] = [value.length, maxValueBytes].map((bytes) => bytes.toLocaleString("en"));
  throw new RaftNodeError(
    "tooLarge",
    `value has ${size} bytes, the limit is ${limit}: store a smaller value`,
  );
}

function ifModRevisionOf({ condition }: SetRequest): bigint | undefined {
  switch (condition.case) {
    case "ifAbsent":
      return condition.value ? 0n : undefined;
    case "ifModRevision":
      return condition.value;
    case undefined:
      return undefined;
  }
}
