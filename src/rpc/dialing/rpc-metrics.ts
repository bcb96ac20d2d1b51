// Counts and times calls on the caller's side.

import type { Clock } from "../../util/clock.js";
import { Histogram, type HistogramView } from "../../util/histogram.js";
import { classifyFailure, type FailureClass } from "../transport-errors.js";

/** The bounds start at 0.1 ms and double, like those of etcd's peer round trips. */
export const ROUND_TRIP_BOUNDS_MS: readonly number[] = Array.from(
  { length: 16 },
  (_, power) => 0.1 * 2 ** power,
);

/** A histogram of durations. */
export type DurationHistogramView = HistogramView;

/** The metrics of one RPC on the caller's side. An envelope on a stream counts as a call that lasts until it is confirmed. */
export interface RpcMetricsView {
  /** Completed calls, successful or not. */
  readonly calls: number;
  /** Failed calls by their `FailureClass`. */
  readonly failures: Readonly<Partial<Record<FailureClass, number>>>;
  /** Calls currently in flight. */
  readonly inFlight: number;
  /** Messages that were delivered. */
  readonly messages: number;
  /** The size of delivered requests. For a snapshot, every chunk that was written to the connection counts. */
  readonly bytes: number;
  /** The duration of successful calls, and of envelopes that are confirmed at once. It includes the round trip and the peer's work. */
  readonly duration: DurationHistogramView;
}

/** Counts the calls of one RPC to one peer. */
export class RpcMetrics {
  readonly #duration = new Histogram(ROUND_TRIP_BOUNDS_MS);
  readonly #failures = new Map<FailureClass, number>();
  #calls = 0;
  #inFlight = 0;
  #messages = 0;
  #bytes = 0;

  constructor(
    private readonly clock: Clock,
    private readonly classify: (error: unknown) => FailureClass = classifyFailure,
  ) {}

  get inFlight(): number {
    return this.#inFlight;
  }

  /** Measures a call, and settles like it. */
  measure<T>(call: () => Promise<T>, onError?: (error: unknown) => void): Promise<T> {
    const startedAtMs = this.clock.nowMs();
    this.begin();
    let response: Promise<T>;
    try {
      response = call();
    } catch (error) {
      response = Promise.reject(error);
    }
    response.then(
      () => this.succeeded(this.clock.nowMs() - startedAtMs),
      (error: unknown) => {
        this.failed(error);
        onError?.(error);
      },
    );
    return response;
  }

  /** Must be followed by `succeeded` or `failed`. */
  begin(): void {
    this.#inFlight += 1;
  }

  succeeded(durationMs: number | undefined): void {
    this.#calls += 1;
    this.#inFlight -= 1;
    if (durationMs !== undefined) this.#duration.record(durationMs);
  }

  failed(error: unknown): void {
    this.#calls += 1;
    this.#inFlight -= 1;
    addOne(this.#failures, this.classify(error));
  }

  sent(messages: number, bytes: number): void {
    this.#messages += messages;
    this.#bytes += bytes;
  }

  view(): RpcMetricsView {
    return {
      calls: this.#calls,
      failures: Object.fromEntries(this.#failures),
      inFlight: this.#inFlight,
      messages: this.#messages,
      bytes: this.#bytes,
      duration: this.#duration.view(),
    };
  }
}

export function addOne<Key>(counts: Map<Key, number>, key: Key): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
