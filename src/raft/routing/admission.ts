// Refuses the program's own writes under overload, before they cost anything. It refuses nothing until a backlog has shown the
// node's full speed, and a call would clearly miss its deadline at that speed. From then on it keeps the backlog short, because
// calls that wait for almost their whole deadline often end with an unknown outcome.

import { Throughput } from "../../util/throughput.js";
import { tryAsync } from "../../util/try-async.js";
import { RaftNodeError } from "../runtime/errors.js";
import type { Clock } from "../runtime/ports.js";
import { overloaded } from "../runtime/requests/request-errors.js";
import type { CallBudgetLimits } from "./request.js";

/** A call has waited in a backlog if it took this much longer than twice the time of an unhindered call. */
const BACKLOG_MS = 50;
/** Under overload, a call may wait for this share of its deadline. */
const WAIT_SHARE = 0.5;
/** A forecast counts once calls really take this share of their deadline. A burst slows the node most while it arrives. */
const EVIDENCE_SHARE = 0.25;
/** This many calls are always admitted. They show how long an unhindered call takes. */
const MIN_LIMIT = 4;
/** Half the default of `maxPendingProposals`. A refusal by the leader costs as much as a success. */
const MAX_LIMIT = 8_192;

export class Admission {
  #pending = 0;
  /** The speed of the calls that have completed since the last one that met no backlog. */
  #backlog: Throughput | undefined;
  /** The time up to which `#backlog` has counted. */
  #countedMs = 0;
  #lastLatencyMs = 0;
  #unhinderedMs = Number.POSITIVE_INFINITY;
  /** When the overload ends, for each class of deadlines that has had one. A call may fit although those with less time do not. */
  #overloads: Map<number, number> | undefined;

  constructor(
    private readonly clock: Pick<Clock, "nowMs" | "soon">,
    private readonly limits: CallBudgetLimits,
    private readonly onRefusal?: () => void,
  ) {}

  /** Calls `write`, or else rejects with `inboxFull`. */
  run<T>(wantedDeadlineMs: number | undefined, write: () => Promise<T>): Promise<T> {
    const { defaultDeadlineMs, maxDeadlineMs } = this.limits;
    const deadlineMs = Math.min(wantedDeadlineMs ?? defaultDeadlineMs, maxDeadlineMs);
    const startedMs = this.clock.nowMs();
    if (this.#refuses(deadlineMs, startedMs)) {
      this.onRefusal?.();
      const problem = `this node is overloaded: ${this.#pending} of its commands are waiting`;
      // A caller that retries at once would otherwise never let the event loop turn.
      return new Promise((_, reject) => this.clock.soon(() => reject(overloaded(problem))));
    }
    const isUnhindered = this.#pending < MIN_LIMIT;
    if (this.#pending === 0) this.#resume(startedMs);
    this.#pending += 1;
    return tryAsync(write).then(
      (result) => {
        this.#completed(startedMs, isUnhindered);
        return result;
      },
      (error: unknown) => {
        // A command that its handler has rejected was applied like any other.
        if (error instanceof RaftNodeError) this.#failed(error, deadlineMs);
        else this.#completed(startedMs, isUnhindered);
        throw error;
      },
    );
  }

  #refuses(deadlineMs: number, nowMs: number): boolean {
    const callMs = this.#backlog?.meanMs;
    // An invalid deadline is rejected later, with a specific error.
    if (callMs === undefined || !(deadlineMs > 0)) return false;
    const isOverloaded = nowMs < (this.#overloads?.get(classOf(deadlineMs)) ?? 0);
    const isSlow = this.#lastLatencyMs > EVIDENCE_SHARE * deadlineMs;
    const wouldMiss = isSlow && this.#pending * (this.#backlog?.bestMs ?? 0) > deadlineMs;
    const refuses = (isOverloaded || wouldMiss) && this.#pending >= this.#limit(deadlineMs, callMs);
    // The speed varies, so a node can go without a refusal for a while although it is still overloaded.
    if (refuses || (isOverloaded && isSlow && this.#metBacklog(this.#lastLatencyMs)))
      this.#extendOverload(deadlineMs, callMs, nowMs);
    return refuses;
  }

  #metBacklog(latencyMs: number): boolean {
    return latencyMs > 2 * this.#unhinderedMs + BACKLOG_MS;
  }

  /** The number of pending calls under overload. It leaves room for a distant leader or majority. */
  #limit(deadlineMs: number, callMs: number): number {
    const waitMs = Math.min(Math.max(WAIT_SHARE * deadlineMs, 2 * this.#unhinderedMs), deadlineMs);
    return Math.min(Math.max(waitMs / callMs, MIN_LIMIT), MAX_LIMIT);
  }

  /** An overload ends when the backlog could have drained without another sign of it. */
  #extendOverload(deadlineMs: number, callMs: number, nowMs: number): void {
    this.#overloads ??= new Map();
    this.#overloads.set(classOf(deadlineMs), nowMs + this.#limit(deadlineMs, callMs) * callMs);
  }

  #hasOverload(nowMs: number): boolean {
    if (this.#overloads === undefined) return false;
    for (const untilMs of this.#overloads.values()) if (nowMs < untilMs) return true;
    this.#overloads = undefined;
    return false;
  }

  /** An idle period is no measurement, and the speed before it may not hold for the commands after it. */
  #resume(nowMs: number): void {
    this.#countedMs = nowMs;
    if (!this.#hasOverload(nowMs)) this.#backlog = undefined;
  }

  #completed(startedMs: number, isUnhindered: boolean): void {
    const nowMs = this.clock.nowMs();
    const latencyMs = nowMs - startedMs;
    this.#pending -= 1;
    this.#lastLatencyMs = latencyMs;
    if (isUnhindered || latencyMs < this.#unhinderedMs) this.#unhinderedMs = latencyMs;
    if (this.#metBacklog(latencyMs) || this.#hasOverload(nowMs)) {
      this.#backlog ??= new Throughput();
      this.#backlog.add(1, nowMs - this.#countedMs);
    } else this.#backlog = undefined;
    this.#countedMs = nowMs;
  }

  #failed({ code }: RaftNodeError, deadlineMs: number): void {
    this.#pending -= 1;
    const callMs = this.#backlog?.meanMs;
    // A timeout is no sign of overload, because a slow network causes it too.
    if (callMs !== undefined && code === "inboxFull")
      this.#extendOverload(deadlineMs, callMs, this.clock.nowMs());
  }
}

/** Deadlines within a factor of 1.4 can share a class, because one that is passed on from a client varies a little. */
function classOf(deadlineMs: number): number {
  return Math.round(2 * Math.log2(deadlineMs));
}
