// A log writer whose commits and clock the test controls.

import { expect } from "vitest";
import { newHardState } from "../../../../src/raft/core/messages.js";
import { Garbage } from "../../../../src/raft/storage/log/garbage.js";
import type { GroupLogChange } from "../../../../src/raft/storage/log/group-change.js";
import { GroupWriter } from "../../../../src/raft/storage/log/group-writer.js";
import { LogWriter } from "../../../../src/raft/storage/log/log-writer.js";

export const WATCHDOG_MS = 5_000;

export class Disk {
  /** The changes of every batch, per group. */
  readonly commits: GroupLogChange[] = [];
  /** How many dead entries each batch may delete. */
  readonly garbageLimits: number[] = [];
  /** The size of each reported batch, with group 0's last index at that time. */
  readonly reports: { readonly bytes: number; readonly last: bigint }[] = [];
  /** Whether dead entries of the shared log are waiting for deletion. */
  isCollecting = false;
  readonly durable: bigint[] = [];
  readonly fatal: Error[] = [];
  readonly writer: LogWriter;
  readonly log: GroupWriter;
  #inFlight: { resolve: () => void; reject: (error: Error) => void } | undefined;
  #soon: (() => void)[] = [];
  #timers = new Set<{ dueMs: number; run: () => void }>();
  #nowMs = 0;

  constructor({ garbage = new Garbage(), first = 1n }: { garbage?: Garbage; first?: bigint } = {}) {
    this.writer = new LogWriter({
      file: "test.mdb",
      commit: (changes, garbageLimit) => {
        expect(this.#inFlight, "two batches at once").toBeUndefined();
        this.commits.push(...changes);
        this.garbageLimits.push(garbageLimit);
        return new Promise((resolve, reject) => {
          this.#inFlight = { resolve: () => resolve(true), reject };
        });
      },
      isWaitingForThread: () => false,
      isCollecting: () => this.isCollecting,
      onBatch: (bytes) => this.reports.push({ bytes, last: this.log.extent.last }),
      onFatal: (error) => this.fatal.push(error),
      watchdogMs: WATCHDOG_MS,
      clock: {
        nowMs: () => this.#nowMs,
        soon: (run) => this.#soon.push(run),
        after: (delayMs, run) => {
          const timer = { dueMs: this.#nowMs + delayMs, run };
          this.#timers.add(timer);
          return () => this.#timers.delete(timer);
        },
      },
    });
    const extent = { boundary: { index: first - 1n, term: 0n }, last: first - 1n };
    this.log = new GroupWriter(this.writer, 0n, { extent, hardState: newHardState(0n, 0n, 0n), garbage });
    this.log.onDurable = (index) => this.durable.push(index);
    this.writer.collect(this.log);
  }

  get timers(): number {
    return this.#timers.size;
  }

  finish(): void {
    this.#inFlight?.resolve();
    this.#inFlight = undefined;
  }

  fail(error: Error): void {
    this.#inFlight?.reject(error);
    this.#inFlight = undefined;
  }

  passTime(ms: number): void {
    const endMs = this.#nowMs + ms;
    for (;;) {
      const [next] = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs);
      if (next === undefined || next.dueMs > endMs) break;
      this.#timers.delete(next);
      this.#nowMs = next.dueMs;
      next.run();
    }
    this.#nowMs = endMs;
  }

  #runSoon(): void {
    const due = this.#soon;
    this.#soon = [];
    for (const run of due) run();
  }

  /** Runs everything that does not wait for the disk or a timer. */
  async settle(): Promise<void> {
    for (let turn = 0; turn < 10; turn += 1) {
      for (let step = 0; step < 20; step += 1) await Promise.resolve();
      this.#runSoon();
    }
  }
}
