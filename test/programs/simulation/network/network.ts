// The simulated network. It delays, drops, duplicates and reorders messages, and links can be cut in one or both directions.

import type { Random } from "../../../../src/testing/time/random.js";
import type { Scheduler } from "../../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../../src/testing/time/trace.js";
import { tookEffect } from "../effects.js";

export interface NetworkConditions {
  fastestMs: number;
  slowestMs: number;
  lossProbability: number;
  duplicateProbability: number;
  /** The probability that a snapshot is delivered, but its sender sees a failure. */
  lostAckProbability: number;
}

export const HEALTHY_NETWORK: Readonly<NetworkConditions> = {
  fastestMs: 0.2,
  slowestMs: 5,
  lossProbability: 0,
  duplicateProbability: 0,
  lostAckProbability: 0,
};

export class Network {
  readonly conditions: NetworkConditions = { ...HEALTHY_NETWORK };
  /** `from>to` of each direction that is cut. */
  readonly #cut = new Set<string>();
  /** The cut directions in which connections are reset and refused, not just silent. */
  readonly #rejecting = new Set<string>();
  readonly #rejectListeners: ((from: bigint, to: bigint) => void)[] = [];
  readonly #slow = new Map<string, number>();

  constructor(
    readonly scheduler: Scheduler,
    private readonly random: Random,
    private readonly trace: Trace,
  ) {}

  cut(from: bigint, to: bigint): void {
    this.#cut.add(`${from}>${to}`);
  }

  /** Cuts both directions between the two sets of nodes. */
  partition(inside: readonly { id: bigint }[], outside: readonly { id: bigint }[]): void {
    for (const { id } of inside) {
      for (const other of outside) {
        this.cut(id, other.id);
        this.cut(other.id, id);
      }
    }
    const [left, right] = [inside, outside].map((nodes) => nodes.map(({ id }) => id).join());
    this.trace.add("nemesis", `partitions ${left} from ${right}`);
  }

  /** Cuts a direction as a rejecting firewall or a proxy that is down does. */
  reject(from: bigint, to: bigint): void {
    this.cut(from, to);
    this.#rejecting.add(`${from}>${to}`);
    for (const listener of this.#rejectListeners) listener(from, to);
  }

  onReject(listener: (from: bigint, to: bigint) => void): void {
    this.#rejectListeners.push(listener);
  }

  isRejecting(from: bigint, to: bigint): boolean {
    return this.#rejecting.has(`${from}>${to}`);
  }

  slowDown(from: bigint, to: bigint, byMs: number): void {
    this.#slow.set(`${from}>${to}`, byMs);
  }

  heal(): void {
    this.#cut.clear();
    this.#rejecting.clear();
    this.#slow.clear();
  }

  isCut(from: bigint, to: bigint): boolean {
    return this.#cut.has(`${from}>${to}`);
  }

  /** Calls `arrive` once or twice, or calls `lose` instead. */
  carry(from: bigint, to: bigint, arrive: () => void, lose: () => void): void {
    const { lossProbability, duplicateProbability } = this.conditions;
    if (this.isCut(from, to) || this.random.chance(lossProbability)) {
      tookEffect(this.isCut(from, to) ? "blocked message" : "lost message");
      if (this.isCut(from, to) && !this.isCut(to, from)) tookEffect("message blocked one way");
      lose();
      return;
    }
    this.#deliver(from, to, arrive);
    if (!this.random.chance(duplicateProbability)) return;
    tookEffect("repeated message");
    this.#deliver(from, to, arrive);
  }

  deliversAck(): boolean {
    const isLost = this.random.chance(this.conditions.lostAckProbability);
    if (isLost) tookEffect("lost acknowledgement");
    return !isLost;
  }

  note(from: bigint, to: bigint, what: string): void {
    this.trace.add(`${from}>${to}`, what);
  }

  #deliver(from: bigint, to: bigint, arrive: () => void): void {
    const { fastestMs, slowestMs } = this.conditions;
    const linkMs = this.#slow.get(`${from}>${to}`) ?? 0;
    const delayMs = this.random.skewed(fastestMs, slowestMs) + linkMs;
    if (delayMs > HEALTHY_NETWORK.slowestMs)
      tookEffect(linkMs > 0 ? "message on a slow link" : "slow message");
    this.scheduler.after(delayMs, undefined, () => {
      // A cut also drops messages in flight.
      if (!this.isCut(from, to)) arrive();
    });
  }
}
