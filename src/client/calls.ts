// Sends a client's calls and retries them on other nodes, while the deadline allows it and a retry is safe.

import type { CallOptions, Transport } from "@connectrpc/connect";
import { RaftMetricsService } from "../gen/service_pb.js";
import { systemClock } from "../node/loop/system-clock.js";
import type { WriteOutcome } from "../node/outcomes.js";
import { addressProblem } from "../services/address.js";
import type { PeerDialer } from "../services/leader/forwarding.js";
import { callUnary } from "../services/unary.js";
import { type Backoff, backoffMs } from "../util/backoff.js";
import { delay } from "../util/delay.js";
import { abortedWith } from "./abort.js";
import { type Failure, failureOf, invalidArgument, PlacementError } from "./error.js";

export interface ClientCallsOptions {
  /** Must not be empty. */
  readonly endpoints: readonly string[];
  readonly dialer: PeerDialer;
  readonly deadlineMs: number;
  readonly random: () => number;
  /** Asks a node for the addresses of all members. Failures are ignored. If it is undefined, only `endpoints` are used. */
  readonly membersOf: typeof memberAddresses | undefined;
}

export interface MemberAddresses {
  readonly clusterId: string;
  /** The log index of the membership. */
  readonly index: bigint;
  readonly addresses: readonly string[];
}

export interface CallPlan {
  /** Whether the call is a write. An attempt that may have been applied is not retried, unless `retryUnknown` is set. */
  readonly changes: boolean;
  readonly retryUnknown: boolean;
  /** Makes a single attempt, with no retries. */
  readonly once?: boolean | undefined;
  /** Restricts the call to this node. */
  readonly endpoint?: string | undefined;
  /** Selects the node of each attempt. The caller then detects silent nodes itself, so an attempt gets the whole deadline. */
  readonly select?: (candidates: readonly string[], remainingMs: number) => Promise<string>;
  /** Replaces `failureOf`, whose rules are those of the built-in services. */
  readonly classify?: (error: unknown, endpoint: string) => Failure;
}

type Send<T> = (transport: Transport, call: CallOptions, endpoint: string) => Promise<T>;

/** The deadline left no time for another attempt. */
export class RetriesExhausted extends PlacementError {}

export interface CallLimits {
  readonly deadlineMs?: number | undefined;
  /** The `performance.now()` time at which the deadline started, if earlier calls share it. Default: now. */
  readonly startedMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A round of attempts, in which each node is tried once. */
interface Round {
  readonly tried: Set<string>;
  number: number;
  canRetryLater: boolean;
}

const BACKOFF: Backoff = { firstMs: 20, longestMs: 500 };
/** The minimum timeout of an attempt. Attempts get only part of the deadline, so that one silent node cannot use it all up. */
const MIN_ATTEMPT_MS = 500;
/** A write is not retried with less time left than this. A timeout would turn a certain "not applied" into "unknown". */
const MIN_CHANGE_MS = 250;
/** How often a client refreshes the members' addresses, normally and after failures. */
const REFRESH_MS = 60_000;
const REFRESH_AFTER_FAILURE_MS = 1_000;
const REFRESH_DEADLINE_MS = 2_000;
const MAX_DEADLINE_MS = 2 ** 31 - 1;
/** Reasons that only mean that the node did not respond. */
const NO_RESPONSE: ReadonlySet<string> = new Set(["unreachable", "deadlineExceeded"]);
/** Reasons that a call fails with as a side effect of being cancelled. */
const NO_CONNECTION: ReadonlySet<string> = new Set(["unreachable", "connectionLost"]);

export class ClientCalls {
  readonly #options: ClientCallsOptions;
  readonly #closing = new AbortController();
  /** The node on which the last call succeeded, or the leader that a node named. */
  #preferred: string | undefined;
  #endpoints: readonly string[];
  #newestMembers: MemberAddresses | undefined;
  /** Starts far enough in the past that the first failure triggers a refresh. */
  #refreshedMs = performance.now() - REFRESH_AFTER_FAILURE_MS;
  #refreshing = false;

  constructor(options: ClientCallsOptions) {
    this.#options = options;
    this.#endpoints = options.endpoints;
    this.#preferred = options.endpoints[Math.floor(options.random() * options.endpoints.length)];
  }

  /** The configured endpoints, and the members as of the last refresh. */
  get endpoints(): readonly string[] {
    return this.#endpoints;
  }

  get closed(): boolean {
    return this.closing.aborted;
  }

  /** Aborts when the client closes and no further call can be made. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Cancels calls that are waiting to retry, and lets attempts in flight finish. */
  close(): void {
    this.#closing.abort();
  }

  /** @throws PlacementError */
  async run<T>(plan: CallPlan, options: CallLimits | undefined, send: Send<T>): Promise<T> {
    const signal = options?.signal;
    const deadlineMs = this.#deadlineOf(options);
    const deadlineAtMs = (options?.startedMs ?? performance.now()) + deadlineMs;
    const failures = new FailedAttempts();
    const requireTime = (waitMs: number, latest: Failure): void => {
      if (performance.now() + waitMs + (isOneShot(plan) ? MIN_CHANGE_MS : 0) < deadlineAtMs) return;
      const problem = `the call did not succeed within ${deadlineMs} ms; last error: `;
      const { message, reason, endpoint, cause } = failures.mostSpecific(latest);
      throw new RetriesExhausted(problem + message, reason, failures.outcome, endpoint, cause);
    };
    const round: Round = { tried: new Set(), number: 0, canRetryLater: false };
    let endpoint = plan.endpoint ?? this.#preferred ?? this.#randomEndpoint(round.tried);
    for (;;) {
      if (plan.select !== undefined) {
        endpoint = await plan.select(
          [endpoint, ...this.#untried(round.tried)],
          deadlineAtMs - performance.now(),
        );
      }
      const timeoutMs = attemptMs(plan, deadlineAtMs - performance.now());
      const call = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
      const attempt = await this.#attempt(endpoint, plan, call, send);
      if ("response" in attempt) {
        this.refreshMembersWhenDue(endpoint, round.tried.size > 0 || round.number > 0);
        return attempt.response;
      }
      failures.add(attempt, timeoutMs);
      this.#throwIfCancelled(attempt, failures.outcome, signal);
      const next = isFinal(plan, attempt) ? undefined : this.#next(plan, attempt, round);
      if (next === undefined) throw clientError("", attempt, failures.outcome);
      requireTime(next.waitMs, attempt);
      if (next.waitMs > 0) {
        await this.#pause(next.waitMs, signal);
        this.#throwIfCancelled(attempt, failures.outcome, signal);
        // The wait may have taken longer than requested.
        requireTime(0, attempt);
      }
      endpoint = next.endpoint;
    }
  }

  /** Whether enough time is left to retry a rejected write. See `MIN_CHANGE_MS`. */
  hasTimeToRepeatChange(options: CallLimits & { readonly startedMs: number }): boolean {
    return performance.now() + MIN_CHANGE_MS < options.startedMs + this.#deadlineOf(options);
  }

  /** @throws PlacementError if the deadline is invalid or the call is already cancelled */
  #deadlineOf(options: CallLimits | undefined): number {
    const deadlineMs = Math.min(options?.deadlineMs ?? this.#options.deadlineMs, MAX_DEADLINE_MS);
    if (!(deadlineMs > 0)) throw invalidArgument(`deadlineMs must be greater than 0, got ${deadlineMs}`);
    if (options?.signal?.aborted !== true) return deadlineMs;
    const problem = "the caller cancelled the call before anything was sent";
    throw new PlacementError(problem, "aborted", "notApplied", undefined, options.signal.reason);
  }

  /** @throws PlacementError if the caller has cancelled the call or closed the client */
  #throwIfCancelled(failure: Failure, outcome: WriteOutcome, signal: AbortSignal | undefined): void {
    // A write that was applied is reported as applied, even after cancellation.
    if (failure.applied || (!this.closed && signal?.aborted !== true)) return;
    const why = this.closed ? "the client was closed" : "the caller cancelled the call";
    const reason = NO_CONNECTION.has(failure.reason) ? "aborted" : failure.reason;
    throw clientError(`${why}; last error: `, { ...failure, reason }, outcome);
  }

  /**
   * Returns the next endpoint and the delay before trying it, or undefined if every node will keep failing until an operator
   * intervenes.
   */
  #next(
    plan: CallPlan,
    failure: Failure,
    round: Round,
  ): { readonly endpoint: string; readonly waitMs: number } | undefined {
    const { tried } = round;
    tried.add(failure.endpoint);
    round.canRetryLater ||= !failure.isPermanentThere;
    const other = this.#nextEndpoint(plan, failure, tried);
    if (other !== undefined) return { endpoint: other, waitMs: 0 };
    if (!round.canRetryLater) return undefined;
    const waitMs = Math.max(
      backoffMs(BACKOFF, round.number, this.#options.random),
      this.#retryAfterMs(failure),
    );
    tried.clear();
    round.canRetryLater = false;
    round.number += 1;
    return { endpoint: plan.endpoint ?? failure.leaderAddress ?? this.#randomEndpoint(tried), waitMs };
  }

  async #pause(waitMs: number, signal: AbortSignal | undefined): Promise<void> {
    const end = abortedWith(signal, this.closing);
    await delay(systemClock, waitMs, end.signal);
    end.abort();
  }

  /** Refreshes the members' addresses in the background from a responsive node, because the configured nodes may be replaced. */
  refreshMembersWhenDue(endpoint: string, hadFailures: boolean): void {
    const ageMs = performance.now() - this.#refreshedMs;
    const isDue = ageMs >= (hadFailures ? REFRESH_AFTER_FAILURE_MS : REFRESH_MS);
    if (!isDue || this.#refreshing || this.closed) return;
    this.#refreshing = true;
    this.#learnMembers(endpoint)
      .catch(() => undefined)
      .finally(() => {
        this.#refreshing = false;
        this.#refreshedMs = performance.now();
      });
  }

  /**
   * Keeps the newest member list, because a partitioned node may report members that are gone. An older list is used too, because
   * a cluster restored under its old id restarts its indexes.
   */
  async #learnMembers(endpoint: string): Promise<void> {
    const { dialer, endpoints, membersOf } = this.#options;
    if (membersOf === undefined) return;
    const reported = await membersOf(dialer.dial(endpoint), { timeoutMs: REFRESH_DEADLINE_MS });
    const known = this.#newestMembers;
    const newest = known?.clusterId === reported.clusterId && known.index > reported.index ? known : reported;
    this.#newestMembers = newest;
    this.#endpoints = [...new Set([...endpoints, ...newest.addresses, ...reported.addresses])];
  }

  async #attempt<T>(
    endpoint: string,
    plan: CallPlan,
    call: CallOptions,
    send: Send<T>,
  ): Promise<Failure | { readonly response: T }> {
    const { dialer } = this.#options;
    try {
      const response = await send(dialer.dial(endpoint), call, endpoint);
      if (plan.endpoint === undefined) this.#preferred = endpoint;
      return { response };
    } catch (error) {
      if (this.#preferred === endpoint) this.#preferred = undefined;
      return (
        plan.classify?.(error, endpoint) ??
        failureOf(error, endpoint, plan.changes, (failed) => dialer.neverSent(failed))
      );
    }
  }

  /** Returns the node to try immediately: the leader named in the failure, or else a node not yet tried in this round. */
  #nextEndpoint(plan: CallPlan, failure: Failure, tried: ReadonlySet<string>): string | undefined {
    if (plan.endpoint !== undefined) return undefined;
    const { leaderAddress } = failure;
    if (leaderAddress !== undefined && !tried.has(leaderAddress)) return leaderAddress;
    return this.#endpoints.every((endpoint) => tried.has(endpoint)) ? undefined : this.#randomEndpoint(tried);
  }

  #untried(tried: ReadonlySet<string>): string[] {
    return this.#endpoints.filter((endpoint) => !tried.has(endpoint));
  }

  #randomEndpoint(tried: ReadonlySet<string>): string {
    const fresh = this.#untried(tried);
    return fresh[Math.floor(this.#options.random() * fresh.length)] ?? "";
  }

  /** Adds jitter, because all clients were given the same delay. */
  #retryAfterMs({ retryAfterMs }: Failure): number {
    return retryAfterMs * (1 + this.#options.random() / 4);
  }
}

/** Accumulates the failed attempts of one call. */
class FailedAttempts {
  #mayBeApplied = false;
  #isApplied = false;
  /**
   * The last failure with a specific cause, such as a node's error or an untrusted certificate. It explains more than a later
   * timeout.
   */
  #explained: Failure | undefined;
  #last: Failure | undefined;

  /** @param timeoutMs the attempt's timeout */
  add(failure: Failure, timeoutMs: number): void {
    // A lost response proves that the write was applied. The unknown outcome of `sessionExpired` refers only to earlier attempts.
    this.#isApplied = failure.applied;
    this.#mayBeApplied ||= !failure.notApplied && failure.reason !== "sessionExpired";
    if (failure.isPermanentThere || !NO_RESPONSE.has(failure.reason)) this.#explained = failure;
    // An attempt that the deadline cut short carries no information.
    const isCutShort = failure.reason === "deadlineExceeded" && timeoutMs < MIN_ATTEMPT_MS;
    if (this.#last === undefined || !isCutShort) this.#last = failure;
  }

  get outcome(): WriteOutcome {
    if (this.#isApplied) return "applied";
    return this.#mayBeApplied ? "unknown" : "notApplied";
  }

  mostSpecific(latest: Failure): Failure {
    return this.#explained ?? this.#last ?? latest;
  }
}

/** Whether a retry is pointless or not allowed. */
function isFinal({ once, retryUnknown }: CallPlan, { applied, isRetryable, notApplied }: Failure): boolean {
  return applied || once === true || !isRetryable || (!notApplied && !retryUnknown);
}

export function clientError(prefix: string, failure: Failure, outcome: WriteOutcome): PlacementError {
  const { message, reason, endpoint, cause } = failure;
  return new PlacementError(`${prefix}${message}`, reason, outcome, endpoint, cause);
}

function isOneShot({ changes, retryUnknown }: CallPlan): boolean {
  return changes && !retryUnknown;
}

function attemptMs(plan: CallPlan, remainingMs: number): number {
  const shareMs = Math.min(remainingMs, Math.max(MIN_ATTEMPT_MS, remainingMs / 2));
  // A timeout of 0 would mean no deadline.
  return Math.max(1, Math.ceil(isOneShot(plan) || plan.select !== undefined ? remainingMs : shareMs));
}

export async function memberAddresses(transport: Transport, call: CallOptions): Promise<MemberAddresses> {
  const { clusterId, membership } = await callUnary(transport, RaftMetricsService.method.members, {}, call);
  const addresses = (membership?.members ?? [])
    .map(({ address }) => address)
    .filter((address) => addressProblem(address) === undefined);
  return { clusterId, index: membership?.index ?? 0n, addresses };
}
