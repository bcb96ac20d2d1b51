// The machines and folders of one case. It calls a machine as a node does, and checks what must hold for every call.

import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual, types } from "node:util";
import type { StateMachine, StateMachineSnapshot } from "../../raft/runtime/ports.js";
import { drainMicrotasks } from "../time/microtasks.js";

export interface Subject {
  open(dir: string): StateMachine | Promise<StateMachine>;
  readonly commands: readonly Uint8Array[];
  compare?(machine: StateMachine): unknown;
}

/** A state at an index, as a snapshot's body and as the data that is compared. */
export interface State {
  readonly index: bigint;
  readonly body: Buffer;
  readonly view: unknown;
}

/** The index after `count` commands. Index 1 is the bootstrap of a group. */
export function indexAfter(count: number): bigint {
  return BigInt(count + 1);
}

export class Bench {
  readonly all: number;
  readonly half: number;
  /** Whether a snapshot has passed a chunk to its sink after `write` had resolved. */
  hasLateChunk = false;
  readonly #dirs = new Map<StateMachine, string>();

  constructor(
    private readonly subject: Subject,
    private readonly root: string,
  ) {
    this.all = subject.commands.length;
    this.half = Math.floor(this.all / 2);
  }

  folder(): string {
    return mkdtempSync(join(this.root, "machine-"));
  }

  async open(dir = this.folder()): Promise<StateMachine> {
    const machine = await this.subject.open(dir);
    assert(
      typeof machine?.close === "function",
      "open must return a StateMachine. Wrap a MemoryState in MemoryStateMachine",
    );
    this.#dirs.set(machine, dir);
    assert(typeof machine.appliedIndex === "bigint", "appliedIndex must be a bigint, such as 0n");
    return machine;
  }

  /** Returns a new machine that has applied the first `count` commands. */
  async after(count: number, dir = this.folder()): Promise<StateMachine> {
    const machine = await this.open(dir);
    assert(
      machine.appliedIndex === 0n,
      "a machine in an empty folder must be at index 0n: keep all files in that folder",
    );
    await this.advance(machine, indexAfter(0));
    await this.apply(machine, 0, count);
    return machine;
  }

  async reopen(machine: StateMachine): Promise<StateMachine> {
    const dir = this.#dirs.get(machine);
    await this.close(machine);
    return this.open(dir);
  }

  async close(machine: StateMachine): Promise<void> {
    if (this.#dirs.delete(machine)) await machine.close();
  }

  async closeAll(): Promise<void> {
    await Promise.allSettled([...this.#dirs.keys()].map((machine) => this.close(machine)));
  }

  async advance(machine: StateMachine, index: bigint): Promise<void> {
    await machine.apply([], index);
    assert(
      machine.appliedIndex === index,
      "apply must set appliedIndex to its second argument, also without commands",
    );
  }

  /** Applies the commands from `start` up to, but not including, `end` in one call, unless that returns early. */
  async apply(
    machine: StateMachine,
    start: number,
    end: number,
    maxResultBytes = 2 ** 20,
  ): Promise<Buffer[]> {
    if (start === end) return [];
    const originals = this.subject.commands.slice(start, end);
    const batch = originals.map((data, at) => ({
      index: indexAfter(start + at + 1),
      term: 2n,
      data: Buffer.from(data),
    }));
    const copies = batch.map(({ data }) => data);
    const results = await machine.apply(batch, indexAfter(end), maxResultBytes);
    assert(
      isDeepStrictEqual(copies, originals),
      "apply has modified a command's data, which the log shares: copy it first",
    );
    assert(
      Array.isArray(results) && results.every(types.isUint8Array),
      "apply must return an array of Uint8Arrays",
    );
    const reached = start + results.length;
    assert(
      reached > start && reached <= end && machine.appliedIndex === indexAfter(reached),
      `apply must return one result for each command and advance to the last, but got ${end - start} commands up to index ` +
        `${indexAfter(end)}, returned ${results.length} results and is at index ${machine.appliedIndex}`,
    );
    return [
      ...results.map((result) => Buffer.from(result)),
      ...(await this.apply(machine, reached, end, maxResultBytes)),
    ];
  }

  async restore(machine: StateMachine, { index, body }: State, chunks = chunksOf(body)): Promise<void> {
    await machine.restore(index, chunks);
    const { done } = await chunks.next();
    assert(done, "restore has returned before the end of the body: read all of its chunks");
    assert(machine.appliedIndex === index, "restore must set appliedIndex to its first argument");
  }

  /** Writes a snapshot and releases it. */
  async bodyOf(snapshot: StateMachineSnapshot): Promise<Buffer> {
    const chunks: Buffer[] = [];
    let hasResolved = false;
    try {
      await snapshot.write(async (chunk) => {
        this.hasLateChunk ||= hasResolved;
        chunks.push(Buffer.from(chunk));
        await drainMicrotasks();
      });
      hasResolved = true;
      await drainMicrotasks();
      return Buffer.concat(chunks);
    } finally {
      snapshot.release();
    }
  }

  async stateOf(machine: StateMachine): Promise<State> {
    const snapshot = await machine.snapshot();
    const index = snapshot.appliedIndex;
    const body = await this.bodyOf(snapshot);
    assert(
      index === machine.appliedIndex,
      "a snapshot's appliedIndex must be that of the machine, as a bigint",
    );
    const { compare } = this.subject;
    return { index, body, view: compare === undefined ? body : structuredClone(await compare(machine)) };
  }

  async has(machine: StateMachine, ...candidates: readonly (State | undefined)[]): Promise<boolean> {
    const { view } = await this.stateOf(machine);
    return candidates.some(
      (state) => state?.index === machine.appliedIndex && isDeepStrictEqual(view, state.view),
    );
  }
}

/** Cuts a body at other places than those at which it was written. */
export async function* chunksOf(body: Buffer, count = 7): AsyncGenerator<Buffer> {
  const size = Math.ceil(body.length / count);
  for (let start = 0; start < body.length; start += size)
    yield Buffer.from(body.subarray(start, start + size));
}
