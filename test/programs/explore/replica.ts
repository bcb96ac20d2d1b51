// One real `RawNode` in the loop that the storage contract describes. The replica does not send, flush or apply by itself. It
// returns that work as tasks, so that the search decides when each happens.

import {
  type ConfState,
  decodeConfChange,
  type Entry,
  EntryType,
  type HardState,
  MemoryStorage,
  type Message,
  newConfState,
  newHardState,
  RawNode,
  type ReadState,
  type Ready,
  type Snapshot,
} from "../../../src/raft/core/index.js";
import { snapshotPosition } from "../../../src/raft/core/messages.js";
import { mayJump } from "../../../src/raft/core/raft/election/jump.js";
import { passesForkGuard, snapshotOfJump } from "./jumps.js";
import type { Scenario } from "./scenarios.js";

/** Index 1 is the bootstrap's. */
export const FIRST_INDEX = 2;

/** What survives a crash. */
export interface Disk {
  readonly hardState: HardState;
  /** That of a jump. The entries follow it. */
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly Entry[];
  readonly applied: bigint;
  readonly confState: ConfState;
}

/** A message to send, a write to flush, or committed entries to apply. */
export type Work = Message | "flush" | "apply";

export type Input = (replica: Replica) => void;

export interface Output {
  readonly work: Work[];
  readonly reads: ReadState[];
}

interface Write extends Pick<Ready, "number" | "snapshot" | "entries" | "hardState"> {
  readonly persistedMessages: Message[];
}

export function bootstrappedDisk({ voters, learners = [] }: Scenario): Disk {
  const confState = newConfState({ voters: voters.map(BigInt), learners: learners.map(BigInt) });
  return { hardState: newHardState(1n, 0n, 1n), snapshot: undefined, entries: [], applied: 1n, confState };
}

export class Replica {
  readonly node: RawNode;
  /** The writes that the storage serves but the disk lacks, oldest first. */
  readonly writes: Write[] = [];
  /** Scenarios decide when a node campaigns, so random timeouts would only multiply the states. */
  randomInt = (min: number, _max: number): number => min;
  private readonly storage: MemoryStorage;
  /** The snapshot that the log begins with, and the one that the state machine has restored. */
  snapshot: Snapshot | undefined;
  restored: Snapshot | undefined;
  private readonly unapplied: (Entry | Snapshot)[] = [];
  /** A hard state that changes only the commit index waits for the next write. */
  private deferred: HardState | undefined = undefined;
  private output: Output = { work: [], reads: [] };

  constructor(
    readonly scenario: Scenario,
    readonly id: number,
    public disk: Disk,
  ) {
    this.storage = MemoryStorage.withConfState(disk.confState);
    this.install(disk.snapshot);
    this.restored = disk.snapshot;
    this.storage.append(disk.entries);
    this.storage.setHardState(disk.hardState);
    this.node = new RawNode(
      {
        id: BigInt(id),
        applied: disk.applied,
        randomInt: (min, max) => this.randomInt(min, max),
        // Without these two, a campaign can succeed at any point, and not only after a timeout.
        preVote: false,
        checkQuorum: false,
        fastFollowerReads: true,
        emptyProbeRetries: true,
        ...scenario.config,
      },
      this.storage,
    );
  }

  handle(input: Input): Output {
    input(this);
    this.takeAll();
    const { output } = this;
    this.output = { work: [], reads: [] };
    return output;
  }

  /** Receives a message, flushes the oldest write, or applies the oldest entry. */
  perform(work: Work): void {
    if (work === "flush") this.flush();
    else if (work === "apply") this.apply();
    else if (!this.scenario.jumps || passesForkGuard(this.node, work, this.disk.confState, this.restored))
      this.node.step(work);
  }

  /** Whether the group has yet to jump, as far as this node knows. It then appends no command. */
  get mustJump(): boolean {
    return this.scenario.jumps === true && this.restored === undefined;
  }

  jump(): void {
    const { node } = this;
    if (!this.mustJump || !mayJump(node.raft)) return;
    node.restoreAsLeader(snapshotOfJump(node, this.disk.confState));
    this.takeAll();
    node.resumeLeadership();
  }

  private install(snapshot: Snapshot | undefined): void {
    if (snapshot === undefined) return;
    this.snapshot = snapshot;
    this.storage.applySnapshot(snapshot);
    this.storage.snapshot = () => snapshot;
  }

  private takeAll(): void {
    while (this.node.hasReady()) this.take(this.node.ready());
  }

  private take(ready: Ready): void {
    const { number, snapshot, entries, hardState = this.deferred, mustSync } = ready;
    const { work, reads } = this.output;
    work.push(...ready.messages);
    reads.push(...ready.readStates);
    this.install(snapshot);
    this.storage.append(entries);
    this.node.advanceAppendAsync(ready);
    this.deferred = mustSync ? undefined : hardState;
    if (mustSync) {
      this.writes.push({ number, snapshot, entries, hardState, persistedMessages: [] });
      work.push("flush");
    }
    (this.writes.at(-1)?.persistedMessages ?? work).push(...ready.persistedMessages);
    for (const entry of ready.committedEntries) {
      this.unapplied.push(entry);
      work.push("apply");
    }
  }

  private flush(): void {
    const write = this.writes.shift();
    if (write === undefined) throw new Error("there is nothing to flush");
    const { snapshot } = write;
    if (snapshot !== undefined) {
      this.disk = { ...this.disk, snapshot, entries: [], applied: snapshotPosition(snapshot).index };
      this.unapplied.push(snapshot);
      this.output.work.push("apply");
    }
    this.disk = {
      ...withEntries(this.disk, write.entries),
      hardState: write.hardState ?? this.disk.hardState,
    };
    this.node.onPersistReady(write.number);
    this.output.work.push(...write.persistedMessages);
  }

  private apply(): void {
    const entry = this.unapplied.shift();
    if (entry === undefined) throw new Error("there is nothing to apply");
    if (!("entryType" in entry)) {
      this.restored = entry;
      this.node.advanceApplyTo(snapshotPosition(entry).index);
      return;
    }
    const confState =
      entry.entryType === EntryType.EntryNormal
        ? this.disk.confState
        : this.node.applyConfChange(decodeConfChange(entry.entryType, entry.data));
    if (!this.scenario.replaysLog && entry.index > this.disk.applied)
      this.disk = { ...this.disk, applied: entry.index, confState };
    this.node.advanceApplyTo(entry.index);
  }
}

export function withEntries(disk: Disk, entries: readonly Entry[]): Disk {
  const [first] = entries;
  if (first === undefined) return disk;
  return { ...disk, entries: [...disk.entries.filter(({ index }) => index < first.index), ...entries] };
}
