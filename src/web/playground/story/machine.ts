// One machine in a story: a persistent disk, and a process that runs the production core and can crash and restart.

import {
  ConfChangeError,
  type ConfigInput,
  type ConfState,
  decodeConfChange,
  type Entry,
  EntryType,
  type LogIndex,
  MemoryStorage,
  type Message,
  NO_LIMIT,
  type NodeId,
  newSnapshot,
  RawNode,
  type Ready,
  type TraceEvent,
} from "../../../raft/core/index.js";
import { checkInvariants } from "../../../raft/core/raft/invariants.js";
import { minOf } from "../../../raft/core/types.js";

/** Receives a node's decision after the input that caused it. `cause` is set if that input was a message. */
export type DecisionListener = (node: RawNode, event: TraceEvent, cause: Message | undefined) => void;

export class Machine {
  #node: RawNode | undefined;
  /** Written, but perhaps not durable. */
  #written: Disk;
  readonly #config: ConfigInput;
  #durable: Disk;
  /** Stored, and not yet known to be durable. */
  #unsynced: Ready[] = [];
  #toApply: Entry[] = [];
  #decisions: TraceEvent[] = [];
  /** If true, the disk completes writes only on an explicit sync. */
  isDiskSlow = false;

  constructor(
    members: Partial<Pick<ConfState, "voters" | "learners">>,
    config: ConfigInput,
    private readonly onDecision: DecisionListener,
  ) {
    this.#durable = Disk.of(members);
    this.#written = this.#durable.copy();
    this.#config = {
      ...config,
      trace: (event) => {
        this.#decisions.push(event);
        config.trace?.(event);
      },
    };
    this.start();
  }

  get id(): NodeId {
    return this.#config.id;
  }

  get isUp(): boolean {
    return this.#node !== undefined;
  }

  /** @throws if the machine is down */
  get node(): RawNode {
    if (this.#node === undefined) throw new Error(`node ${this.id} is down: \`restart ${this.id}\` first`);
    return this.#node;
  }

  /** The disk as the core reads it, including unsynced writes. */
  get disk(): Disk {
    return this.#written;
  }

  /** The number of Readys that are not yet synced to disk. */
  get unsyncedCount(): number {
    return this.#unsynced.length;
  }

  /** Passes an input to the node, then checks the invariants and reports the decisions. */
  act(input: (node: RawNode) => unknown, cause?: Message): void {
    const { node } = this;
    input(node);
    checkInvariants(node.raft);
    for (const event of this.#decisions.splice(0)) this.onDecision(node, event, cause);
  }

  /** Takes the Ready and stores it without syncing. */
  store(): Ready {
    const { node } = this;
    const ready = node.ready();
    this.#written.write(ready);
    node.advanceAppendAsync(ready);
    if (ready.snapshot !== undefined) node.advanceApplyTo(this.#written.applied);
    this.#unsynced.push(ready);
    this.#toApply.push(...ready.committedEntries);
    return ready;
  }

  /**
   * Syncs all stored Readys, or only those up to the number `upTo`.
   * @returns the messages that may now be sent
   */
  sync(upTo = Number.POSITIVE_INFINITY): Message[] {
    const done = this.#unsynced.filter((ready) => ready.number <= upTo);
    this.#unsynced = this.#unsynced.slice(done.length);
    const last = done.at(-1);
    if (last === undefined) return [];
    for (const ready of done) this.#durable.write(ready);
    this.act((node) => node.onPersistReady(last.number));
    for (const entry of this.#toApply.splice(0)) this.#apply(entry);
    return done.flatMap((ready) => ready.persistedMessages);
  }

  #apply(entry: Entry): void {
    let confState: ConfState | undefined;
    if (entry.entryType !== EntryType.EntryNormal) {
      const change = decodeConfChange(entry.entryType, entry.data);
      this.act((node) => {
        try {
          confState = node.applyConfChange(change);
        } catch (error) {
          if (!(error instanceof ConfChangeError)) throw error;
          // Every node reaches the same result, so the entry changes nothing.
          this.#config.trace?.({ type: "confChangeRefused", index: entry.index, because: error.message });
        }
      });
    }
    this.#written.apply(entry.index, confState);
    // A leader may be allowed to apply ahead of its own disk.
    if (entry.index <= this.#durable.storage.lastIndex()) this.#durable.apply(entry.index, confState);
    this.act((node) => node.advanceApplyTo(entry.index));
  }

  /** @throws if the entries are not applied or not durable */
  compact(index: LogIndex): void {
    const applied = minOf(this.#written.applied, this.#durable.applied);
    if (index > applied) throw new Error(`node ${this.id} has only applied entries up to ${applied}`);
    for (const { storage } of [this.#written, this.#durable]) storage.compact(index);
  }

  /** Simulates a power cut. Unsynced writes are lost. */
  crash(): void {
    this.#node = undefined;
    this.#unsynced = [];
    this.#toApply = [];
    this.#written = this.#durable.copy();
  }

  start(): void {
    const { storage, applied } = this.#written;
    this.#node = new RawNode({ ...this.#config, applied }, storage);
    this.act(() => {});
  }
}

/** The storage of one machine in a story. Each machine has two: one that its core reads, and one with what would survive a power cut. */
class Disk {
  private constructor(
    readonly storage: MemoryStorage,
    /** The last index that the state machine has applied. */
    public applied: LogIndex,
  ) {}

  /** Creates a disk with these members. Without members, it is the disk of a node that waits to be added. */
  static of(members: Partial<Pick<ConfState, "voters" | "learners">>): Disk {
    if (members.voters === undefined) return new Disk(new MemoryStorage(), 0n);
    return new Disk(MemoryStorage.withConfState(members), 1n);
  }

  write({ snapshot, entries, hardState }: Ready): void {
    if (snapshot !== undefined) {
      this.storage.applySnapshot(snapshot);
      this.apply(snapshot.metadata?.index ?? 0n, undefined);
    }
    this.storage.append(entries);
    if (hardState !== undefined) this.storage.setHardState(hardState);
  }

  /** Records the applied index, and the membership if it changed. */
  apply(index: LogIndex, confState: ConfState | undefined): void {
    this.applied = index;
    this.storage.setApplied(index);
    if (confState !== undefined) this.storage.setConfState(confState);
  }

  copy(): Disk {
    const { storage, applied } = this;
    const { hardState, confState } = storage.initialState();
    const first = storage.firstIndex();
    const last = storage.lastIndex();
    const copy = new MemoryStorage();
    if (first > 1n) copy.applySnapshot(newSnapshot(first - 1n, storage.term(first - 1n), confState));
    copy.append(storage.entries(first, last + 1n, NO_LIMIT, { canAsync: false, purpose: "other" }));
    copy.setHardState(hardState);
    copy.setConfState(confState);
    copy.setApplied(applied);
    return new Disk(copy, applied);
  }
}
