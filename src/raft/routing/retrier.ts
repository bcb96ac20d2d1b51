// Retries the reads and writes that a node routes to its leader. Between attempts, a request waits for a leader, up to its deadline.

import { type Backoff, backoffMs } from "../../util/backoff.js";
import type { Cancel, Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { tryAsync } from "../../util/try-async.js";
import { withFacts } from "../runtime/error-facts.js";
import { RaftNodeError } from "../runtime/errors.js";
import type { NodeInternals } from "../runtime/node-internals.js";
import type { Failure } from "../runtime/outcomes.js";
import type { NodeEvents } from "../runtime/status/events.js";
import { ShuttingDown } from "./errors.js";
import type { RoutedRequest } from "./request.js";

export interface RetrierOptions {
  readonly node: {
    /** @internal */
    readonly internals?: Pick<NodeInternals, "wake">;
    on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
  };
  readonly clock: Clock;
  /** Default 10,000. */
  readonly maxWaiting?: number | undefined;
  /** Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
}

const BACKOFF: Backoff = { firstMs: 10, longestMs: 250 };
/** A retry needs this much time, or this share of a short deadline. Its timeout would turn "not applied" into "unknown". */
const MIN_RETRY_MS = 50;
const MIN_RETRY_SHARE = 0.1;
const DRAIN_POLL_MS = 5;

export class Retrier {
  /** Each wakes a request that waits for its next attempt. */
  readonly #waiting = new Set<() => void>();
  /** Each rejects a request that was refused in this turn. */
  #refused: (() => void)[] = [];
  #inFlight = 0;
  #isDraining = false;
  #isDrained = false;

  constructor(private readonly options: RetrierOptions) {}

  /** The number of requests that have begun and not ended. */
  get inFlight(): number {
    return this.#inFlight;
  }

  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** The grace period is over, so the state may be closed. */
  get isDrained(): boolean {
    return this.#isDrained;
  }

  /**
   * Calls `attempt` until it succeeds, or until a retry is useless, unsafe or too late. A first success costs one promise.
   * @param release is called once, when the request has ended
   */
  run<T>(request: RoutedRequest, attempt: () => T | Promise<T>, release?: Cancel): Promise<T> {
    if (this.#isDraining) {
      release?.();
      return Promise.reject(request.conclude(new ShuttingDown()));
    }
    this.#inFlight += 1;
    return tryAsync(attempt).then(
      (result) => {
        this.#inFlight -= 1;
        release?.();
        return result;
      },
      (error: unknown) => {
        if (!isRefusal(error)) return this.#retry(request, attempt, error, release);
        this.#inFlight -= 1;
        return this.refuse(request, error, release);
      },
    );
  }

  /** It rejects in a later turn. A caller that retries a refusal at once would otherwise never let the event loop turn. */
  refuse(request: RoutedRequest, refusal: RaftNodeError, release?: Cancel): Promise<never> {
    if (this.#refused.length === 0) this.options.clock.soon(() => this.#rejectRefused());
    return new Promise((_, reject) =>
      this.#refused.push(() => {
        release?.();
        reject(request.conclude(refusal));
      }),
    );
  }

  /** Refuses new requests, and resolves when those in flight have ended or `graceMs` has passed. */
  async drain(graceMs: number): Promise<void> {
    const { clock } = this.options;
    this.#isDraining = true;
    const untilMs = clock.nowMs() + graceMs;
    while (this.#inFlight > 0 && clock.nowMs() < untilMs) await delay(clock, DRAIN_POLL_MS);
    // A stopped node learns of no new leader, so these requests would wait until their deadlines.
    this.#isDrained = true;
    for (const wake of this.#waiting) wake();
  }

  #rejectRefused(): void {
    const refused = this.#refused;
    this.#refused = [];
    for (const reject of refused) reject();
  }

  async #retry<T>(
    request: RoutedRequest,
    attempt: () => T | Promise<T>,
    first: unknown,
    release: Cancel | undefined,
  ): Promise<T> {
    try {
      for (let error = first; ;) {
        await this.#waitToRetry(request, error);
        try {
          return await attempt();
        } catch (latest) {
          error = latest;
        }
      }
    } catch (error) {
      throw request.conclude(error);
    } finally {
      this.#inFlight -= 1;
      release?.();
    }
  }

  /** @throws the error that ends the request */
  async #waitToRetry(request: RoutedRequest, error: unknown): Promise<void> {
    const { maxWaiting = 10_000, random = Math.random } = this.options;
    const failure = request.failureOf(error);
    if (failure === undefined || !request.attempts.add(failure) || !request.mayRetry) throw error;
    request.address = failure.leaderAddress === request.address ? undefined : failure.leaderAddress;
    const delayMs = backoffMs(BACKOFF, request.attempts.count - 1, random);
    const neededMs = Math.min(MIN_RETRY_MS, request.deadlineMs * MIN_RETRY_SHARE);
    if (delayMs + neededMs >= request.remainingMs) throw outOfTime(request, failure, error);
    if (this.#waiting.size >= maxWaiting) {
      throw new RaftNodeError(
        "inboxFull",
        `${maxWaiting} calls are already waiting for a leader; retry later`,
      );
    }
    if (!this.#isDrained && !request.isCancelled) await this.#waitForLeader(request, delayMs);
    if (this.#isDrained) throw new ShuttingDown();
    if (request.remainingMs <= 0) throw outOfTime(request, failure, error);
    request.requireWanted();
  }

  /** Waits for the delay, or until a leader becomes known or the caller cancels. */
  #waitForLeader(request: RoutedRequest, delayMs: number): Promise<void> {
    const { node, clock } = this.options;
    node.internals?.wake();
    return new Promise((resolve) => {
      const wake = (): void => {
        this.#waiting.delete(wake);
        for (const cancel of cancels) cancel?.();
        resolve();
      };
      this.#waiting.add(wake);
      const cancels = [
        clock.after(delayMs, wake),
        node.on("leader", ({ leaderId }) => leaderId !== undefined && wake()),
        request.onCancel(wake),
      ];
    });
  }
}

function isRefusal(error: unknown): error is RaftNodeError {
  return error instanceof RaftNodeError && error.code === "inboxFull";
}

/** A leader that refuses for a while, as during a migration, is not reported as missing. */
function outOfTime({ deadlineMs }: RoutedRequest, last: Failure, cause: unknown): unknown {
  if (last.outcome !== "notApplied") return cause;
  // The attempt may have waited for another request that ran out of time, also on another node.
  const lastFailure = last.lastFailure ?? last.message;
  const rest = `the call within ${Math.round(deadlineMs)} ms: ${lastFailure}`;
  const error =
    last.reason === "proposalDropped"
      ? new RaftNodeError("proposalDropped", `the leader did not accept ${rest}`, { cause })
      : new RaftNodeError("noLeader", `no leader accepted ${rest}`, { cause });
  return withFacts(error, { condition: "retriesExhausted", lastFailure });
}
