// Sends a client's calls, with retries at other nodes as far as the deadline allows and repeating is safe.

import type { CallOptions, Transport } from "@connectrpc/connect";
import { systemClock } from "../../node/loop/system-clock.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { type Backoff, backoffMs } from "../../util/backoff.js";
import { delay } from "../../util/delay.js";
import { abortedWith } from "./abort.js";
import { type Failure, failureOf, invalidArgument, PlacementError, type WriteOutcome } from "./error.js";

export interface ClientCallsOptions {
  /** At least one. */
  readonly endpoints: readonly string[];
  readonly dialer: PeerDialer;
  readonly deadlineMs: number;
  readonly random: () => number;
  /** Asks a node for the addresses of all members. Failures do no harm. */
  readonly membersOf: (transport: Transport, call: CallOptions) => Promise<MemberAddresses>;
}

export interface MemberAddresses {
  readonly clusterId: string;
  /** Of the membership in the log. */
  readonly index: bigint;
  readonly addresses: readonly string[];
}

export interface CallPlan {
  /** The call changes something: an attempt that may have been applied is not repeated, unless `retryUnknown`. */
  readonly changes: boolean;
  readonly retryUnknown: boolean;
  /** One attempt, however it ends. */
  readonly once?: boolean | undefined;
  /** Only this node will do. */
  readonly endpoint?: string | undefined;
}

export interface CallLimits {
  readonly deadlineMs?: number | undefined;
  /** From when on the deadline runs, by `performance.now()`, where the call is not the first for its caller. Default: now. */
  readonly startedMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** In each, every node is asked once. */
interface Round {
  readonly tried: Set<string>;
  number: number;
  canRetryLater: boolean;
}

const BACKOFF: Backoff = { firstMs: 20, longestMs: 500 };
/** A read does not hang on one silent node for its whole deadline. */
const MIN_ATTEMPT_MS = 500;
/** A change is not sent again with less time left: cut off, it would make a certain "not applied" uncertain. */
const MIN_CHANGE_MS = 250;
/** How often a client asks for the addresses of the members, and how often after failures. */
const REFRESH_MS = 60_000;
const REFRESH_AFTER_FAILURE_MS = 1_000;
const REFRESH_DEADLINE_MS = 2_000;
const MAX_DEADLINE_MS = 2 ** 31 - 1;
/** Reasons that only say that the node did not answer. */
const NO_RESPONSE: ReadonlySet<string> = new Set(["unreachable", "deadlineExceeded"]);
/** Reasons that a call has because it was given up. */
const NO_CONNECTION: ReadonlySet<string> = new Set(["unreachable", "connectionLost"]);

export class ClientCalls {
  readonly #options: ClientCallsOptions;
  readonly #closing = new AbortController();
  /** The node that the last call succeeded at, or the leader as a node has named it. */
  #preferred: string | undefined;
  #endpoints: readonly string[];
  #newestMembers: MemberAddresses | undefined;
  /** So long ago that the first failure leads to a refresh. */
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

  /** Fires when no further call can be made. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Ends what waits for another attempt, and lets attempts under way finish. */
  close(): void {
    this.#closing.abort();
  }

  /** @throws PlacementError */
  async run<T>(
    plan: CallPlan,
    options: CallLimits | undefined,
    send: (transport: Transport, call: CallOptions) => Promise<T>,
  ): Promise<T> {
    const signal = options?.signal;
    const deadlineMs = this.#deadlineOf(options);
    const deadlineAtMs = (options?.startedMs ?? performance.now()) + deadlineMs;
    const isOneShot = plan.changes && !plan.retryUnknown;
    const failures = new FailedAttempts();
    const requireTime = (waitMs: number, latest: Failure): void => {
      if (performance.now() + waitMs + (isOneShot ? MIN_CHANGE_MS : 0) < deadlineAtMs) return;
      const problem = `the call did not succeed within ${deadlineMs} ms; last error: `;
      throw clientError(problem, failures.mostTelling(latest), failures.outcome);
    };
    const round: Round = { tried: new Set(), number: 0, canRetryLater: false };
    let endpoint = plan.endpoint ?? this.#preferred ?? this.#randomEndpoint(round.tried);
    for (;;) {
      const remainingMs = deadlineAtMs - performance.now();
      // 0 would stand for no deadline.
      const timeoutMs = Math.max(1, Math.ceil(isOneShot ? remainingMs : attemptMs(remainingMs)));
      const call = signal === undefined ? { timeoutMs } : { timeoutMs, signal };
      const attempt = await this.#attempt(endpoint, plan, call, send);
      if ("answer" in attempt) {
        this.refreshMembersWhenDue(endpoint, round.tried.size > 0 || round.number > 0);
        return attempt.answer;
      }
      failures.add(attempt, timeoutMs);
      this.#requireWanted(attempt, failures.outcome, signal);
      const next = isFinal(plan, attempt) ? undefined : this.#next(plan, attempt, round);
      if (next === undefined) throw clientError("", attempt, failures.outcome);
      requireTime(next.waitMs, attempt);
      if (next.waitMs > 0) {
        await this.#pause(next.waitMs, signal);
        this.#requireWanted(attempt, failures.outcome, signal);
        // The wait, too, may have taken longer than it should.
        requireTime(0, attempt);
      }
      endpoint = next.endpoint;
    }
  }

  /** Whether a change that was refused may be sent once more: see `MIN_CHANGE_MS`. */
  hasTimeToRepeatChange(options: CallLimits & { readonly startedMs: number }): boolean {
    return performance.now() + MIN_CHANGE_MS < options.startedMs + this.#deadlineOf(options);
  }

  /** @throws PlacementError when the call cannot even begin */
  #deadlineOf(options: CallLimits | undefined): number {
    const deadlineMs = Math.min(options?.deadlineMs ?? this.#options.deadlineMs, MAX_DEADLINE_MS);
    if (!(deadlineMs > 0)) throw invalidArgument(`deadlineMs must be greater than 0, is ${deadlineMs}`);
    if (options?.signal?.aborted !== true) return deadlineMs;
    const problem = "the caller cancelled the call before anything was sent";
    throw new PlacementError(problem, "aborted", "notApplied", undefined, options.signal.reason);
  }

  /** @throws PlacementError when the caller has given up */
  #requireWanted(failure: Failure, outcome: WriteOutcome, signal: AbortSignal | undefined): void {
    // What has been applied is told as that.
    if (failure.applied || (!this.closed && signal?.aborted !== true)) return;
    const why = this.closed ? "the client was closed" : "the caller cancelled the call";
    const reason = NO_CONNECTION.has(failure.reason) ? "aborted" : failure.reason;
    throw clientError(`${why}; last error: `, { ...failure, reason }, outcome);
  }

  /** Where to try next, and after how long. Undefined: every node will fail again until an operator changes something. */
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

  /** Asks a node that answers for the members' addresses, in the background: the configured ones may be replaced some day. */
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
   * A node that is cut off names members that may be gone, so the newest list stays. The older one is used, too: a cluster that was
   * restored under its old id counts its indexes anew.
   */
  async #learnMembers(endpoint: string): Promise<void> {
    const { dialer, endpoints, membersOf } = this.#options;
    const told = await membersOf(dialer.dial(endpoint), { timeoutMs: REFRESH_DEADLINE_MS });
    const known = this.#newestMembers;
    const newest = known?.clusterId === told.clusterId && known.index > told.index ? known : told;
    this.#newestMembers = newest;
    this.#endpoints = [...new Set([...endpoints, ...newest.addresses, ...told.addresses])];
  }

  async #attempt<T>(
    endpoint: string,
    plan: CallPlan,
    call: CallOptions,
    send: (transport: Transport, call: CallOptions) => Promise<T>,
  ): Promise<Failure | { readonly answer: T }> {
    const { dialer } = this.#options;
    try {
      const answer = await send(dialer.dial(endpoint), call);
      if (plan.endpoint === undefined) this.#preferred = endpoint;
      return { answer };
    } catch (error) {
      if (this.#preferred === endpoint) this.#preferred = undefined;
      return failureOf(error, endpoint, plan.changes, (failed) => dialer.neverSent(failed));
    }
  }

  /** Where to go at once: to the leader that was named, else to a node that was not asked in this round. */
  #nextEndpoint(plan: CallPlan, failure: Failure, tried: ReadonlySet<string>): string | undefined {
    if (plan.endpoint !== undefined) return undefined;
    const { leaderAddress } = failure;
    if (leaderAddress !== undefined && !tried.has(leaderAddress)) return leaderAddress;
    return this.#endpoints.every((endpoint) => tried.has(endpoint)) ? undefined : this.#randomEndpoint(tried);
  }

  #randomEndpoint(tried: ReadonlySet<string>): string {
    const fresh = this.#endpoints.filter((endpoint) => !tried.has(endpoint));
    return fresh[Math.floor(this.#options.random() * fresh.length)] ?? "";
  }

  /** With jitter: all clients were given the same delay. */
  #retryAfterMs({ retryAfterMs }: Failure): number {
    return retryAfterMs * (1 + this.#options.random() / 4);
  }
}

/** What the failed attempts of one call have shown. */
class FailedAttempts {
  #mayBeApplied = false;
  #isApplied = false;
  /** A node's error, or a certificate that is not trusted, explains more than a later timeout. */
  #explained: Failure | undefined;
  #last: Failure | undefined;

  /** @param timeoutMs which the attempt had */
  add(failure: Failure, timeoutMs: number): void {
    // "The answer is lost" settles it; "unknown" says something only about earlier attempts.
    this.#isApplied = failure.applied;
    this.#mayBeApplied ||= !failure.notApplied && failure.reason !== "sessionExpired";
    if (failure.isPermanentThere || !NO_RESPONSE.has(failure.reason)) this.#explained = failure;
    // An attempt that the deadline cut short has learnt nothing.
    const isCutShort = failure.reason === "deadlineExceeded" && timeoutMs < MIN_ATTEMPT_MS;
    if (this.#last === undefined || !isCutShort) this.#last = failure;
  }

  get outcome(): WriteOutcome {
    if (this.#isApplied) return "applied";
    return this.#mayBeApplied ? "unknown" : "notApplied";
  }

  mostTelling(latest: Failure): Failure {
    return this.#explained ?? this.#last ?? latest;
  }
}

/** Whether no other attempt can, or may, be made. */
function isFinal({ once, retryUnknown }: CallPlan, { applied, isRetryable, notApplied }: Failure): boolean {
  return applied || once === true || !isRetryable || (!notApplied && !retryUnknown);
}

function clientError(prefix: string, failure: Failure, outcome: WriteOutcome): PlacementError {
  const { message, reason, endpoint, cause } = failure;
  return new PlacementError(`${prefix}${message}`, reason, outcome, endpoint, cause);
}

function attemptMs(remainingMs: number): number {
  return Math.min(remainingMs, Math.max(MIN_ATTEMPT_MS, remainingMs / 2));
}
