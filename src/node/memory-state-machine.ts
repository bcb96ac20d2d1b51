// A state machine out of plain data and three functions: keeps the index, pins and restores snapshots, and has the log compacted
// up to them.

import type { LogIndex } from "../core/types.js";
import { messageOf } from "../util/thrown.js";
import type { Command, StateMachine, StateMachineSnapshot } from "./ports.js";

/**
 * A state that every node holds in memory. Its methods answer at once, never with a promise, and depend on nothing but the
 * state and what they are given: no clock, no chance, no settings. Then it is the same on every node.
 */
export interface MemoryState {
  /**
   * Changes the state by one command, whose memory it may keep; returns what the writer gets. A command that makes no sense
   * gets an answer that says so. After a throw the state cannot be trusted: the node stops (`fatal`), as does every
   * other when it comes to this command, so that none differs from another. With a program that bears the command
   * they go on where they stopped: nothing is lost.
   */
  apply(command: Buffer): Uint8Array | string | undefined;
  /** The whole state. It is made between two commands: what takes long holds the node up. */
  snapshot(): Uint8Array | string;
  /** Puts what `snapshot` returned, here or on another node, into the place of the state. */
  restore(snapshot: Buffer): void;
  /** Answers `RaftClientService.Read`, and changes nothing. Programs that embed the node read the state itself. */
  query?(query: Buffer): Uint8Array | string | undefined;
  /** False: no caller waits on this node for what `apply` does, so that followers may hear of it later. See `StateMachine`. */
  readonly isWatched?: boolean | undefined;
}

const CHUNK_BYTES = 1024 * 1024;

/** States that belong to a node, or did: what they hold is not blank. */
const taken = new WeakSet<MemoryState>();

export class MemoryStateMachine<S extends MemoryState = MemoryState> implements StateMachine {
  readonly inMemory = true;
  readonly durableIndex = 0n;
  readonly query?: NonNullable<StateMachine["query"]>;
  #appliedIndex: LogIndex = 0n;

  /** @throws TypeError for a state that was given to another one before, or lacks a function */
  constructor(readonly state: S) {
    for (const name of ["apply", "snapshot", "restore"] as const) {
      if (typeof state[name] !== "function")
        throw new TypeError(`a state in memory needs a function ${name}`);
    }
    if (taken.has(state)) {
      throw new TypeError(
        "this state was given to a node before, and is not blank: make a new one for every start, as in `() => new MemoryStateMachine(new State())`",
      );
    }
    taken.add(state);
    if (state.query !== undefined) {
      this.query = (query) => ownBytes(state.query?.(Buffer.from(query)), "query");
    }
  }

  get appliedIndex(): LogIndex {
    return this.#appliedIndex;
  }

  get isWatched(): boolean | undefined {
    return this.state.isWatched;
  }

  apply(commands: readonly Command[], appliedIndex: LogIndex): readonly Uint8Array[] {
    const answers = commands.map((command) => this.#applyOne(command));
    this.#appliedIndex = appliedIndex;
    return answers;
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const state = this.state.snapshot();
    // Not an empty state: a forgotten `return` would have the log compacted without a state.
    if (state === undefined) throw new TypeError("snapshot must return the whole state, not undefined");
    const bytes = ownBytes(state, "snapshot");
    return {
      appliedIndex: this.#appliedIndex,
      write: async (sink) => {
        for (let offset = 0; offset < bytes.length; offset += CHUNK_BYTES) {
          await sink(bytes.subarray(offset, offset + CHUNK_BYTES));
        }
      },
      release: () => {},
    };
  }

  async restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of body) chunks.push(chunk);
    const restored: unknown = this.state.restore(Buffer.concat(chunks));
    // An async function passes for one that returns nothing. Commands must not be applied to the old state meanwhile.
    if (restored instanceof Promise) await restored;
    this.#appliedIndex = appliedIndex;
  }

  async close(): Promise<void> {}

  #applyOne({ data, index }: Command): Uint8Array {
    try {
      // A copy: entries share memory, and a machine that kept a few bytes of it would keep all.
      return ownBytes(this.state.apply(Buffer.from(data)), "apply");
    } catch (error) {
      const why = messageOf(error);
      throw new Error(
        `the state threw at the command with index ${index}: ${why}. Every node stops there: answer such commands instead, and start the nodes again`,
        { cause: error },
      );
    }
  }
}

/** A copy, so that the state may go on changing what it returned. */
function ownBytes(value: unknown, from: string): Uint8Array {
  if (value === undefined) return new Uint8Array();
  if (typeof value === "string" || value instanceof Uint8Array) return Buffer.from(value);
  const got = value instanceof Promise ? "a promise" : typeof value;
  throw new TypeError(`${from} must return bytes or text at once, not ${got}`);
}
