import { isDeepStrictEqual } from "node:util";
import { deserialize, serialize } from "node:v8";
import { runInNewContext, runInThisContext } from "node:vm";
import * as fc from "fast-check";
import { expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineMachine } from "../../../../src/database/index.js";
import { encodeValue } from "../../../../src/database/protocol/values/plain-data.js";
import type { StateMachine } from "../../../../src/raft/runtime/ports/state-machine.js";
import { propertyRuns } from "../../../support/property.js";
import { copyState, inChunks, snapshotOf, standalone } from "../../support.js";
import { EDITS, edit, editor, initial } from "./edits.js";

/** The encoding shows what `toEqual` ignores: the order of keys, and which objects are shared. */
const textOf = (state: unknown): string => encodeValue(state);

const anySteps = fc.array(fc.tuple(fc.nat(EDITS.length - 1), fc.integer({ min: -3, max: 4 })), {
  maxLength: 12,
});

async function contentsOf(stateMachine: StateMachine): Promise<unknown[]> {
  const contents = await stateMachine.contents?.();
  const records = [...((await contents?.records) ?? [])];
  contents?.release?.();
  return records;
}

test("a program gives the same state on a plain object, through the journal, across rollbacks and across snapshots", async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(anySteps, anySteps), { maxLength: 5 }), async (history) => {
      const model = initial();
      const [direct, rolledBack, restored] = [
        await standalone(editor),
        await standalone(editor),
        await standalone(editor),
      ];
      for (const [kept, undone] of history) {
        const results = encodeValue(edit(model, kept));
        expect(encodeValue(await direct.queries.edit(kept))).toBe(results);
        await expect(rolledBack.commands.undo(undone)).rejects.toMatchObject({ code: "undone" });
        await rolledBack.queries.edit(undone);
        await copyState(restored.stateMachine, restored.stateMachine);
        const contents: unknown[] = [];
        for (const { commands, stateMachine } of [direct, rolledBack, restored]) {
          expect(encodeValue(await commands.keep(kept))).toBe(results);
          expect(textOf(stateMachine.state)).toBe(encodeValue(model, { isStrict: true }));
          contents.push(await contentsOf(stateMachine));
        }
        expect(contents.slice(1)).toEqual([contents[0], contents[0]]);
      }
    }),
    propertyRuns(150),
  );
});

test("a scan lists the state at which it began, while commands continue", async () => {
  await fc.assert(
    fc.property(anySteps, fc.array(anySteps, { maxLength: 8 }), async (first, meanwhile) => {
      const { commands, stateMachine } = await standalone(editor);
      await commands.keep(first);
      const expected = await contentsOf(stateMachine);
      const contents = await stateMachine.contents();
      expect(contents?.release).toBeDefined();
      const listed: unknown[] = [];
      const pending = [...meanwhile];
      await commands.keep(pending.pop() ?? []);
      for (const record of (await contents?.records) ?? []) {
        listed.push(record);
        await commands.keep(pending.pop() ?? []);
      }
      expect(listed).toEqual(expected);
    }),
    propertyRuns(100),
  );
});

test("no edit changes the state through an object that has outlived its handler", async () => {
  let leaked = initial();
  const leak = (state: typeof leaked): void => {
    leaked = state;
  };
  const { commands, stateMachine } = await standalone(
    defineMachine({ initial, commands: { leak: { apply: leak } } }),
  );
  await commands.leak();
  for (const kind of EDITS.keys()) {
    try {
      edit(leaked, [[kind, 1]]);
    } catch (error) {
      expect(String(error)).toContain("only inside a command handler");
    }
    expect(textOf(stateMachine.state)).toBe(textOf(initial()));
  }
});

test.each<[string, (value: unknown, expected: unknown) => boolean]>([
  ["structuredClone", (value, expected) => textOf(structuredClone(value)) === textOf(expected)],
  ["v8.serialize", (value, expected) => isDeepStrictEqual(deserialize(serialize(value)), expected)],
  ["isDeepStrictEqual", (value, expected) => isDeepStrictEqual(value, expected)],
  ["isDeepStrictEqual with swapped arguments", (value, expected) => isDeepStrictEqual(expected, value)],
])(
  "%s takes any part of the state, in a reader and in a query that goes on to change it",
  async (_, isSame) => {
    type Field = keyof ReturnType<typeof initial>;
    const machine = defineMachine({
      initial,
      commands: {},
      queries: {
        check(state, field: Field) {
          const result = isSame(state[field], initial()[field]);
          (state.list as unknown[]).reverse();
          return result;
        },
      },
    });
    const { queries, stateMachine } = await standalone(machine);
    for (const field of Object.keys(initial()) as Field[]) {
      const inQuery = await queries.check(field);
      const inReader = isSame(stateMachine.state[field], initial()[field]);
      expect({ field, inQuery, inReader }).toEqual({ field, inQuery: true, inReader: true });
    }
    expect(textOf(stateMachine.state)).toBe(textOf(initial()));
  },
);

test("a query may sort the state without changing it, and returns a copy", async () => {
  const machine = defineMachine({
    initial: { queue: [3, 1] },
    commands: {},
    queries: {
      smallest: (state) => {
        expectTypeOf(state).toEqualTypeOf<{ readonly queue: readonly number[] }>();
        return (state.queue as number[]).sort()[0];
      },
      all: (state) => state.queue,
    },
  });
  const { queries } = await standalone(machine);
  expect(await queries.smallest()).toBe(1);
  expectTypeOf(await queries.all()).toEqualTypeOf<number[]>();
  (await queries.all()).pop();
  expect(await queries.all()).toEqual([3, 1]);
});

test("the state shares nothing with a constant, and a handler does not change it through the state", async () => {
  const DEFAULTS = { tags: ["new"], seen: new Map([[0, Uint8Array.of(0)]]) };
  const machine = defineMachine({
    initial: { users: {} as Record<string, typeof DEFAULTS> },
    commands: {
      tag: {
        input: z.string(),
        apply({ users }, name, { reject }) {
          users[name] ??= { ...DEFAULTS };
          users[name].tags.push(name);
          users[name].seen.get(0)?.fill(7);
          return name === "x" ? reject("no") : users[name].tags;
        },
      },
    },
  });
  const { commands } = await standalone(machine);
  await expect(commands.tag("x")).rejects.toThrow("no");
  expect([await commands.tag("a"), await commands.tag("b"), await commands.tag("a")]).toEqual([
    ["new", "a"],
    ["new", "b"],
    ["new", "a", "a"],
  ]);
  expect(DEFAULTS).toEqual({ tags: ["new"], seen: new Map([[0, Uint8Array.of(0)]]) });
});

test("a linked list that is deeper than the call stack survives commands, snapshots and queries", async () => {
  type Link = { next: Link | undefined };
  const machine = defineMachine({
    initial: { head: undefined as Link | undefined },
    commands: {
      grow: {
        apply(state) {
          for (let count = 0; count < 20_000; count += 1) state.head = { next: state.head };
        },
      },
    },
    queries: { head: (state) => state.head },
  });
  const [leader, follower] = [await standalone(machine), await standalone(machine)];
  await leader.commands.grow();
  await copyState(leader.stateMachine, follower.stateMachine);
  let length = 0;
  for (let link = await follower.queries.head(); link !== undefined; link = link.next) length += 1;
  expect(length).toBe(20_000);
});

const holder = defineMachine({
  // Otherwise each snapshot would repeat all earlier values.
  changeHistory: { maxChanges: 1 },
  initial: () => ({ value: undefined as unknown, byName: {} as Record<string, { n: number }> }),
  commands: {
    set: { input: z.unknown(), apply: (state, value) => (state.value = value) },
    count: {
      input: z.string(),
      apply: ({ byName }, name) => {
        byName[name] ??= { n: 0 };
        byName[name].n += 1;
        return byName[name].n;
      },
    },
  },
});

test("any plain value survives as input, result and snapshot", async () => {
  const [leader, follower] = [await standalone(holder), await standalone(holder)];
  const key = fc.constantFrom("a", "1", "$", "v", "__proto__", "constructor", "toJSON");
  const options = {
    key,
    maxDepth: 3,
    maxKeys: 3,
    withBigInt: true,
    withDate: true,
    withMap: true,
    withSet: true,
    withNullPrototype: true,
  };
  const value = fc.oneof(
    fc.anything(options),
    fc.uint8Array(),
    fc.constantFrom("\ud800", '{"$":', Buffer.of(1)),
  );
  await fc.assert(
    fc.property(value, async (given) => {
      const result = await leader.commands.set(given);
      await copyState(leader.stateMachine, follower.stateMachine);
      expect({ result, restored: follower.stateMachine.state.value }).toEqual({
        result: given,
        restored: given,
      });
    }),
    propertyRuns(200),
  );
});

const BUILT_INS = `({
  object: { a: [1] }, map: new Map([[1, new Set([2])]]), bytes: Uint8Array.of(3), date: new Date(4),
})`;

test.each<[string, () => unknown]>([
  ["another realm", () => runInNewContext(BUILT_INS)],
  ["fake timers", () => vi.useFakeTimers({ toFake: ["Date"] }) && runInThisContext(BUILT_INS)],
  ["a fake system time", () => vi.setSystemTime(0) && runInThisContext(BUILT_INS)],
])("the built-in objects of %s are plain data", async (_, create) => {
  const expected = textOf(runInThisContext(BUILT_INS));
  const machine = defineMachine({
    initial: { values: [] as unknown[] },
    commands: { store: { input: z.unknown(), apply: ({ values }, input) => values.push(input, create()) } },
    queries: { all: ({ values }) => values },
  });
  const { commands, queries, stateMachine } = await standalone(machine);
  onTestFinished(() => void vi.useRealTimers());
  await commands.store(create());
  vi.useRealTimers();
  await queries.all();
  await copyState(stateMachine, stateMachine);
  expect((await queries.all()).map(textOf)).toEqual([expected, expected]);
});

/** Calls a method that the types, or this runtime, do not have. */
const invoke = (object: object, name: string, ...args: unknown[]): unknown =>
  Reflect.apply(Reflect.get(object, name), object, args);

test("the newer methods of a Map or Set change the state, and are rolled back", async () => {
  // A native method under another name stands for one that a later runtime adds.
  for (const [prototype, value] of [
    [Map.prototype, Map.prototype.set],
    [Set.prototype, Set.prototype.add],
  ] as const) {
    Object.defineProperty(prototype, "future", { value, configurable: true });
    onTestFinished(() => void Reflect.deleteProperty(prototype, "future"));
  }
  const machine = defineMachine({
    initial: { lists: new Map([["old", [0]]]), set: new Set([0]) },
    commands: {
      change: {
        input: z.boolean(),
        apply({ lists, set }, isKept, { reject }) {
          for (const key of ["old", "a"]) (invoke(lists, "getOrInsert", key, []) as number[]).push(1);
          for (const key of ["old", "b"])
            (invoke(lists, "getOrInsertComputed", key, () => []) as number[]).push(2);
          const isChained = invoke(lists, "future", "c", [3]) === lists && invoke(set, "future", 4) === set;
          return isKept ? isChained : reject("undone");
        },
      },
    },
  });
  const { commands, stateMachine } = await standalone(machine);
  await expect(commands.change(false)).rejects.toThrow("undone");
  expect(stateMachine.state).toEqual({ lists: new Map([["old", [0]]]), set: new Set([0]) });
  expect(await commands.change(true)).toBe(true);
  expect([...stateMachine.state.lists]).toEqual(Object.entries({ old: [0, 1, 2], a: [1], b: [2], c: [3] }));
  expect([...stateMachine.state.set]).toEqual([0, 4]);
  const released = await standalone(machine, { format: 2 });
  await expect(released.commands.change(true)).rejects.toMatchObject({ name: "CommandFailed" });
});

test("in format 1, a new Map or Set that is built from the state holds the state's own objects", async () => {
  const machine = defineMachine({
    initial: { all: [{ n: 1 }], byName: new Map<string, { n: number }>(), chosen: new Set<{ n: number }>() },
    commands: {
      index: {
        apply(state) {
          state.byName = new Map(state.all.map((item) => ["first", item]));
          state.chosen = new Set(state.all);
        },
      },
    },
  });
  const { commands, stateMachine } = await standalone(machine, { format: 1 });
  await commands.index();
  expect(stateMachine.state.byName.get("first")).toBe(stateMachine.state.all[0]);
  expect([...stateMachine.state.chosen].map((item) => stateMachine.state.all.indexOf(item))).toEqual([0]);
});

test("a key named __proto__ does not reach Object.prototype", async () => {
  const { commands } = await standalone(holder);
  expect([await commands.count("__proto__"), await commands.count("__proto__")]).toEqual([1, 2]);
  expect({}).not.toHaveProperty("n");
});

test.each<[string, unknown]>([
  ["a function", () => {}],
  ["an instance of RegExp", { nested: [/a/] }],
  ["an instance of Promise", new Map([[1, Promise.resolve()]])],
  ["an iterator", new Map().values()],
  ["a frozen object", Object.freeze({})],
  ["an array with gaps", { nested: new Array(2) }],
  ["an instance of Stack", new (class Stack extends Array {})()],
  ["an instance of Bits", new (class Bits extends Uint8Array {})()],
  ["an instance of Day", new (class Day extends Date {})(0)],
  ["an instance of a class", Object.create(Object.create(null))],
  [
    "the getter or setter total",
    {
      get total() {
        return 1;
      },
    },
  ],
  ["the non-enumerable property hidden", Object.defineProperty({}, "hidden", { value: 1 })],
  ["a symbol", { [Symbol.iterator]: 1 }],
  ["the match of a regular expression", /a/.exec("a")],
  ["properties of its own", Object.assign(new Map(), { name: "a" })],
  ["properties of its own", Object.assign(Buffer.of(1), { name: "a" })],
])("a command that stores %s fails, so that snapshots keep working", async (description, value) => {
  const machine = defineMachine({
    initial: { value: 0 as unknown },
    commands: {
      store: {
        apply: (state) => {
          state.value = value;
        },
      },
    },
  });
  const { commands, stateMachine } = await standalone(machine);
  await expect(commands.store()).rejects.toMatchObject({
    name: "CommandFailed",
    message: expect.stringContaining(description),
  });
  expect(stateMachine.state).toEqual({ value: 0 });
});

test.each<[string, (list: unknown[]) => unknown]>([
  ["an index beyond its end", (list) => (list[3] = 1)],
  ["a greater length", (list) => (list.length = 3)],
  ["delete", (list) => delete list[0]],
  ["delete and shift", (list) => delete list[1] && list.shift()],
])("a command that leaves a gap in an array by %s fails", async (_, change) => {
  const machine = defineMachine({
    initial: { list: [1, 2] },
    commands: { change: { apply: ({ list }) => change(list) } },
  });
  const { commands, stateMachine } = await standalone(machine);
  await expect(commands.change()).rejects.toThrow("an array with gaps");
  expect(stateMachine.state).toStrictEqual({ list: [1, 2] });
});

const release = (fields: Record<string, number>) =>
  defineMachine({
    initial: fields,
    commands: {
      spend: { apply: (state) => (state["credit"] = (state["credit"] ?? 0) - 1) },
      drop: { input: z.string(), apply: (state, name) => delete state[name] },
    },
  });

test.each([1, 2])(
  "a changed initial state only adds its new fields, after a replay or a restore, in format %i",
  async (format) => {
    const older = await standalone(release({ credit: 100, trial: 1 }), { format });
    await older.commands.spend();
    await older.commands.drop("trial");
    const next = release({ credit: 50, trial: 2, added: 3 });
    const [replayed, restored] = [await standalone(next, { format }), await standalone(next, { format })];
    await older.replayInto(replayed.stateMachine);
    await copyState(older.stateMachine, restored.stateMachine);
    for (const { stateMachine } of [replayed, restored])
      expect(stateMachine.state).toEqual({ credit: 99, added: 3 });
  },
);

test("a new field gets the same value on all replicas, whichever program they run, and stays deleted", async () => {
  const older = await standalone(release({ credit: 100 }));
  await older.commands.spend();
  const [one, other] = [
    await standalone(release({ added: 1, credit: 0 })),
    await standalone(release({ added: 2, credit: 0 })),
  ];
  for (const { stateMachine } of [one, other]) await copyState(older.stateMachine, stateMachine);
  await one.commands.spend();
  for (const { stateMachine } of [older, other]) await one.replayInto(stateMachine, 1);
  for (const { stateMachine } of [older, one, other])
    expect(textOf(stateMachine.state)).toBe('{"credit":98,"added":1}');
  await one.commands.drop("added");
  await copyState(one.stateMachine, other.stateMachine);
  await other.commands.spend();
  expect(other.stateMachine.state).toEqual({ credit: 97 });
});

test("an initial state that is too large for the log asks for a snapshot", async () => {
  const { commands, stateMachine } = await standalone(
    defineMachine({
      initial: { text: "x".repeat(2 ** 21) },
      commands: { size: { apply: ({ text }) => text.length } },
    }),
  );
  expect([await commands.size(), await stateMachine.needsSnapshot]).toEqual([2 ** 21, undefined]);
});

test("snapshot and restore can omit and rebuild derived data", async () => {
  const machine = defineMachine({
    initial: () => ({ names: ["a"], index: new Set(["stale"]) }),
    snapshot: (state) => state.names,
    restore: (names) => ({ names, index: new Set(names) }),
    commands: {},
  });
  const { stateMachine } = await standalone(machine);
  await copyState(stateMachine, stateMachine);
  expect(stateMachine.state).toEqual({ names: ["a"], index: new Set(["a"]) });
});

test("with a restore function, a new field gets the value in the log, and an omitted one stays absent", async () => {
  const withRestore = (added: Record<string, number>) =>
    defineMachine({
      initial: (): Record<string, number> => ({ cache: 0, ...added }),
      restore: ({ cache: _, ...others }) => others,
      commands: { count: { apply: (state) => state["count"] } },
    });
  const older = await standalone(withRestore({}));
  await older.commands.count();
  const [one, other] = [
    await standalone(withRestore({ count: 1 })),
    await standalone(withRestore({ count: 2 })),
  ];
  for (const { stateMachine } of [one, other]) await copyState(older.stateMachine, stateMachine);
  await copyState(other.stateMachine, other.stateMachine);
  expect(await one.commands.count()).toBe(1);
  await one.replayInto(other.stateMachine, 1);
  for (const { stateMachine } of [one, other]) expect(stateMachine.state).toEqual({ count: 1 });
});

test("a snapshot may be split at any byte", async () => {
  const [leader, follower] = [await standalone(holder), await standalone(holder)];
  await leader.commands.set("größe 😀");
  const body = await snapshotOf(leader.stateMachine);
  for (let size = 1; size <= 16; size += 1) {
    await follower.stateMachine.restore(1n, inChunks(body, size));
    expect(body.equals(await snapshotOf(follower.stateMachine))).toBe(true);
  }
});

test("a truncated, extended or foreign snapshot is refused and the state stays", async () => {
  const { commands, stateMachine } = await standalone(holder);
  const body = await snapshotOf(stateMachine);
  await commands.set("kept");
  for (const [bytes, message] of [
    [body.subarray(0, -1), "truncated"],
    [Buffer.concat([body, Buffer.of(0)]), "data after its end"],
    [Buffer.from('{"total":1}'), "not written by a typed machine"],
  ] as const) {
    await expect(stateMachine.restore(9n, inChunks(bytes))).rejects.toThrow(message);
  }
  expect([stateMachine.state.value, stateMachine.appliedIndex]).toEqual(["kept", 1n]);
});
