// Drives one RawNode the way an embedder must, with a storage that persists immediately.

import { type ConfState, type Entry, EntryType, type Message } from "../../gen/eraftpb_pb.js";
import { decodeConfChange } from "../../raft/core/confchange/conf-change.js";
import type { MemoryStorage } from "../../raft/core/log/memory-storage.js";
import type { RawNode } from "../../raft/core/raw-node.js";
import type { ReadState } from "../../raft/core/ready.js";
import type { NodeId, StateRole, StepOutcome } from "../../raft/core/types.js";

/** Selects messages. */
export type MessageFilter = (message: Message) => boolean;

/** A `RawNode` with its storage, and a record of what it has committed, read and sent. */
export class RawTestNode {
  /** The committed entries that the node has handed out, in order. Entries covered by a received snapshot are missing. */
  readonly committed: Entry[] = [];
  /** The responses to `readIndex`, in order. */
  readonly readStates: ReadState[] = [];
  /** The membership after each applied change. */
  readonly confStates: ConfState[] = [];
  /** While false, committed entries are not applied until `applyCommitted` is called. */
  autoApply = true;
  #outbox: Message[] = [];
  #unapplied: Entry[] = [];

  constructor(
    readonly node: RawNode,
    readonly storage: MemoryStorage,
  ) {}

  get id(): NodeId {
    return this.node.id;
  }

  get role(): StateRole {
    return this.node.raft.role.kind;
  }

  /** The messages that this node has sent and that are still in flight. */
  get messages(): readonly Message[] {
    this.settle();
    return [...this.#outbox];
  }

  /** Ticks this node only. */
  tick(ticks = 1): void {
    for (let count = 0; count < ticks; count += 1) this.node.tick();
  }

  propose(data: Uint8Array | string): StepOutcome {
    return this.node.propose(
      new Uint8Array(),
      typeof data === "string" ? new TextEncoder().encode(data) : data,
    );
  }

  /** Returns the committed commands as text. */
  committedData(): string[] {
    return this.committed
      .filter(({ entryType, data }) => entryType === EntryType.EntryNormal && data.length > 0)
      .map(({ data }) => new TextDecoder().decode(data));
  }

  /** Handles every `Ready`: persists it, applies its committed entries and queues its messages. */
  settle(): void {
    const { node, storage } = this;
    while (node.hasReady()) {
      const ready = node.ready();
      if (ready.snapshot !== undefined) storage.applySnapshot(ready.snapshot);
      storage.append(ready.entries);
      if (ready.hardState !== undefined) storage.setHardState(ready.hardState);
      pushAll(this.readStates, ready.readStates);
      const light = node.advanceAppend(ready);
      if (light.commitIndex !== undefined) storage.commitTo(light.commitIndex);
      pushAll(this.#outbox, [...ready.messages, ...ready.persistedMessages, ...light.messages]);
      const entries = [...ready.committedEntries, ...light.committedEntries];
      pushAll(this.committed, entries);
      pushAll(this.#unapplied, entries);
      if (this.autoApply) this.applyCommitted();
    }
  }

  /** Applies all committed entries that the node has handed out. */
  applyCommitted(): void {
    for (const entry of this.#unapplied.splice(0)) {
      if (entry.entryType !== EntryType.EntryNormal) this.applyConfChange(entry);
    }
    this.node.advanceApply();
  }

  /** Applies one membership change and stores the result. */
  applyConfChange(entry: Entry): ConfState {
    const confState = this.node.applyConfChange(decodeConfChange(entry.entryType, entry.data));
    this.storage.setConfState(confState);
    this.confStates.push(confState);
    return confState;
  }

  /** Removes and returns the selected messages in flight. Default: all of them. */
  takeMessages(select: MessageFilter = () => true): Message[] {
    const taken = new Set(this.messages.filter(select));
    this.#outbox = this.#outbox.filter((message) => !taken.has(message));
    return [...taken];
  }
}

/** `push(...items)` overflows the stack at about 100,000 items. */
function pushAll<T>(target: T[], items: readonly T[]): void {
  for (const item of items) target.push(item);
}
