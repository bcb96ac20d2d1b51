// Routes and retries service calls. They wait for elections to end, up to their deadline.

import type { HandlerContext } from "@connectrpc/connect";
import { defined } from "../../core/defined.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import { ReadConsistency } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { NodeEvents } from "../../node/events.js";
import type { Cancel, Clock, Logger } from "../../node/ports.js";
import type { CallOptions } from "../../node/requests/calls.js";
import type { ReadIndexOptions } from "../../node/requests/reads.js";
import { quarantined, stateLost } from "../../node/requests/request-errors.js";
import type { TracePropagation } from "../../node/tracing.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { mapPipelined } from "../../util/map-pipelined.js";
import { Bag } from "../../util/ring-map.js";
import { messageOf } from "../../util/thrown.js";
import {
  type CallPurpose,
  errorDetail,
  isRetryable,
  NO_LEADER,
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
  optionsFor,
  type PeerDialer,
} from "./forwarding.js";
import { markAsHandlerError, withoutMark } from "./handler-errors.js";
import { requireLeader } from "./leader-only.js";
import { givenRequestId, newRequestId, REQUEST_ID_HEADER } from "./request-id.js";
import { StreamEnding } from "./stream-ending.js";
import { asUnknownOutcome, mayBeApplied } from "./unknown-outcome.js";

/** The part of a RaftNode that the routing of calls uses. */
export interface RoutedNode {
  readonly id: NodeId;
  readonly isLeader: boolean;
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
  /** Whether the node belongs to a cluster. Default true. */
  readonly isMember?: boolean | undefined;
  /** The local state must not be read. Default false. */
  readonly isStateLost?: boolean | undefined;
  /** The local state has diverged, and must not be read. Default false. */
  readonly isQuarantined?: boolean | undefined;
  /** The error that has stopped the node, if any. */
  readonly failure?: Error | undefined;
  /** Wakes a sleeping group, so that it notices whether its leader is gone. */
  wake?(): void;
  readIndex(options?: ReadIndexOptions): Promise<LogIndex>;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

/** The consistency of a read. */
export interface ReadLevel {
  readonly consistency?: ReadConsistency | undefined;
  /** The maximum age of the state for a serializable read. 0 means any age. */
  readonly maxStalenessMs?: number | undefined;
}

/** The options of `LeaderCalls`. */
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
  /** Changes whenever permissions do; see CurrentRules. Default: permissions never change. */
  readonly rulesRevision?: (() => bigint | undefined) | undefined;
  /** Returns the headers that identify a client without a token to the leader. Default: none. */
  readonly identityHeaders?: ((context: HandlerContext) => Readonly<Record<string, string>>) | undefined;
  /** The maximum number of calls that wait for a leader. Further calls fail with `inboxFull`. Default 10,000. */
  readonly maxWaiting?: number | undefined;
  /** Returns a number in [0, 1), for jitter. */
  readonly random?: (() => number) | undefined;
}

const BACKOFF: Backoff = { firstMs: 10, longestMs: 250 };
const DRAIN_POLL_MS = 5;
/** The node counts as in use for this long after a client's call. */
const IN_USE_MS = 1_000;
const NO_CHECK = (): void => {};

/**
 * Runs service calls on the right node: writes on the leader, and linearizable reads locally once the leader has confirmed an
 * index.
 */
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
  readonly #streams = new Bag<StreamEnding>();
  /** Each wakes a call that waits for a leader. */
  readonly #waiting = new Set<() => void>();
  #activeCalls = 0;
  #draining = false;
  #isDrained = false;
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
    this.#forwarder = new Forwarder(
      options.node,
      options.dialer,
      options.clock,
      options.tracing,
      options.identityHeaders,
    );
  }

  /** Whether the node refuses new calls, because it is shutting down. */
  get isDraining(): boolean {
    return this.#draining;
  }

  /** Whether a client has recently read or written on this node. */
  get isInUse(): boolean {
    return this.#clock.nowMs() - this.#lastUsedMs < IN_USE_MS;
  }

  /**
   * Runs a write on the leader. It retries if an attempt was certainly not applied, or if the operation is repeatable. A
   * forwarded call is never forwarded again, and with `forwarding: "refuse"` none is.
   * @throws ConnectError that a handler can rethrow: the operation's own, or one with an ErrorDetail
   */
  write<T>(context: HandlerContext, operation: LeaderOperation<T>): Promise<T> {
    if (this.#tracing === undefined || !isTraced(context)) return this.#write(context, operation);
    return this.#tracing.continueTrace(context.requestHeader, () => this.#write(context, operation));
  }

  #write<T>(context: HandlerContext, operation: LeaderOperation<T>): Promise<T> {
    this.#lastUsedMs = this.#clock.nowMs();
    const guarded = this.#rules?.guard(operation, context) ?? operation;
    return this.#serve("write", context, (budget) => {
      const refuses = this.#refusesToForward && operation.alwaysForward !== true;
      if (refuses || isForwarded(context)) return this.#runAsLeader(guarded, budget);
      return this.#withRetries(budget, this.#writeAttempts(guarded, budget, context), operation.repeatable);
    });
  }

  /**
   * Reads the local state once it meets the requested consistency. By default it contains every write that was acknowledged
   * before this call; with `forwarding: "refuse"`, only the leader serves such reads. A node that is not a member serves no
   * reads, because it receives no updates.
   * @param readState if it waits before it reads, it must call `recheck` then, which throws if permissions have changed
   */
  read<T>(
    context: HandlerContext,
    level: ReadLevel,
    readState: (recheck: () => void) => T | Promise<T>,
  ): Promise<T> {
    this.#lastUsedMs = this.#clock.nowMs();
    const requireSameRules = this.#rules?.hold() ?? NO_CHECK;
    return this.#serve("read", context, (budget) => {
      const respond = (): T | Promise<T> => {
        requireSameRules();
        return readState(requireSameRules);
      };
      return this.#confirmRead(budget, level)?.then(respond) ?? respond();
    });
  }

  /**
   * Runs a call on this node, whichever node is the leader.
   * @param limits other deadlines, for long work
   */
  own<T>(
    context: HandlerContext,
    run: (options: CallOptions) => Promise<T>,
    limits: CallBudgetLimits = this.#limits,
  ): Promise<T> {
    return this.#serve("write", context, (budget) => run(budget.options()), limits);
  }

  /**
   * Runs a stream of responses, and translates its errors like those of other calls. `run` must end soon after `signal` fires,
   * which it also does when the node drains.
   */
  stream<T>(context: HandlerContext, run: (signal: AbortSignal) => AsyncIterable<T>): AsyncGenerator<T> {
    return this.#stream(context, (ending) => run(ending.createSignal()));
  }

  /** Runs a stream that has one response for each request, in order. Up to `limit` requests are handled concurrently. */
  respondToEach<I, O>(
    context: HandlerContext,
    requests: AsyncIterable<I>,
    limit: number,
    handle: (request: I) => Promise<O>,
  ): AsyncGenerator<O> {
    return this.#stream(context, (ending) => mapPipelined(requests, limit, handle, ending));
  }

  async *#stream<T>(
    context: HandlerContext,
    run: (ending: StreamEnding) => AsyncIterable<T>,
  ): AsyncGenerator<T> {
    const ending = new StreamEnding(context, this.#clock);
    const remove = this.#streams.add(ending);
    if (this.#draining) ending.end();
    try {
      if (!ending.hasEnded) yield* run(ending);
    } catch (error) {
      if (!ending.hasEnded) throw this.#toClientError(error, "read", context);
    } finally {
      remove();
      ending.close();
    }
    if (!ending.hasEnded || ending.isAbandoned) return;
    const reason = ending.error();
    const isQuarantined =
      reason instanceof ShuttingDown && !this.#draining && this.#node.isQuarantined === true;
    throw this.#toClientError(isQuarantined ? quarantined("readDropped") : reason, "read", context);
  }

  /** Ends the open streams, such as watches, so that their clients continue on another node. */
  endStreams(): void {
    for (const ending of this.#streams.values()) ending.end();
  }

  /** Runs synchronous code of a handler, and translates its errors like those of other calls. */
  local<T>(purpose: CallPurpose, context: HandlerContext, run: () => T): T {
    try {
      return run();
    } catch (error) {
      throw this.#toClientError(error, purpose, context);
    }
  }

  /**
   * Refuses new calls as not applied, and resolves when the calls in flight have ended or `graceMs` has passed. Closing the
   * listeners afterwards ends the remaining calls.
   */
  async drain(graceMs: number): Promise<void> {
    this.#draining = true;
    this.endStreams();
    const untilMs = this.#clock.nowMs() + graceMs;
    while (this.#activeCalls > 0 && this.#clock.nowMs() < untilMs) {
      await delay(this.#clock, DRAIN_POLL_MS);
    }
    // A stopped node learns of no new leader, so these calls would wait until their deadlines.
    this.#isDrained = true;
    for (const wake of this.#waiting) wake();
  }

  async #serve<T>(
    purpose: CallPurpose,
    context: HandlerContext,
    run: (budget: CallBudget) => T | Promise<T>,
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
    // A removed node only knows a former leader, to which it must not redirect the client.
    const isNotMember = error instanceof ServiceError && error.reason === "notMember";
    const leader = isNotMember ? NO_LEADER : this.#node;
    const response = toConnectError(error, purpose, leader, givenRequestId(context) ?? newRequestId());
    const { reason, requestId } = errorDetail(response) ?? {};
    const call = { requestId, method: `${context.service.name}/${context.method.name}`, reason };
    if (reason === "internal") {
      this.#logger?.error({ ...call, error }, "a call failed with an unexpected error");
    } else {
      this.#logger?.debug(call, "a call ended with an error");
    }
    // The same interceptors have run on both nodes, and a header must not be sent twice.
    for (const name of [...response.metadata.keys()]) {
      if (context.responseHeader.has(name)) response.metadata.delete(name);
    }
    if (!isForwarded(context)) return withoutMark(response);
    return reason === undefined ? markAsHandlerError(response) : response;
  }

  /** Resolves when the local state may be read. Returns undefined if that needs no confirmation. */
  #confirmRead(budget: CallBudget, level: ReadLevel): Promise<unknown> | undefined {
    // Waiting does not help, so the client should try another node at once.
    if (this.#node.isQuarantined === true) this.requireMember();
    const isSerializable = level.consistency === ReadConsistency.SERIALIZABLE;
    const lease = level.consistency === ReadConsistency.LEADER_LEASE;
    const maxStalenessMs = isSerializable ? (level.maxStalenessMs ?? 0) : 0;
    if (isSerializable && !(maxStalenessMs > 0)) {
      this.requireMember();
      return undefined;
    }
    const attempt = (): Promise<LogIndex> => {
      this.#requireCluster();
      // Spreading the options would cost more than the rest of this method.
      const { signal, ending, deadlineMs } = budget.optionsWithoutSignal();
      return this.#node.readIndex({ signal, ending, deadlineMs, lease, maxStalenessMs });
    };
    if (isSerializable || !this.#refusesToForward) return this.#withRetries(budget, attempt);
    requireLeader(this.#node);
    return attempt();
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

  /** Returns a function that makes one attempt. It follows the leader hint of the previous attempt. */
  #writeAttempts<T>(
    operation: LeaderOperation<T>,
    budget: CallBudget,
    context: HandlerContext,
  ): () => Promise<T> {
    let hint: string | undefined;
    return () => {
      if (this.#node.isLeader) return this.#here(operation, budget);
      const address = hint ?? this.#node.leaderAddress;
      return this.#writeAt(address, operation, budget, context).catch((error) => {
        const { leaderAddress = "" } = errorDetail(error) ?? {};
        hint = leaderAddress === "" || leaderAddress === address ? undefined : leaderAddress;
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

  /** A node outside a cluster never gets a leader by waiting: an operator has to add it. */
  #requireCluster(): void {
    if (this.#node.leaderId === undefined) this.requireMember();
  }

  /** @throws ServiceError `notMember` unless this node is in the membership that it has applied */
  requireMember(): void {
    const { id, isMember = true, isStateLost = false } = this.#node;
    if (isMember && isStateLost) throw stateLost("readDropped");
    if (this.#node.isQuarantined === true) throw quarantined("readDropped");
    if (isMember) return;
    throw new ServiceError(
      "notMember",
      `node ${id} is not a member of a cluster: it waits to be added (\`member add\`), or was removed; use another node`,
    );
  }

  /** Most calls need only one attempt, so the state for retries is created after the first failure. */
  #withRetries<T>(budget: CallBudget, attempt: () => Promise<T>, isRepeatable = false): Promise<T> {
    const retry = (error: unknown): Promise<T> => this.#retry(budget, attempt, isRepeatable, error);
    try {
      return attempt().catch(retry);
    } catch (error) {
      return retry(error);
    }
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
      if (this.#isDrained) throw failure(new ShuttingDown());
      if (budget.remainingMs <= 0 || budget.signal.aborted) throw failure(noLeaderInTime(budget, error));
      try {
        return await attempt();
      } catch (latest) {
        error = latest;
      }
    }
  }

  /** Waits for the delay, or until a leader becomes known or the client cancels. */
  async #waitForLeaderChange(delayMs: number, signal: AbortSignal): Promise<void> {
    this.#node.wake?.();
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

function tooManyWaiting(count: number): RaftNodeError {
  return new RaftNodeError("inboxFull", `${count} calls are already waiting for a leader; retry later`);
}

/** The deadline ran out between attempts, none of which was applied. */
function noLeaderInTime(budget: CallBudget, last: unknown): RaftNodeError {
  const problem = `no leader accepted the call within ${Math.round(budget.deadlineMs)} ms: ${messageOf(last)}`;
  return new RaftNodeError("noLeader", problem, { cause: last });
}
