// Keeps a leader from appending an idempotency key twice, so that `apply` never sees a repetition. A known key is in a receipt, in an
// entry of this term that is not applied yet, or in an entry of an earlier term, which the leader applies before it decides.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import { isBytes } from "../../../util/bytes.js";
import { inMicrotask } from "../../../util/microtask.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, Term } from "../../core/types.js";
import type { Call, CallOptions } from "../calls/calls.js";
import { withFacts } from "../error-facts.js";
import { invalid, RaftNodeError } from "../errors.js";
import type { NodeContext } from "../node-context.js";
import type { KnownResult } from "../ports/receipts.js";
import { outcomeDisplaced } from "../receipts/key-rules.js";
import type { KeyedWrites } from "../receipts/keyed-writes.js";
import type { Receipt } from "../receipts/receipt-tables.js";
import { markAsShared } from "../receipts/shared-results.js";
import { keyWord } from "../receipts/tag.js";
import type { EntryCalls, EntryWaiter } from "./entry-calls.js";

const ANSWER_HOOKS = { outcome: () => "a command with this idempotencyKey has already run" };

interface Applied {
  readonly index: LogIndex;
  readonly result: Uint8Array;
}

interface KeyedProposal extends EntryWaiter {
  readonly context: Uint8Array;
  readonly call: Call<Applied>;
}

export class KeyedProposals<P extends KeyedProposal> {
  /**
   * The keys that were taken for the log in `#term` and are not applied, even if their callers have given up. A part of the hash is
   * enough, because a collision only makes a proposal wait.
   */
  readonly #pending = new Set<number>();
  #term: Term = 0n;
  /** The proposals that were set aside, and are decided again when something has changed. */
  readonly #waiting = new Set<P>();
  /** The results that the other members are being asked for. The retries of a key share the request and its response. */
  readonly #queries = new Map<LogIndex, Promise<KnownResult>>();
  #support: "unknown" | "checking" | "known" = "unknown";

  constructor(
    private readonly context: Pick<NodeContext, "calls" | "metrics" | "fail">,
    private readonly parts: KeyedWrites,
    private readonly entries: EntryCalls<P>,
    private readonly isForeignResult?: (index: LogIndex) => boolean,
  ) {}

  /** Returns the first outcome of a known key. It is a fact of the committed log, so even a deposed leader may report it. */
  repeat(tag: Uint8Array, options: CallOptions | undefined): Promise<Applied> | undefined {
    const receipt = this.#read(() => this.parts.receipts.find(tag));
    if (receipt === undefined) return undefined;
    const call = this.context.calls.open<Applied>("wait", options, ANSWER_HOOKS);
    this.#answer(call, receipt);
    return call.promise;
  }

  /** Returns whether the proposal may be appended now. If not, it has ended, or was set aside. */
  admits(proposal: P, { raft }: RawNode): boolean {
    const { receipts } = this.parts;
    const receipt = receipts.find(proposal.context);
    if (receipt !== undefined) {
      this.entries.setAside(proposal);
      this.#answer(proposal.call, receipt);
      return false;
    }
    // The core refuses it.
    if (raft.role.kind !== "leader") return true;
    if (raft.term !== this.#term) this.#pending.clear();
    this.#term = raft.term;
    const key = pendingKey(proposal.context);
    const isDecidable = raft.log.maybeTerm(raft.log.applied) === raft.term && !this.#pending.has(key);
    if (!isDecidable || !this.#isSupported()) {
      this.entries.setAside(proposal);
      this.#waiting.add(proposal);
      return false;
    }
    if (this.#pending.size >= receipts.keysLeft) {
      proposal.call.reject(tooManyKeys());
      return false;
    }
    this.#pending.add(key);
    return true;
  }

  applied(entry: Entry, result: Uint8Array | undefined): void {
    this.parts.receipts.applied(entry, bytesOf(result));
    this.#pending.delete(pendingKey(entry.context));
  }

  /** Must be called if an admitted proposal does not reach the log. */
  leftOut({ context }: P): void {
    this.#pending.delete(pendingKey(context));
    // The queue is being read.
    inMicrotask(() => this.wake());
  }

  ended(proposal: P): void {
    this.#waiting.delete(proposal);
  }

  /** Lets the waiting proposals be decided again. */
  wake(): void {
    if (this.#waiting.size === 0) return;
    for (const proposal of this.#waiting) this.entries.putBack(proposal);
    this.#waiting.clear();
  }

  /** Only the first key of a group waits for the members. Each of them then stores that the group has keys. */
  #isSupported(): boolean {
    if (this.#support === "known" || this.parts.receipts.hasKeys) return true;
    if (this.#support === "checking") return false;
    this.#support = "checking";
    void this.parts.findObstacle().then((obstacle) => {
      this.#support = obstacle === undefined ? "known" : "unknown";
      if (obstacle === undefined) this.wake();
      else for (const { call } of [...this.#waiting]) call.reject(notEnabled(obstacle));
    });
    return false;
  }

  #answer(call: Call<Applied>, receipt: Receipt): void {
    this.context.metrics.count("proposalsRepeated");
    this.#firstOutcome(receipt).then(
      (first) => call.resolve(first),
      (error: RaftNodeError) => call.reject(error),
    );
  }

  async #firstOutcome(receipt: Receipt): Promise<Applied> {
    const index = BigInt(receipt.index);
    if (!receipt.isSameRequest) throw otherBytes(receipt);
    if (receipt.isSkipped) throw skipped(receipt);
    if (this.isForeignResult?.(index) === true) throw outcomeDisplaced();
    const own = this.#read(() => this.parts.receipts.resultAt(index));
    // A crash takes the last results of a node, which may lead again afterwards.
    const result = typeof own === "string" ? await this.#query(index) : own;
    if (result === "none") throw outcomeDisplaced();
    if (result !== "pending") return { index, result };
    throw new RaftNodeError(
      "proposalDropped",
      "a command with this idempotencyKey has already run, and the members that may have its result are slow or catching up",
    );
  }

  #query(index: LogIndex): Promise<KnownResult> {
    let query = this.#queries.get(index);
    if (query === undefined) {
      query = bestOf(this.parts.queryResult(index)).finally(() => this.#queries.delete(index));
      this.#queries.set(index, query);
    }
    return query;
  }

  /** Damage to the receipts stops the node, as it does in the rest of the log. */
  #read<T>(read: () => T): T {
    try {
      return read();
    } catch (error) {
      this.context.fail(error);
      throw new RaftNodeError("nodeStopped", "the node cannot read its receipts", { cause: error });
    }
  }
}

/** Resolves as soon as one member has the result, which all waiting retries share. */
function bestOf(answers: readonly Promise<KnownResult>[]): Promise<KnownResult> {
  return new Promise((resolve) => {
    const take = (known: KnownResult): void => {
      if (typeof known === "string") return;
      markAsShared(known);
      resolve(known);
    };
    for (const answer of answers) void answer.then(take);
    void Promise.all(answers).then((all) => resolve(all.includes("pending") ? "pending" : "none"));
  });
}

/** A state machine in JavaScript may return anything. These are the values that `write` takes for bytes. */
export function bytesOf(result: unknown): Uint8Array | undefined {
  if (isBytes(result)) return result;
  if (ArrayBuffer.isView(result)) return new Uint8Array(result.buffer, result.byteOffset, result.byteLength);
  if (result instanceof ArrayBuffer) return new Uint8Array(result);
  return Array.isArray(result) || result === "" ? Buffer.from(result) : undefined;
}

/** 30 bits, which V8 stores without an allocation. */
function pendingKey(tag: Uint8Array): number {
  return keyWord(tag, 2) >>> 2;
}

function otherBytes({ index }: Receipt): RaftNodeError {
  const problem =
    `this idempotencyKey was used for another command, at index ${index}: use a new key for each command. A retry must ` +
    "keep its key, and have the same bytes, or else the same fingerprint, method and caller. A handler must make its writes in the same order";
  return withFacts(invalid(problem), { condition: "keyWasReused" });
}

function skipped({ index }: Receipt): RaftNodeError {
  const problem = `the command with this idempotencyKey was skipped at index ${index}, because it stopped the nodes that applied it`;
  return withFacts(invalid(problem), { condition: "keyWasSkipped" });
}

function notEnabled(obstacle: string): RaftNodeError {
  return new RaftNodeError("proposalDropped", `the group accepts no idempotencyKey yet: ${obstacle}`);
}

function tooManyKeys(): RaftNodeError {
  return new RaftNodeError(
    "noSpace",
    "the leader's groups have reached their limit of idempotency keys, and accept a new key when one has expired: use fewer keys, " +
      "or raise the log's quotaBytes, with which the limit grows",
  );
}
