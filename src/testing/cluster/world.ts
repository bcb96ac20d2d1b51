// The environment that the nodes of a test cluster share: simulated time, a network and a source of randomness.

import { SKIPPED_OUTCOME } from "../../database/ledger/entry-format.js";
import { type Entry, EntryType } from "../../gen/eraftpb_pb.js";
import { RuntimeLimitExceeded } from "../../protocol/apply-errors.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { NO_BYTES } from "../../raft/core/messages.js";
import { type LogIndex, maxOf, type NodeId } from "../../raft/core/types.js";
import type { ApplyGuard } from "../../raft/runtime/apply/apply-guard.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Receipts } from "../../raft/runtime/receipts/receipts.js";
import { MemoryNetwork } from "../memory-network.js";
import { ProcessClock } from "../time/process-clock.js";
import { Random } from "../time/random.js";
import { Process } from "../time/scheduler.js";
import { Trace } from "../time/trace.js";
import { VirtualTime } from "../time/virtual-time.js";
import { RepeatedWrites, type SendWrite } from "./repeated-writes.js";

/** The wall-clock time at which every test cluster starts. */
export const START_TIME_MS = Date.UTC(2030, 0, 1);
const DEFAULT_MAX_TICKS = 3_000;

export type SendCommand = (input: unknown, options: CommandOptions | undefined) => Promise<unknown>;

export class World {
  readonly time = new VirtualTime();
  /** Unlike the clock of a node, this one survives every crash. */
  readonly clock = new ProcessClock(this.time, new Process("test", this.time), 0);
  readonly network = new MemoryNetwork(this.clock);
  readonly trace = new Trace();
  readonly guard = new SharedGuard();
  readonly repeatedWrites = new RepeatedWrites();
  readonly running = new Map<NodeId, RaftNode>();
  /** The receipts of each node, as of its last start. */
  readonly receipts = new Map<NodeId, Receipts>();
  /** The newest command format that each node could read when it last started. */
  readonly newestFormats = new Map<NodeId, number>();
  /** How far the wall clock of a node is ahead, if it is wrong. */
  readonly clockOffsetsMs = new Map<NodeId, number>();
  /** The nodes that report a version without stamps, as 0.15.0 does. */
  readonly lackingStamps = new Set<NodeId>();
  readonly random: Random;
  /** Sends every typed command. */
  aroundCommand = (
    _name: string,
    input: unknown,
    options: CommandOptions | undefined,
    send: SendCommand,
  ): Promise<unknown> => send(input, options);
  /** Wraps the function by which a node writes to a state machine of the user's own. */
  aroundWrite = (send: SendWrite): SendWrite => send;
  /** Receives the exceptions of `whileLeader` tasks, which a node only logs. */
  onTaskError: (error: unknown) => void = () => {};
  onMigrationError: (error: unknown) => void = () => {};

  constructor(
    readonly seed: number,
    readonly tickIntervalMs: number,
  ) {
    this.random = new Random(seed);
  }

  /** The simulated wall-clock time, in milliseconds since 1970. */
  get now(): number {
    return START_TIME_MS + Math.floor(this.time.nowMs);
  }

  wallClockMs(id: NodeId): number {
    return this.now + (this.clockOffsetsMs.get(id) ?? 0);
  }

  note(source: string, event: string): void {
    this.trace.at(this.time.nowMs);
    this.trace.add(source, event);
  }

  /** Advances the time until `work` has settled, and returns its result. */
  async run<T>(work: PromiseLike<T>, maxTicks = DEFAULT_MAX_TICKS): Promise<T> {
    let isSettled = false;
    const promise = Promise.resolve(work);
    const settled = (): void => {
      isSettled = true;
    };
    promise.then(settled, settled);
    await this.until(() => isSettled, "the promise is still pending", maxTicks);
    return promise;
  }

  /** Advances the time until `condition` holds. @throws Error that starts with `problem` and lists the status of each node. */
  async until(condition: () => boolean, problem: string, maxTicks = DEFAULT_MAX_TICKS): Promise<void> {
    if (await this.time.advanceUntil(condition, maxTicks * this.tickIntervalMs)) return;
    const nodes = [...this.running.values()].map((node) => {
      const { id, state, role, term, leaderId, commit, applied } = node.status();
      return `  node ${id}: ${state} ${role}, term ${term}, leader ${leaderId ?? "unknown"}, commit ${commit}, applied ${applied}`;
    });
    throw new Error([`${problem} after ${maxTicks} ticks (seed ${this.seed})`, ...nodes].join("\n"));
  }

  /** Returns the leader that a majority of the voters can reach and follows, if there is one. */
  leader(): RaftNode | undefined {
    return this.running.values().find((leader) => {
      if (!leader.isLeader) return false;
      const { voters } = leader.membership;
      const followers = voters.filter((id) => {
        const node = this.running.get(id);
        const isReachable = id === leader.id || this.network.connects(id, leader.id);
        return isReachable && node?.leaderId === leader.id && node.term === leader.term;
      });
      return 2 * followers.length > voters.length;
    });
  }
}

export function addressOf(id: NodeId): string {
  return `node-${id}.test:7001`;
}

/**
 * Skips a command that exceeds a limit of the runtime, as the members of a real group do. All nodes of a test cluster share one guard, so
 * they need no protocol to agree.
 */
class SharedGuard implements ApplyGuard {
  readonly hold = undefined;
  /** If false, the node fails instead. */
  maySkip = true;
  readonly #skipped = new Set<LogIndex>();
  #applied: LogIndex = 0n;

  admits(batch: readonly Entry[]): boolean {
    return !batch.some((entry) => this.#isSkipped(entry));
  }

  apply(batch: readonly Entry[], apply: (entries: readonly Entry[]) => Promise<number>): Promise<number> {
    return apply(this.withoutSkipped(batch));
  }

  applied(index: LogIndex): void {
    this.#applied = maxOf(this.#applied, index);
  }

  /** A command that another node has applied fails this one, which shows the test that the handler is near the limit. */
  holdsAfter(error: unknown): boolean {
    if (!(error instanceof RuntimeLimitExceeded)) return false;
    if (this.maySkip && error.index > this.#applied) this.#skipped.add(error.index);
    return this.#skipped.has(error.index);
  }

  resultOfSkipped(index: LogIndex): Uint8Array | undefined {
    return this.#skipped.has(index) ? Buffer.from(SKIPPED_OUTCOME) : undefined;
  }

  wake(): void {}

  withoutSkipped(entries: readonly Entry[]): readonly Entry[] {
    return entries.map((entry) => (this.#isSkipped(entry) ? { ...entry, data: NO_BYTES } : entry));
  }

  #isSkipped({ index, entryType }: Entry): boolean {
    return entryType === EntryType.EntryNormal && this.#skipped.has(index);
  }
}
