// Has calls done where they can be done: writes at the leader, here or one hop away; linearizable reads here, once
// the leader has confirmed an index. Waits out elections within the call's deadline.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { defined } from "../../core/defined.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import { ReadConsistency } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { NodeEvents } from "../../node/events.js";
import type { Cancel, Clock, Logger } from "../../node/ports.js";
import type { CallOptions } from "../../node/requests/calls.js";
import type { ReadIndexOptions } from "../../node/requests/reads.js";
import { stateLost } from "../../node/requests/request-errors.js";
import type { TracePropagation } from "../../node/tracing.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { messageOf } from "../../util/thrown.js";
import {
  type CallPurpose,
  errorDetail,
  isRetryable,
  type LeaderView,
  ServiceError,
  ShuttingDown,
  toConnectError,
} from "../connect-errors.js";
import { CallBudget, type CallBudgetLimits, DEFAULT_CALL_BUDGET } from "./call-budget.js";
import { CurrentRules } from "./current-rules.js";
import {
  Forwarder,
  type Forwarding,
  isForwarded,
  isTraced,
  type LeaderOperation,
  type PeerDialer,
} from "./forwarding.js";
import { markAsHandlerError, withoutMark } from "./handler-errors.js";
import { requireLeader } from "./leader-only.js";
import { givenRequestId, newRequestId, REQUEST_ID_HEADER } from "./request-id.js";
import { asUnknownOutcome, mayBeApplied } from "./unknown-outcome.js";

/** What is asked of the node here; a RaftNode fits. */
export interface RoutedNode {
  readonly id: NodeId;
  readonly isLeader: boolean;
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
  /** Absent: it belongs to a cluster. */
  readonly isMember?: boolean | undefined;
  /** The local state must not be read. Default false. */
  readonly isStateLost?: boolean | undefined;
  /** Why it takes no calls any more. Absent: it does. */
  readonly failure?: Error | undefined;
  readIndex(options?: ReadIndexOptions): Promise<LogIndex>;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

/** How much a read must see. */
export interface ReadLevel {
  readonly consistency?: ReadConsistency | undefined;
  /** Of a serializable read. 0: any age. */
  readonly maxStalenessMs?: number | undefined;
}

export interface LeaderCallsOptions {
  /** Default `forward`. */
  readonly forwarding?: Forwarding | undefined;
  readonly node: RoutedNode;
  readonly dialer: PeerDialer;
  readonly clock: Clock;
  readonly logger?: Logger | undefined;
  /** Continues the traces of callers, and passes them on to the leader. Default: only their headers are passed on. */
  readonly tracing?: TracePropagation | undefined;
  readonly budget?: Partial<CallBudgetLimits> | undefined;
  /** Another one whenever others may do what they do; see CurrentRules. Default: that never changes. */
  readonly rulesRevision?: (() => bigint | undefined) | undefined;
  /** Calls that wait for a leader at most; more are refused with `inboxFull`. Default 10,000. */
  readonly maxWaiting?: number | undefined;
  /** In [0, 1). */
  readonly random?: (() => number) | undefined;
}

const BACKOFF: Backoff = { firstMs: 10, longestMs: 250 };
const DRAIN_POLL_MS = 5;
/** A client that was here is expected back for so long. */
const IN_USE_MS = 1_000;
const NO_LEADER: LeaderView = { leaderId: undefined, leaderAddress: undefined };

export class LeaderCalls {
  readonly #node: RoutedNode;
  readonly #refusesToForward: boolean;
  readonly #forwarder: Forwarder;
  readonly #clock: Clock;
  readonly #logger: Logger | undefined;
  readonly #tracing: TracePropagation | undefined;
  readonly #limits: CallBudgetLimits;
  readonly #maxWaiting: number;
  readonly #random: () => number;
  readonly #rules: CurrentRules | undefined;
  readonly #streams = new Set<AbortController>();
  /** Each wakes a call that waits for a leader. */
  readonly #waiting = new Set<() => void>();
  #activeCalls = 0;
  #draining = false;
  #isOver = false;
  #lastUsedMs = Number.NEGATIVE_INFINITY;

  constructor(options: LeaderCallsOptions) {
    this.#node = options.node;
    this.#refusesToForward = options.forwarding === "refuse";
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#tracing = options.tracing;
    this.#limits = { ...DEFAULT_CALL_BUDGET, ...defined(options.budget ?? {}) };
    this.#maxWaiting = options.maxWaiting ?? 10_000;
    this.#random = options.random ?? Math.random;
    this.#rules = options.rulesRevision && new CurrentRules(options.node, options.rulesRevision);
    this.#forwarder = new Forwarder(options.node, options.dialer, options.clock, options.tracing);
  }

  /** Whether a client has lately read or written here, and may read the result. */
  get isInUse(): boolean {
    return this.#clock.nowMs() - this.#lastUsedMs < IN_USE_MS;
  }

  /**
   * Does a write at the leader. Tries again while an attempt is certain not to have been applied, or may be repeated. With
   * forwarding `refuse`, and for calls that were forwarded already: here or not at all.
   * @throws ConnectError with an ErrorDetail, always: fit to be thrown out of a handler.
   */
  write<T>(context: HandlerContext, operation: LeaderOperation<T>): Promise<T> {
    if (this.#tracing === undefined || !isTraced(context)) return this.#write(context, operation);
    return this.#tracing.continueTrace(context.requestHeader, () => this.#write(context, operation));
  }

  #write<T>(context: HandlerContext, operation: LeaderOperation<T>): Promise<T> {
    this.#lastUsedMs = this.#clock.nowMs();
    const guarded = this.#rules?.guard(operation, context) ?? operation;
    return this.#serve("write", context, (budget) => {
      if (this.#refusesToForward || isForwarded(context)) return this.#runAsLeader(guarded, budget);
      return this.#withRetries(budget, this.#writeAttempts(guarded, budget, context), operation.repeatable);
    });
  }

  /**
   * Reads the local state when that may be done at the level that is asked for. Linearizable, the default: it contains every
   * write that was acknowledged before this call. With forwarding `refuse`, only the leader serves these. What is no member
   * answers at no level: it receives no updates.
   */
  read<T>(context: HandlerContext, level: ReadLevel, answer: () => T | Promise<T>): Promise<T> {
    this.#lastUsedMs = this.#clock.nowMs();
    const requireSameRules = this.#rules?.hold();
    return this.#serve("read", context, async (budget) => {
      const { consistency = ReadConsistency.LINEARIZABLE, maxStalenessMs = 0 } = level;
      const isSerializable = consistency === ReadConsistency.SERIALIZABLE;
      if (!isSerializable || maxStalenessMs > 0) {
        const kind = isSerializable
          ? { maxStalenessMs }
          : { lease: consistency === ReadConsistency.LEADER_LEASE };
        await this.#confirmRead(budget, kind, this.#refusesToForward && !isSerializable);
      } else {
        this.requireMember();
      }
      requireSameRules?.();
      return answer();
    });
  }

  /**
   * Does a call on this node, whichever node leads.
   * @param limits for work that takes longer than calls do.
   */
  own<T>(
    context: HandlerContext,
    run: (options: CallOptions) => Promise<T>,
    limits: CallBudgetLimits = this.#limits,
  ): Promise<T> {
    return this.#serve("write", context, (budget) => run(budget.options()), limits);
  }

  /**
   * Runs a stream of answers. It must end soon after `signal` fires, in any way; what it throws reaches the client as
   * from the other calls. Ended when the node drains.
   */
  async *stream<T>(
    context: HandlerContext,
    run: (signal: AbortSignal) => AsyncIterable<T>,
  ): AsyncGenerator<T> {
    const controller = new AbortController();
    const abort = () => controller.abort();
    const requireCaller = () => {
      if (this.#draining || context.signal.aborted) throw streamEndError(context.signal);
    };
    context.signal.addEventListener("abort", abort, { once: true });
    this.#streams.add(controller);
    try {
      // A signal that fired before the call began fires no more.
      requireCaller();
      yield* run(controller.signal);
      requireCaller();
    } catch (error) {
      throw this.#toClientError(
        controller.signal.aborted ? streamEndError(context.signal) : error,
        "read",
        context,
      );
    } finally {
      this.#streams.delete(controller);
      context.signal.removeEventListener("abort", abort);
    }
  }

  /** Runs a handler's own part, so that what it throws reaches the client in the same form. */
  local<T>(purpose: CallPurpose, context: HandlerContext, run: () => T): T {
    try {
      return run();
    } catch (error) {
      throw this.#toClientError(error, purpose, context);
    }
  }

  /**
   * Refuses every new call as not applied; resolves when those under way have ended, or `graceMs` has passed. For an
   * orderly stop: the listeners are closed afterwards, which ends what is left.
   */
  async drain(graceMs: number): Promise<void> {
    this.#draining = true;
    for (const controller of this.#streams) controller.abort();
    const untilMs = this.#clock.nowMs() + graceMs;
    while (this.#activeCalls > 0 && this.#clock.nowMs() < untilMs) {
      await delay(this.#clock, DRAIN_POLL_MS);
    }
    // No leader comes to a node that has stopped: calls would wait for one until their own deadlines.
    this.#isOver = true;
    for (const wake of this.#waiting) wake();
  }

  async #serve<T>(
    purpose: CallPurpose,
    context: HandlerContext,
    run: (budget: CallBudget) => Promise<T>,
    limits = this.#limits,
  ): Promise<T> {
    if (this.#draining) throw this.#toClientError(new ShuttingDown(), purpose, context);
    const requestId = givenRequestId(context);
    if (requestId !== undefined) context.responseHeader.set(REQUEST_ID_HEADER, requestId);
    const budget = new CallBudget(context, this.#clock, limits);
    this.#activeCalls += 1;
    try {
      return await run(budget);
    } catch (error) {
      throw this.#toClientError(budget.explainAbort(error), purpose, context);
    } finally {
      this.#activeCalls -= 1;
    }
  }

  #toClientError(error: unknown, purpose: CallPurpose, context: HandlerContext): unknown {
    // A client that asks for the state of this node must learn that it is the wrong one, not be redirected to a former leader.
    const isNotMember = error instanceof ServiceError && error.reason === "notMember";
    const leader = isNotMember ? NO_LEADER : this.#node;
    const answer = toConnectError(error, purpose, leader, givenRequestId(context) ?? newRequestId());
    const { reason, requestId } = errorDetail(answer) ?? {};
    const call = { requestId, method: `${context.service.name}/${context.method.name}`, reason };
    if (reason === "internal") {
      this.#logger?.error({ ...call, error }, "a call failed with an unexpected error");
    } else {
      this.#logger?.debug(call, "a call ended with an error");
    }
    // The same interceptors have run on both nodes, and a header must not be sent twice.
    for (const name of [...answer.metadata.keys()]) {
      if (context.responseHeader.has(name)) answer.metadata.delete(name);
    }
    if (!isForwarded(context)) return withoutMark(answer);
    return reason === undefined ? markAsHandlerError(answer) : answer;
  }

  /** Resolves when the local state may be read. @param requiresLeadership only a leader may confirm it */
  async #confirmRead(
    budget: CallBudget,
    kind: Pick<ReadIndexOptions, "lease" | "maxStalenessMs">,
    requiresLeadership: boolean,
  ): Promise<void> {
    const attempt = async () => {
      this.#requireCluster();
      await this.#node.readIndex({ ...budget.optionsWithoutSignal(), ...kind });
    };
    if (!requiresLeadership) return this.#withRetries(budget, attempt);
    requireLeader(this.#node);
    await attempt();
  }

  #runAsLeader<T>(operation: LeaderOperation<T>, budget: CallBudget): Promise<T> {
    requireLeader(this.#node);
    return this.#here(operation, budget);
  }

  #here<T>(operation: LeaderOperation<T>, budget: CallBudget): Promise<T> {
    const rules = operation.needsNoState === true ? undefined : this.#rules;
    if (rules === undefined || rules.areCurrent) return operation.here(optionsFor(operation, budget));
    return rules.catchUp(optionsFor(operation, budget)).then(() => this.#here(operation, budget));
  }

  /** One attempt per call of the returned function; remembers where the last one was told to go. */
  #writeAttempts<T>(
    operation: LeaderOperation<T>,
    budget: CallBudget,
    context: HandlerContext,
  ): () => Promise<T> {
    let told: string | undefined;
    return () => {
      if (this.#node.isLeader) return this.#here(operation, budget);
      const address = told ?? this.#node.leaderAddress;
      return this.#writeAt(address, operation, budget, context).catch((error) => {
        const { leaderAddress = "" } = errorDetail(error) ?? {};
        told = leaderAddress === "" || leaderAddress === address ? undefined : leaderAddress;
        throw error;
      });
    };
  }

  async #writeAt<T>(
    address: string | undefined,
    operation: LeaderOperation<T>,
    budget: CallBudget,
    context: HandlerContext,
  ): Promise<T> {
    if (address !== undefined) return this.#forwarder.forward(address, operation, budget, context);
    this.#requireCluster();
    const { failure } = this.#node;
    if (failure !== undefined) throw new ServiceError("shuttingDown", failure.message);
    throw new RaftNodeError("noLeader", "no leader is known");
  }

  /** Without one, no time brings a leader: an operator has to add this node. */
  #requireCluster(): void {
    if (this.#node.leaderId === undefined) this.requireMember();
  }

  /** @throws ServiceError `notMember` unless this node belongs to a cluster, as of what is applied here */
  requireMember(): void {
    const { id, isMember = true, isStateLost = false } = this.#node;
    if (isMember && isStateLost) throw stateLost("readDropped");
    if (isMember) return;
    throw new ServiceError(
      "notMember",
      `node ${id} is not a member of a cluster: it waits to be added (\`member add\`), or was removed; use another node`,
    );
  }

  /** Most calls need one attempt: what further ones take is only made for those that do. */
  #withRetries<T>(budget: CallBudget, attempt: () => Promise<T>, isRepeatable = false): Promise<T> {
    return attempt().catch((error) => this.#retry(budget, attempt, isRepeatable, error));
  }

  async #retry<T>(
    budget: CallBudget,
    attempt: () => Promise<T>,
    isRepeatable: boolean,
    first: unknown,
  ): Promise<T> {
    let error = first;
    let isOutcomeUnknown = false;
    const failure = (last: unknown): unknown => (isOutcomeUnknown ? asUnknownOutcome(last) : last);
    for (let failures = 0; ; failures += 1) {
      if (isRepeatable && mayBeApplied(error)) isOutcomeUnknown = true;
      else if (!isRetryable(error)) throw failure(error);
      const delayMs = backoffMs(BACKOFF, failures, this.#random);
      if (delayMs >= budget.remainingMs) throw failure(noLeaderInTime(budget, error));
      if (this.#waiting.size >= this.#maxWaiting) throw failure(tooManyWaiting(this.#maxWaiting));
      await this.#waitForLeaderChange(delayMs, budget.signal);
      if (this.#isOver) throw failure(new ShuttingDown());
      if (budget.remainingMs <= 0 || budget.signal.aborted) throw failure(noLeaderInTime(budget, error));
      try {
        return await attempt();
      } catch (latest) {
        error = latest;
      }
    }
  }

  /** Waits for the delay, or less if another leader becomes known or the client gives up. */
  async #waitForLeaderChange(delayMs: number, signal: AbortSignal): Promise<void> {
    const undo: Cancel[] = [];
    await new Promise<void>((resolve) => {
      const wake = () => resolve();
      this.#waiting.add(wake);
      undo.push(() => this.#waiting.delete(wake));
      undo.push(this.#clock.after(delayMs, wake));
      undo.push(this.#node.on("leader", ({ leaderId }) => leaderId !== undefined && wake()));
      signal.addEventListener("abort", wake, { once: true });
      undo.push(() => signal.removeEventListener("abort", wake));
    });
    for (const cancel of undo) cancel();
  }
}

function optionsFor(
  { lean, withoutSignal = lean }: Pick<LeaderOperation<unknown>, "lean" | "withoutSignal">,
  budget: CallBudget,
): CallOptions {
  return withoutSignal === true ? budget.optionsWithoutSignal() : budget.options();
}

/** Why a stream ended before its client had enough. */
function streamEndError(signal: AbortSignal): Error {
  if (!signal.aborted) return new ShuttingDown();
  switch (ConnectError.from(signal.reason).code) {
    case Code.Unavailable:
      return new ShuttingDown();
    case Code.DeadlineExceeded:
      return new RaftNodeError("deadlineExceeded", "the client's deadline passed");
    default:
      return new RaftNodeError("aborted", "the client cancelled the call");
  }
}

function tooManyWaiting(count: number): RaftNodeError {
  return new RaftNodeError("inboxFull", `${count} calls wait for a leader already; retry later`);
}

/** The deadline ran out between attempts, none of which was applied. */
function noLeaderInTime(budget: CallBudget, last: unknown): RaftNodeError {
  const why = messageOf(last);
  return new RaftNodeError(
    "noLeader",
    `no leader took the call within ${Math.round(budget.deadlineMs)} ms: ${why}`,
    {
      cause: last,
    },
  );
}
