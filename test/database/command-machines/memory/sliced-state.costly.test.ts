// Snapshots, restores and migrations of a state in memory, with a pause wherever one is possible.

import { setImmediate as nextTurn } from "node:timers/promises";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { z } from "zod";
import {
  StateBuilder,
  TrackedState,
} from "../../../../src/database/command-machines/memory/tracked-state.js";
import { defineMachine } from "../../../../src/database/index.js";
import { encodeValue } from "../../../../src/database/protocol/values/plain-data.js";
import { ObjectMap, WeakObjectSet } from "../../../../src/database/state/object-tables.js";
import { finish, type WorkClock } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { applyEntry, copyState, inChunks, snapshotOf, standalone } from "../../support.js";
import { EDITS, edit, initial } from "./edits.js";

type State = ReturnType<typeof initial>;

/** Every step seems to use up its slice. */
function hastyClock(): WorkClock {
  let nowMs = 0;
  return { nowMs: () => (nowMs += 10), soon: setImmediate };
}

/** Calls `act` in every turn of the event loop until the work has ended. */
async function during<T>(work: Promise<T>, act: () => unknown): Promise<T> {
  let isDone = false;
  void Promise.allSettled([work]).then(() => (isDone = true));
  for (; !isDone; await nextTurn()) await act();
  return work;
}

/** Returns the texts of the records that hold the state. */
function stateTexts(body: Buffer): string[] {
  const texts: string[] = [];
  for (let at = 8; at < body.length;) {
    const valueAt = at + 6 + body.readUInt16BE(at);
    const end = valueAt + body.readUInt32BE(at + 2);
    if (body.toString("latin1", at + 6, valueAt) === "s") texts.push(body.toString("utf8", valueAt, end));
    at = end;
  }
  return texts;
}

const PADDING = "x".repeat(17_000);

/** Shows the order of keys, and which objects are shared. */
const textOf = (state: unknown): string => encodeValue(state).replaceAll(PADDING, "…");

const steps = z.array(z.tuple([z.number(), z.number()]));
const anySteps = fc.array(fc.tuple(fc.nat(EDITS.length - 1), fc.integer({ min: -3, max: 4 })), {
  maxLength: 8,
});

/** A walk pauses behind each long string, and so in the middle of every kind of container. */
function editAndPad(state: State, list: z.infer<typeof steps>): void {
  edit(state, list);
  state.set.add(PADDING);
  // A copy pauses within a long array.
  Object.assign(state.list[0] ?? {}, { zeros: Array(2_100).fill(0) });
  for (const item of [...state.list, ...state.map.values(), ...Object.values(state.fields)])
    Object.assign(item, { padding: PADDING });
}

function padded(options: object = {}) {
  return defineMachine({
    ...options,
    initial,
    commands: {
      pad: { input: steps, apply: editAndPad },
      keep: { input: steps, apply: (state, list) => void edit(state, list) },
      undo: { input: steps, apply: (state, list, { reject }) => reject(`${edit(state, list).length}`) },
    },
    queries: { edit: (state, list: z.infer<typeof steps>) => void edit(state as State, list) },
  });
}

/** Both functions change their argument, and `snapshot` adds a reference. */
const CONVERSIONS = {
  snapshot: (state: State) => [state.list.reverse(), state],
  restore: ([list, state]: [State["list"], State]) => list.reverse() && state,
};

test.each([
  ["the newest format", {}, {}],
  ["format 3", {}, { format: 3 }],
  ["snapshot and restore functions", CONVERSIONS, {}],
])(
  "a replica equals its source after a snapshot during which commands ran, with %s",
  async (_, options, setup) => {
    const machine = padded(options);
    const anyCalls = fc.array(fc.tuple(fc.constantFrom("keep", "undo", "query", "wait"), anySteps), {
      maxLength: 16,
      size: "max",
    });
    const anyRounds = fc.array(fc.tuple(anySteps, anyCalls, fc.boolean()), { minLength: 2, maxLength: 4 });
    await fc.assert(
      fc.property(anyRounds, async (rounds) => {
        const model = initial();
        let source = await standalone(machine, { ...setup, clock: hastyClock() });
        for (const [first, calls, switches] of rounds) {
          const { commands, queries, stateMachine, log } = source;
          editAndPad(model, first);
          await commands.pad(first);
          const [expected, index, logged] = [textOf(model), stateMachine.appliedIndex, log.length];
          const pending = [...calls];
          const body = await during(snapshotOf(stateMachine), async () => {
            const [kind, list = []] = pending.shift() ?? [];
            if (kind === "keep") await commands.keep(list).then(() => edit(model, list));
            if (kind === "undo") await expect(commands.undo(list)).rejects.toMatchObject({ command: "undo" });
            if (kind === "query") await queries.edit(list);
          });
          const restored = await standalone(machine, { ...setup, clock: hastyClock() });
          await restored.stateMachine.restore(index, inChunks(body));
          expect(textOf(restored.stateMachine.state)).toBe(expected);
          for (const data of log.slice(logged)) await applyEntry(restored.stateMachine, data);
          for (const each of [source, restored]) expect(textOf(each.stateMachine.state)).toBe(textOf(model));
          if (switches) source = restored;
        }
      }),
      propertyRuns(40),
    );
  },
);

test("a migration in slices gives what it gives on plain objects, and later snapshots preserve that", async () => {
  const previous = padded();
  await fc.assert(
    fc.property(anySteps, anySteps, anySteps, fc.boolean(), async (first, ofNew, ofOld, isCustom) => {
      const migrate = (state: State, old: State): void => {
        edit(state, ofNew);
        edit(old, ofOld);
        state.list.push(...old.list, ...old.map.values());
      };
      const [copied, old] = [initial(), initial()];
      for (const state of [copied, old]) editAndPad(state, first);
      // Both arguments are new objects, so a reference to the root of a state leads to neither.
      const [model, before] = [{ ...copied }, textOf(old)];
      migrate(model, { ...old });
      const source = await standalone(previous);
      await source.commands.pad(first);
      const next = padded({ previous, migrate, ...(isCustom && CONVERSIONS) });
      const { stateMachine } = await standalone(next, { clock: hastyClock() });
      await copyState(source.stateMachine, stateMachine);
      const migration = stateMachine.commandFormats?.enable?.(2, {
        propose: async (data) => void (await applyEntry(stateMachine, data)),
        isStillSupported: async () => true,
      });
      const seen = new Set<unknown>();
      await during(Promise.resolve(migration), () => seen.add(stateMachine.state));
      await copyState(stateMachine, stateMachine);
      expect([...new Set([...seen, stateMachine.state].map(textOf))]).toEqual([
        ...new Set([before, textOf(model)]),
      ]);
    }),
    propertyRuns(20),
  );
});

function decodeInPieces(text: string, size: number): unknown {
  const builder = new StateBuilder();
  for (let at = 0; at < text.length; at += size) finish(builder.add(text.slice(at, at + size)));
  return finish(builder.end()).root;
}

test("the text of any value is the same in pieces, in a copy, and after being cut anywhere", async () => {
  const tricky = fc.string({ unit: fc.constantFrom(...'"\\[]{},:$1😀', '{"$":', "__proto__"), maxLength: 4 });
  const anyValue = fc.anything({
    key: tricky,
    values: [tricky, fc.double(), fc.uint8Array(), fc.constantFrom(null, undefined, true, [[1]], new Map())],
    withBigInt: true,
    withDate: true,
    withMap: true,
    withSet: true,
    withNullPrototype: true,
  });
  await fc.assert(
    fc.property(anyValue, fc.integer({ min: 1, max: 60 }), (value = null, size) => {
      const text = encodeValue(value);
      expect([...TrackedState.of(value).pin().pieces()].join("")).toBe(text);
      expect(encodeValue(finish(new TrackedState(value).copy()).root)).toBe(text);
      expect(encodeValue(decodeInPieces(text, size))).toBe(text);
    }),
    propertyRuns(1_000),
  );
});

test.each(["", "[1", "[1]]", "[1}", "1,2", '["a', '{"$":"map","v":[1,2]'])(
  "the incomplete or unbalanced text %j is refused",
  (text) => expect(() => decodeInPieces(text, 1)).toThrow(SyntaxError),
);

const large = defineMachine({
  initial: { texts: [] as string[], rows: new Map<number, object>(), last: {} },
  commands: {
    fill: {
      apply(state) {
        state.texts = ["", "a"].map((start) => start + "😀".repeat(100_000));
        for (let at = 0; at < 10_000; at += 1) state.rows.set(at, { at });
        state.last = state.rows.get(9_999) ?? {};
      },
    },
  },
});

test.each([1, 2, 3])(
  "format %i stores a large state as one record, until format 4 bounds the records",
  async (format) => {
    const { commands, stateMachine } = await standalone(large, { format, clock: hastyClock() });
    await commands.fill();
    const text = encodeValue(stateMachine.state);
    expect(stateTexts(await snapshotOf(stateMachine))).toEqual([text]);
    await copyState(stateMachine, stateMachine);
    const { index } = await applyEntry(stateMachine, stateMachine.setupEntry(4, true));
    expect(stateMachine.appliedIndex).toBe(index);
    const texts = stateTexts(await snapshotOf(stateMachine));
    expect(texts.join("")).toBe(text);
    expect(Math.max(...texts.map((each) => Buffer.byteLength(each)))).toBeLessThan(100_000);
  },
);

test("readers see the old state during a restore, and after one that has failed", async () => {
  const source = await standalone(large);
  await source.commands.fill();
  const body = await snapshotOf(source.stateMachine);
  const { stateMachine } = await standalone(large, { clock: hastyClock() });
  const sizes: number[] = [];
  const restore = stateMachine.restore(1n, inChunks(body.subarray(0, -1)));
  await expect(during(restore, () => sizes.push(stateMachine.state.rows.size))).rejects.toThrow("truncated");
  expect(sizes.length).toBeGreaterThan(20);
  expect(Math.max(...sizes, stateMachine.state.rows.size)).toBe(0);
});

test("a snapshot preserves an object that the new fields of a later release share", async () => {
  const commands = { touch: { apply() {} } };
  const old = await standalone(defineMachine({ initial: {}, commands }));
  await old.commands.touch();
  const shared = {};
  const next = defineMachine({ initial: { a: shared, b: shared }, commands });
  const { stateMachine } = await standalone(next);
  await copyState(old.stateMachine, stateMachine);
  await applyEntry(old.stateMachine, stateMachine.setupEntry(stateMachine.ledger.format, true));
  for (const each of [stateMachine, old.stateMachine])
    expect(stateTexts(await snapshotOf(each))).toEqual([encodeValue({ a: shared, b: shared })]);
});

test("a snapshot ends although a reader has created cycles", async () => {
  const { stateMachine } = await standalone(large);
  const { last } = stateMachine.state;
  Object.assign(last, { left: last, right: last });
  expect((await snapshotOf(stateMachine)).length).toBeLessThan(10_000);
});

test("a walk remembers an object that has only moved once, and a shared one every time", () => {
  const [moved, shared] = [{}, {}];
  const state = TrackedState.of([moved, shared, shared]);
  const remembered = (): boolean[] => [moved, shared].map((each) => state.pin().values.mustRemember(each, 1));
  state.share(moved);
  expect(remembered()).toEqual([true, true]);
  finish(state.copy());
  expect(remembered()).toEqual([false, true]);
});

test("the tables of objects find each of 300,000 keys", () => {
  const keys = Array.from({ length: 300_000 }, () => ({}));
  const [map, set] = [new ObjectMap<number>(), new WeakObjectSet()];
  for (const [at, key] of keys.entries()) {
    map.add(key, at);
    set.add(key);
  }
  expect([...keys, {}].findIndex((key, at) => map.get(key) !== at || !set.has(key))).toBe(keys.length);
});
