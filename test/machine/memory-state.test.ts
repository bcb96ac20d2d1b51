import fc from "fast-check";
import { expect, test } from "vitest";
import { z } from "zod";
import { defineMachine } from "../../src/machine/index.js";
import { propertyRuns } from "../support/property.js";
import { copyState, inChunks, snapshotOf, standalone } from "./support.js";

interface Item {
  n: number;
  next?: Item | undefined;
}

function initial() {
  const shared: Item = { n: 1 };
  return {
    list: [shared, { n: 2 }, { n: 3 }] as Item[],
    map: new Map<number, Item>([[1, shared]]),
    set: new Set<Item | number>([shared, 2]),
    fields: {} as Record<string, Item>,
    bytes: Uint8Array.of(1, 2),
    date: new Date(0),
  };
}

type State = ReturnType<typeof initial>;
const at = (state: State, n: number): Item => state.list.at(n % (state.list.length || 1)) ?? { n };

const EDITS: readonly ((state: State, n: number) => unknown)[] = [
  (state, n) => (at(state, n).n += 1),
  (state, n) => (at(state, n).next = at(state, n + 1)),
  (state, n) => delete at(state, n).next,
  (state, n) => state.list.push({ n, next: at(state, n) }),
  (state) => state.list.pop(),
  (state) => state.list.shift(),
  (state, n) => state.list.unshift(at(state, n), { n }),
  (state, n) => state.list.splice(n, 1, { n }),
  (state, n) => state.list.splice(n),
  (state) => state.list.sort((a, b) => b.n - a.n),
  (state) => state.list.reverse(),
  (state, n) => (state.list.length = Math.min(state.list.length, Math.abs(n))),
  (state, n) => (state.list = state.list.filter((item) => item.n !== n)),
  (state, n) => state.list.indexOf(at(state, n)),
  (state, n) => state.map.set(n, at(state, n)).size,
  (state, n) => state.map.delete(n),
  (state) => state.map.clear(),
  (state) => (state.map = new Map([...state.map].reverse())),
  (state) => [...state.map.values()].map((item) => (item.n += 1)),
  (state) =>
    state.map.forEach((item, key) => {
      item.n += key;
    }),
  (state, n) => state.set.add(at(state, n)).has(at(state, n + 1)),
  (state, n) => state.set.delete(at(state, n)),
  (state) => (state.set = new Set([...state.set, 5])),
  (state, n) => (state.fields[n === 0 ? "$" : `k${n}`] = at(state, n)),
  (state, n) => delete state.fields[`k${n}`],
  (state) => (state.fields = { ...state.fields }),
  (state, n) => state.bytes.fill(n),
  (state, n) => state.date.setTime(n),
];

const steps = z.array(z.tuple([z.number(), z.number()]));
const edit = (state: State, list: z.infer<typeof steps>): unknown[] =>
  list.map(([kind, n]) => EDITS[kind]?.(state, n));

const editor = defineMachine({
  initial,
  commands: {
    keep: { input: steps, apply: edit },
    undo: {
      input: steps,
      apply: (state, list, { reject }) => reject("undone", "", edit(state, list).length),
    },
  },
});

const anySteps = fc.array(fc.tuple(fc.nat(EDITS.length - 1), fc.integer({ min: -3, max: 4 })), {
  maxLength: 8,
});

test("handlers mutate the state as plain code does, and rejections roll back", async () => {
  await fc.assert(
    fc.asyncProperty(
      fc.array(fc.tuple(anySteps, fc.boolean()), { maxLength: 5 }),
      anySteps,
      async (history, last) => {
        const model = initial();
        const { commands, stateMachine } = await standalone(editor);
        for (const [list, restores] of history) {
          expect(await commands.keep(list)).toEqual(edit(model, list));
          if (restores) await copyState(stateMachine, stateMachine);
        }
        await expect(commands.undo(last)).rejects.toMatchObject({ code: "undone" });
        // structuredClone refuses proxies, so this also shows that no draft has stayed in the state.
        expect(structuredClone(stateMachine.state)).toEqual(model);
      },
    ),
    propertyRuns(150),
  );
});

const holder = defineMachine({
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
    fc.asyncProperty(value, async (given) => {
      const result = await leader.commands.set(given);
      await copyState(leader.stateMachine, follower.stateMachine);
      expect([result, follower.stateMachine.state.value]).toEqual([given, given]);
    }),
    propertyRuns(200),
  );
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

test("a field that a later version adds has its initial value after a restore", async () => {
  const older = await standalone(defineMachine({ initial: { a: 1 }, commands: {} }));
  const newer = await standalone(defineMachine({ initial: { a: 0, b: [2] }, commands: {} }));
  await copyState(older.stateMachine, newer.stateMachine);
  expect(newer.stateMachine.state).toEqual({ a: 1, b: [2] });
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
