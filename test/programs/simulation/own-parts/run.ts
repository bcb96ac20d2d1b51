// One run of a node's process. Its parts spend all their time in `step`, where they can be slow, fail, or be interrupted.

import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { ProcessClock } from "../../../../src/testing/time/process-clock.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { Process } from "../../../../src/testing/time/scheduler.js";
import type { State } from "./judge.js";
import type { World } from "./world.js";

export const FALLIBLE_STEPS = [
  ...(["apply", "extendApply", "restore", "snapshot", "write", "contents", "clear", "compactFile"] as const),
  ...(["append", "create", "receive", "install", "openRead", "read", "removeBefore", "close"] as const),
] as const;

export type Step = (typeof FALLIBLE_STEPS)[number];

/** A trapped step outlasts the interruption that it has started. */
const INTERRUPT_MS = 1;
const SETTLE_POLL_MS = 50;

/** The only error with which a part fails, and so the only one with which a node may fail. */
export class InjectedFault extends Error {
  override readonly name = "InjectedFault";
}

export function isInjected(error: unknown): boolean {
  if (error instanceof AggregateError) return error.errors.every(isInjected);
  return error instanceof InjectedFault || (error instanceof Error && isInjected(error.cause));
}

/** What happens during the next step of one kind. */
export interface Trap {
  readonly fails: boolean;
  readonly delayMs?: number | undefined;
  readonly interrupt?: (() => void) | undefined;
}

export class Run {
  readonly process: Process;
  readonly clock: ProcessClock;
  readonly random: Random;
  readonly traps = new Map<Step, Trap>();
  /** The resources that the node has opened and not yet released. */
  readonly held = new Set<{ readonly name: string }>();
  /** The parts that the node has begun to close, in order. */
  readonly closed: string[] = [];
  /** Undefined until it has started. */
  node: RaftNode | undefined;
  /** True from the turn after the `fatal` event. */
  hasFailed = false;
  /** True from the report of a missing snapshot until the node pins its state. */
  owesSnapshot = false;
  /** From this time on, a stop may have given up waiting for a part. */
  overdueFromMs = Number.POSITIVE_INFINITY;
  readonly #slowestMs: number;
  #sleepers = 0;

  constructor(
    readonly world: World,
    readonly name: string,
  ) {
    this.random = world.random.fork(name);
    this.process = new Process(name, world.scheduler);
    this.clock = new ProcessClock(world.scheduler, this.process, 0);
    this.#slowestMs = this.random.pick([2, 20, 150]);
  }

  get isOverdue(): boolean {
    return this.clock.nowMs() >= this.overdueFromMs;
  }

  note(event: string): void {
    if (this.process.alive) this.world.note(this.name, event);
  }

  /** The pending promise callbacks of a crashed process still run, but nothing that they do counts. */
  require(holds: boolean, promise: string, detail = ""): void {
    if (this.process.alive) this.world.judge.require(holds, promise, `${this.name} ${detail}`);
  }

  requireInHistory(state: State, promise: string): void {
    if (this.process.alive) this.world.judge.requireInHistory(state, promise, this.name);
  }

  /** Records a call of a part. */
  called(part: string, call: string): void {
    this.note(`${part}: ${call}`);
    this.require(!this.closed.includes(part), `the ${part} is not called after close`, call);
  }

  /** Records a resource, and returns the function that the node must call exactly once. */
  hold(name: string): { readonly isHeld: () => boolean; readonly release: () => void } {
    const resource = { name };
    this.held.add(resource);
    return {
      isHeld: () => this.held.has(resource),
      release: () => this.require(this.held.delete(resource), `${name} is released once`),
    };
  }

  /** Takes some time, and never ends if the process does. */
  pause(): Promise<void> {
    const { hasFaults } = this.world;
    const hangs = hasFaults && this.random.chance(0.001);
    const ms = hangs
      ? this.random.between(500, 3_000)
      : this.random.skewed(0, hasFaults ? this.#slowestMs : 2);
    return this.sleep(ms);
  }

  /** Resolves when no part has a call in flight. */
  async settle(): Promise<void> {
    do await this.sleep(SETTLE_POLL_MS);
    while (this.#sleepers > 0);
  }

  /** @throws InjectedFault */
  async step(step: Step): Promise<void> {
    const trap = this.world.hasFaults ? this.traps.get(step) : undefined;
    this.traps.delete(step);
    if (trap?.interrupt !== undefined) this.clock.soon(trap.interrupt);
    await this.pause();
    if (trap === undefined) return;
    await this.sleep(trap.delayMs ?? INTERRUPT_MS);
    if (!trap.fails) return;
    this.note(`${step} fails`);
    this.world.judge.count(`failed ${step}`);
    throw new InjectedFault(`${step} failed`);
  }

  /** The parts close once each, in the order that `RaftNode.stop` documents. */
  async close(part: "transport" | "log" | "machine"): Promise<void> {
    this.called(part, "close");
    const expected = ["transport", "log", "machine"][this.closed.length];
    this.require(part === expected, "the transport, the log and the machine close in order", part);
    this.closed.push(part);
    await this.step("close");
  }

  async sleep(ms: number): Promise<void> {
    this.#sleepers += 1;
    await new Promise<void>((resolve) => this.clock.after(ms, resolve));
    this.#sleepers -= 1;
  }
}
