// A log that groups its writes, defers those that it may, runs out of space and fails. It asserts the promises of `DurableLog`.

import type { Snapshot } from "../../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../../src/gen/records/raft_pb.js";
import type { LogIndex } from "../../../../src/raft/core/types.js";
import type { LogWrite, SpaceState, SpaceWatch } from "../../../../src/raft/runtime/ports/log.js";
import { MemoryLog, type MemoryLogOptions } from "../../../../src/testing/memory-log.js";
import { toError } from "../../../../src/util/thrown.js";
import type { Run } from "./run.js";

export class AwkwardLog extends MemoryLog {
  readonly space: { -readonly [Key in keyof SpaceWatch]: SpaceWatch[Key] } = {
    state: "ok",
    watch: (listener) => {
      const watch = this.run.hold("the watch of the space");
      this.#spaceChanged = (state) => watch.isHeld() && listener(state);
      return () => watch.isHeld() && watch.release();
    },
  };
  #spaceChanged: (state: SpaceState) => void = () => {};
  #flushed: Promise<void> = Promise.resolve();
  #isFlushQueued = false;

  /** @param recoverableIndex the last index that the state's disk or the latest snapshot holds */
  constructor(
    private readonly run: Run,
    options: MemoryLogOptions,
    private readonly recoverableIndex: () => LogIndex,
  ) {
    super(options);
    this.held = true;
    const { flush } = this.receipts;
    Object.assign(this.receipts, { flush: () => this.#write(flush) });
  }

  /** A log need not report it, except for ours, which alone store receipts. */
  override get installedSnapshot(): Snapshot | undefined {
    return this.run.world.hasKeys || this.run.random.chance(0.5) ? super.installedSnapshot : undefined;
  }

  setSpace(state: SpaceState): void {
    this.space.state = state;
    this.space.isLogLarge = this.run.random.chance(0.3);
    this.space.isLogNearLimit = this.space.isLogLarge && this.run.random.chance(0.5);
    this.#spaceChanged(state);
  }

  override append(write: LogWrite): Promise<void> {
    const { run, storage } = this;
    const before = storage.initialState().hardState;
    const { snapshot, entries, hardState = before, mustSync } = write;
    run.called(
      "log",
      `append ${entries.length} entries, commit ${hardState.commit}, snapshot ${snapshot?.metadata?.index}`,
    );
    run.require(hardState.commit >= before.commit, "the commit index never goes back");
    run.require((entries[0]?.index ?? Infinity) > before.commit, "a committed entry is never replaced");
    const keepsVote = hardState.term === before.term && hardState.vote === before.vote;
    const isOnlyCommit = snapshot === undefined && entries.length === 0 && keepsVote;
    run.require(mustSync || isOnlyCommit, "only a commit index is written without mustSync");
    // MemoryLog throws at a gap and at a term that goes back, which fails the node.
    return this.#write(() => super.append(write), mustSync);
  }

  override saveMembership(record: MembershipRecord): Promise<void> {
    this.run.called("log", `saveMembership ${record.index}`);
    return this.#write(() => super.saveMembership(record));
  }

  override compact(index: LogIndex): Promise<void> {
    const { run, storage } = this;
    run.called("log", `compact ${index}`);
    run.world.judge.count("compact");
    run.require(index >= storage.firstIndex() && index <= storage.lastIndex(), "compact is within the log");
    run.require(
      index <= this.recoverableIndex(),
      "the state or a snapshot holds the compacted entries durably",
    );
    return this.#write(() => super.compact(index));
  }

  async compactFile(): Promise<boolean> {
    this.run.called("log", "compactFile");
    await this.run.step("compactFile");
    return this.run.random.chance(0.5);
  }

  override async close(): Promise<void> {
    await this.run.close("log");
    await this.#flushed;
    await super.close();
  }

  /** Keeps some of the writes in flight, as a crash does. */
  keepSome(): void {
    this.release(this.run.random.int(0, this.waiting.length + 1));
  }

  #write(perform: () => Promise<void>, mustSync = true): Promise<void> {
    const before = this.membership.index;
    const written = perform();
    this.run.require(this.membership.index >= before, "the membership never goes back");
    if (mustSync && !this.#isFlushQueued) {
      this.#isFlushQueued = true;
      this.#flushed = this.#flushed.then(() => this.#flush());
    }
    return written;
  }

  async #flush(): Promise<void> {
    const { run } = this;
    this.#isFlushQueued = false;
    const count = this.waiting.length;
    try {
      await run.step("append");
      this.release(count);
    } catch (error) {
      this.fail(toError(error));
      this.release();
      run.clock.soon(() =>
        run.require(run.node?.status().state !== "running", "a failed write stops the node"),
      );
    }
  }
}
