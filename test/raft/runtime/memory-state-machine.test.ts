// Compares an in-memory state with a plain list of its commands. Covers snapshots that are written long after they are pinned,
// and buffers that the state or the node reuses.

import { Readable } from "node:stream";
import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { reject } from "../../../src/database/handlers/reject.js";
import type { LogIndex } from "../../../src/raft/core/types.js";
import { type MemoryState, MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import type { StateMachineSnapshot } from "../../../src/raft/runtime/ports/state-machine.js";
import { propertyRuns } from "../../support/property.js";

const MIB = 1024 * 1024;

/** Keeps the buffers that it is given, of one byte each, and returns the same buffer every time. */
class Bytes implements MemoryState {
  readonly #returned = Buffer.alloc(256);
  #kept: Buffer[] = [];

  get content(): readonly number[] {
    return [...Buffer.concat(this.#kept)];
  }

  apply(command: Buffer): Uint8Array {
    this.#kept.push(command);
    return this.#returned.subarray(0, command.copy(this.#returned));
  }

  /** Reversed, so that a later query overwrites the buffer with different bytes. */
  snapshot(): Uint8Array {
    return this.query().reverse();
  }

  restore(snapshot: Buffer): void {
    this.#kept = [snapshot.reverse()];
  }

  query(): Uint8Array {
    return this.#returned.subarray(0, Buffer.concat(this.#kept).copy(this.#returned));
  }
}

interface Pinned {
  readonly snapshot: StateMachineSnapshot;
  readonly index: LogIndex;
  readonly content: readonly number[];
}

async function bodyOf({ write }: StateMachineSnapshot): Promise<readonly Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  await write(async (chunk) => {
    chunks.push(chunk.slice());
  });
  return chunks;
}

async function* streamOf(chunks: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  yield* chunks;
}

test("a snapshot holds the state at the time it was pinned", async () => {
  const step = fc.oneof(
    { weight: 4, arbitrary: fc.array(fc.nat(255), { maxLength: 3 }) },
    { weight: 2, arbitrary: fc.constant("pin" as const) },
    { weight: 1, arbitrary: fc.constantFrom("restore here" as const, "restore elsewhere" as const) },
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 24 }), async (steps) => {
      let machine = new MemoryStateMachine(new Bytes());
      let content: readonly number[] = [];
      let index = 0n;
      const pinned: Pinned[] = [];
      const outputs: (readonly [Uint8Array | undefined, readonly number[]])[] = [];
      for (const action of steps) {
        if (action === "pin") pinned.push({ snapshot: await machine.snapshot(), index, content });
        else if (typeof action === "string") {
          const last = pinned.at(-1);
          if (last === undefined) continue;
          if (action === "restore elsewhere") machine = new MemoryStateMachine(new Bytes());
          await machine.restore(last.index, streamOf(await bodyOf(last.snapshot)));
          ({ content, index } = last);
        } else {
          const commands = action.map((byte, at) => ({
            index: index + BigInt(at + 1),
            term: 1n,
            data: Uint8Array.of(byte),
          }));
          // Entries without a command count, too.
          index += BigInt(action.length + 1);
          const results = machine.apply(commands, index);
          expect(results).toHaveLength(action.length);
          for (const [at, byte] of action.entries()) outputs.push([results[at], [byte]]);
          for (const { data } of commands) data.fill(0);
          content = [...content, ...action];
        }
        outputs.push([await machine.query?.(new Uint8Array()), content]);
        expect(machine.state.content).toEqual(content);
        expect(machine.appliedIndex).toBe(index);
      }
      for (const [output, expected] of outputs) expect([...(output ?? [])]).toEqual(expected);
      for (const { snapshot, ...then } of pinned) {
        expect(snapshot.appliedIndex).toBe(then.index);
        expect([...Buffer.concat(await bodyOf(snapshot)).reverse()]).toEqual(then.content);
      }
    }),
    propertyRuns(60),
  );
});

test.each([0, 1, MIB - 1, MIB, MIB + 1, 2 * MIB + 5])(
  "a state of %i bytes is restored whole",
  async (size) => {
    const whole = Buffer.alloc(size);
    for (let at = 0; at < size; at += 1_000) whole[at] = at / 1_000;
    let restored: Uint8Array = new Uint8Array();
    const keeper: MemoryState = {
      apply: () => undefined,
      snapshot: () => whole,
      restore: (snapshot) => {
        restored = snapshot;
      },
    };
    const machine = new MemoryStateMachine(keeper);
    const chunks = await bodyOf(await machine.snapshot());
    expect(chunks.every(({ length }) => length <= MIB)).toBe(true);
    await machine.restore(7n, streamOf(chunks));
    expect(whole.equals(restored)).toBe(true);
  },
);

test("a snapshot() that returns nothing fails instead of saving an empty state", async () => {
  const state = { apply: () => undefined, snapshot: () => JSON.stringify(undefined), restore: () => {} };
  await expect(new MemoryStateMachine(state).snapshot()).rejects.toThrow(
    "snapshot must return the whole state",
  );
});

test("an async restore() is awaited, and its error is passed on", async () => {
  const restore = async () => {
    throw new Error("not a snapshot");
  };
  const machine = new MemoryStateMachine({ apply: () => undefined, snapshot: () => "", restore });
  await expect(machine.restore(7n, streamOf([]))).rejects.toThrow("not a snapshot");
  expect(machine.appliedIndex).toBe(0n);
});

test.each(["apply", "snapshot", "restore"])("a state without the method %s is refused at once", (name) => {
  const state = { apply: () => undefined, snapshot: () => "", restore: () => {}, [name]: undefined };
  const make = () => Reflect.construct(MemoryStateMachine, [state]);
  expect(make).toThrow(`an in-memory state must have the method ${name}`);
});

test("a state cannot be used by two nodes", () => {
  const state = new Bytes();
  expect(new MemoryStateMachine(state).inMemory).toBe(true);
  expect(() => new MemoryStateMachine(state)).toThrow(/already used by a node/);
});

test.each<[string, () => unknown, string | RegExp]>([
  ["nothing", () => undefined, ""],
  ["text", () => "grün", "grün"],
  ["a number", () => 7, /index 5: apply must synchronously return bytes or a string, not number/],
  ["a promise", async () => "late", /index 5: .* not a promise/],
])("the result is converted or rejected when apply() returns %s", (_, apply, expected) => {
  const machine = new MemoryStateMachine(Object.assign(new Bytes(), { apply }));
  const output = () => Buffer.concat(machine.apply([{ index: 5n, term: 1n, data: Uint8Array.of(1) }], 5n));
  if (typeof expected === "string") expect(output().toString()).toBe(expected);
  else expect(output).toThrow(expected);
});

const blank = (): MemoryState => ({ apply: () => undefined, snapshot: () => "", restore: () => {} });

test("an error from the state becomes the cause of the fatal error", () => {
  const cause = new RangeError("too much");
  const apply = () => {
    throw cause;
  };
  const machine = new MemoryStateMachine({ ...blank(), apply });
  expect(() => machine.apply([{ index: 5n, term: 1n, data: Uint8Array.of(1) }], 6n)).toThrow(
    expect.objectContaining({ cause, message: expect.stringContaining("index 5: too much") }),
  );
  expect(machine.appliedIndex).toBe(0n);
});

test("nothing is durable, and query and isWatched follow the state", () => {
  const state = { ...blank(), isWatched: false };
  const machine = new MemoryStateMachine(state);
  machine.apply([], 7n);
  expect([machine.durableIndex, machine.query, machine.isWatched]).toEqual([0n, undefined, false]);
  state.isWatched = true;
  expect(machine.isWatched).toBe(true);
});

test.each([3_000, 20_000])("a command of %d bytes keeps no other memory alive", (bytes) => {
  const apply = vi.fn<MemoryState["apply"]>();
  const data = new Uint8Array(2 * bytes).fill(7, bytes).subarray(bytes);
  new MemoryStateMachine({ ...blank(), apply }).apply([{ index: 1n, term: 1n, data }], 1n);
  const [command] = apply.mock.lastCall ?? [];
  expect(command).toEqual(Buffer.from(data));
  expect(command?.buffer.byteLength).toBe(bytes);
});

test("small commands that a state keeps stay intact, and cannot be transferred with each other", () => {
  const kept: Buffer[] = [];
  const machine = new MemoryStateMachine({ ...blank(), apply: (command) => void kept.push(command) });
  const given = Array.from({ length: 200 }, (_, at) => Buffer.alloc(1 + 7 * at, at));
  const results = machine.apply(
    given.map((data, at) => ({ index: BigInt(at + 1), term: 1n, data })),
    200n,
  );
  for (const shared of [kept[0], results[0]])
    expect(() => structuredClone(shared, { transfer: [shared?.buffer as ArrayBuffer] })).toThrow();
  expect(Buffer.concat(kept).equals(Buffer.concat(given))).toBe(true);
  expect(kept.filter(({ byteOffset }) => byteOffset % 8 !== 0)).toEqual([]);
});

test("a state is given a copy of a query", async () => {
  const query = Uint8Array.of(1, 2);
  const machine = new MemoryStateMachine({ ...blank(), query: (given) => given.reverse() });
  expect([...((await machine.query?.(query)) ?? [])]).toEqual([2, 1]);
  expect([...query]).toEqual([1, 2]);
});

test("writing a snapshot waits for its sink, and fails with it", async () => {
  const { write } = await new MemoryStateMachine({
    ...blank(),
    snapshot: () => Buffer.alloc(MIB + 1),
  }).snapshot();
  const sink = vi.fn(() => Promise.reject(new Error("no space")));
  await expect(write(sink)).rejects.toThrow("no space");
  expect(sink).toHaveBeenCalledOnce();
});

test("a state's command formats reach the runtime, even after it replaces them", () => {
  const formats = (allowed: number) => ({
    newest: 2,
    allowed,
    allow: (format: number) => Uint8Array.of(format),
  });
  const state = Object.assign(new Bytes(), { commandFormats: formats(1) });
  const { commandFormats } = new MemoryStateMachine(state);
  state.commandFormats = formats(2);
  expect([commandFormats?.newest, commandFormats?.allowed, commandFormats?.allow(2)]).toEqual([
    2,
    2,
    Uint8Array.of(2),
  ]);
});

const applyOne = (machine: MemoryStateMachine, text: string): string => {
  const index = machine.appliedIndex + 1n;
  return String(machine.apply([{ index, term: 1n, data: Buffer.from(text) }], index)[0]);
};
const restoreText = (machine: MemoryStateMachine, text: string): Promise<void> =>
  machine.restore(9n, Readable.from([Buffer.from(text)]));

describe("a restore that returns a value", () => {
  const stateWith = (restore: (this: { text: string }, snapshot: Buffer) => unknown) => ({
    text: "",
    apply(command: Buffer): string {
      this.text += command;
      return this.text;
    },
    snapshot(): string {
      return this.text;
    },
    restore,
  });

  test.for<[string, (snapshot: Buffer) => unknown, string]>([
    ["at a start", String, ""],
    ["in a promise", async (snapshot) => String(snapshot), ""],
    ["on a follower that has applied commands", String, "a"],
  ])("fails %s, if it leaves the state unchanged", async ([, restore, before]) => {
    const machine = new MemoryStateMachine(stateWith(restore));
    if (before !== "") applyOne(machine, before);
    await restoreText(machine, before);
    await expect(restoreText(machine, "ab")).rejects.toThrow("assign the value to the state");
  });

  test("works if it assigns the state too", async () => {
    const machine = new MemoryStateMachine(
      stateWith(function (snapshot) {
        return Object.assign(this, { text: String(snapshot) });
      }),
    );
    await restoreText(machine, "ab");
    expect(applyOne(machine, "c")).toBe("abc");
  });
});

describe("a state that consists only of functions", () => {
  const SHARED = "share one state";
  let modules = 0;

  /** Returns a factory whose functions have a text of their own, as those of another program do. */
  function factoryOver(
    variableOf: () => { text: string },
    stamp = (): string => "",
  ): () => MemoryStateMachine {
    modules += 1;
    const source = `module ${modules}`;
    return () => {
      const variable = variableOf();
      const apply = (command: Buffer): string => {
        variable.text += command;
        return variable.text;
      };
      return new MemoryStateMachine({
        apply: Object.assign(apply, { toString: () => source }),
        snapshot: () => `${variable.text}@${stamp()}`,
        restore: (snapshot) => {
          variable.text = String(snapshot).replace(/@.*/, "");
        },
      });
    };
  }

  function sharedFactory(): () => MemoryStateMachine {
    const variable = { text: "" };
    return factoryOver(() => variable);
  }

  test("fails at its first change if another machine has the same variable, and undoes that change", async () => {
    const open = sharedFactory();
    const [first, second, third] = [open(), open(), open()];
    await second.close();
    expect(applyOne(third, "")).toBe("");
    expect(() => applyOne(third, "a")).toThrow(SHARED);
    await expect(restoreText(third, "b@")).rejects.toThrow(SHARED);
    await third.close();
    expect(applyOne(first, "c")).toBe("c");
  });

  test("is refused if its variable has the data of an open machine, which keeps them", async () => {
    const open = sharedFactory();
    const first = open();
    await open().close();
    applyOne(first, "a");
    expect(open).toThrow(SHARED);
    expect(applyOne(first, "b")).toBe("ab");
  });

  test("begins blank after a closed machine has used its variable", async () => {
    const open = sharedFactory();
    for (const command of ["a", "b", "c"]) {
      await using machine = open();
      expect(applyOne(machine, command)).toBe(command);
    }
  });

  test("begins with what the program has put into its variable since the last machine was closed", async () => {
    const variable = { text: "" };
    const open = factoryOver(() => variable);
    for (const seed of ["a", "b", "b", "c"]) {
      variable.text = seed;
      await using machine = open();
      expect(applyOne(machine, "!")).toBe(`${seed}!`);
    }
    expect(applyOne(open(), "?")).toBe("c?");
  });

  test.for(["open", "closed"])(
    "keeps its own variable that equals that of another %s machine",
    async (other) => {
      const seeds = ["", "a"];
      const open = factoryOver(() => ({ text: seeds.shift() ?? "" }));
      const first = open();
      applyOne(first, "a");
      if (other === "closed") await first.close();
      expect([applyOne(open(), "b"), applyOne(first, "c")]).toEqual(["ab", "ac"]);
    },
  );

  test("is not taken for shared because the time in its snapshots passes", () => {
    const times = [0, 0, 0, 0];
    const open = factoryOver(
      () => ({ text: "" }),
      () => String(times.shift() ?? 1),
    );
    const [first, second] = [open(), open()];
    expect([applyOne(first, ""), applyOne(first, "a"), applyOne(second, "b")]).toEqual(["", "a", "b"]);
  });
});

test("the failure of a state that throws a rejection names the rejection", () => {
  const state = new Bytes();
  state.apply = () => {
    throw reject("busy", "try later");
  };
  const commands = [{ index: 2n, term: 1n, data: Buffer.of(1) }];
  expect(() => new MemoryStateMachine(state).apply(commands, 2n)).toThrow('reject("busy", "try later")');
});
