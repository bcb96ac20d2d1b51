// An embedder's Ready loop, cut into steps. Each step does nothing unless the manual allows it now, so any sequence of them is a
// correct loop, and other inputs may come between any two.

import {
  ConfChangeError,
  type ConfigInput,
  type ConfState,
  decodeConfChange,
  type Entry,
  EntryType,
  type LogIndex,
  type Message,
  RawNode,
  type Ready,
  type Snapshot,
} from "../../../../src/raft/core/index.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { bytes, text } from "../../../support/test-node.js";
import type { Disk } from "./disks.js";

const MAX_OPEN_READYS = 4;

export interface Surroundings {
  readonly random: Random;
  send(messages: readonly Message[]): void;
  /** Reports a fact that must be the same on every node. */
  agree(fact: string, value: string): void;
  count(event: string): void;
}

export class Loop {
  raft: RawNode;
  /** The applied commands. */
  state = "";
  applied: LogIndex = 0n;
  /** The last index that the disk has a state for. */
  saved: LogIndex = 0n;
  toStore: Ready[] = [];
  toPersist: { readonly ready: Ready; readonly flush: () => void }[] = [];
  toApply: (Entry | Snapshot)[] = [];

  constructor(
    readonly config: ConfigInput,
    readonly disk: Disk,
    private readonly world: Surroundings,
  ) {
    this.raft = new RawNode(config, disk.storage);
  }

  take(): void {
    if (this.toStore.length + this.toPersist.length >= MAX_OPEN_READYS || !this.raft.hasReady()) return;
    const ready = this.raft.ready();
    this.world.send(ready.messages);
    this.toStore.push(ready);
    if (ready.snapshot !== undefined) this.toApply.push(ready.snapshot);
    this.toApply.push(...ready.committedEntries);
  }

  store(): void {
    const ready = this.toStore.shift();
    if (ready !== undefined) this.toPersist.push({ ready, flush: this.disk.store(ready) });
  }

  reportStored(): void {
    if (this.toPersist.length > 0) this.raft.advanceAppendAsync(this.world.random.pick(this.toPersist).ready);
  }

  /** Flushes one or more Readys, and reports that in one of the three ways. */
  persist(): void {
    const { random } = this.world;
    const done = this.toPersist.splice(0, 1 + random.int(0, this.toPersist.length));
    const last = done.at(-1);
    if (last === undefined) return;
    last.flush();
    for (const { ready } of done) this.world.send(ready.persistedMessages);
    if (random.chance(0.5)) {
      this.raft.onPersistReady(last.ready.number);
      return;
    }
    const more =
      this.toApply.length === 0 ? this.raft.advance(last.ready) : this.raft.advanceAppend(last.ready);
    this.world.send(more.messages);
    this.toApply.push(...more.committedEntries);
  }

  apply(): void {
    const next = this.toApply.shift();
    if (next === undefined) return;
    if (next.$typeName === "eraftpb.Entry") this.#applyEntry(next);
    else this.#restore(next);
    this.world.agree(`the state at ${this.applied}`, this.state);
  }

  reportApplied(): void {
    if (this.toApply.length === 0) this.raft.advanceApply();
    else this.raft.advanceApplyTo(this.applied);
    if (this.toApply.length > 0 || this.raft.snap() !== undefined) return;
    const { applied, confState } = this.raft.status();
    this.world.agree(`the membership at ${applied}`, membersOf(confState));
  }

  compact(): void {
    this.disk.compact(this.saved);
  }

  crash(): void {
    const snapshot = this.disk.crash?.(this.world.random);
    if (snapshot === undefined) return;
    this.#restore(snapshot);
    this.saved = this.applied;
    this.restart(this.applied);
  }

  restart(applied: LogIndex): void {
    [this.toStore, this.toPersist, this.toApply] = [[], [], []];
    this.raft = new RawNode({ ...this.config, applied }, this.disk.storage);
  }

  /** Takes the steps of one Ready without a pause, except that applying may wait. */
  turn(applies = true): void {
    this.take();
    while (this.toStore.length > 0) this.store();
    while (this.toPersist.length > 0) this.persist();
    if (!applies) return;
    while (this.toApply.length > 0) this.apply();
    this.reportApplied();
  }

  #restore(snapshot: Snapshot): void {
    this.state = text(snapshot.data);
    this.applied = snapshot.metadata?.index ?? 0n;
    this.disk.restored?.(snapshot);
  }

  #applyEntry(entry: Entry): void {
    const confState = entry.entryType === EntryType.EntryNormal ? undefined : this.#applyChange(entry);
    if (confState === undefined) this.state += text(entry.data);
    this.applied = entry.index;
    this.saved = entry.index;
    this.disk.save(entry.index, bytes(this.state), confState);
  }

  #applyChange({ index, entryType, data }: Entry): ConfState {
    this.world.count(index < this.raft.status().firstIndex ? "overtaken changes" : "changes");
    try {
      return this.raft.applyConfChange(decodeConfChange(entryType, data));
    } catch (error) {
      if (!(error instanceof ConfChangeError)) throw error;
      this.state += "!";
      return this.raft.status().confState;
    }
  }
}

function membersOf({ voters, votersOutgoing, learners, learnersNext }: ConfState): string {
  return [voters, votersOutgoing, learners, learnersNext].join("|");
}
