// Random programs over every kind of value that a state in memory supports.

import { z } from "zod";
import { defineMachine } from "../../../../src/database/index.js";

interface Item {
  n: number;
  next?: Item | undefined;
  any?: unknown;
}

export function initial() {
  const shared: Item = { n: 1 };
  const bytes = Uint8Array.of(1, 2);
  return {
    list: [shared, { n: 2 }, { n: 3, any: bytes }] as Item[],
    map: new Map<unknown, Item>([
      [1, shared],
      [0, { n: 4 }],
      [2, { n: 5 }],
    ]),
    set: new Set<unknown>([shared, 2, 1]),
    fields: { k1: shared, k2: { n: 6 }, 3: { n: 7 } } as Record<string, Item>,
    bytes,
    date: new Date(0),
  };
}

type State = ReturnType<typeof initial>;

const at = (state: State, n: number): Item => state.list.at(n % (state.list.length || 1)) ?? { n };
const keyOf = (n: number): string => (n === 0 ? "$" : n > 2 ? `${n}` : `k${n}`);

const VALUES: readonly (() => unknown)[] = [
  () => -0,
  () => [Number.NaN, undefined, null, 2n ** 70n, "\ud800"],
  () => Buffer.from("a"),
  () => new Date(Number.NaN),
  () => Object.assign(Object.create(null), { b: 1, 1: 2 }),
  () => ({ ["__proto__"]: 1, $: "ref" }),
  () => new Set([new Map([[{}, []]])]),
  () => undefined,
];
const anyValue = (n: number): unknown => VALUES.at(n)?.();

export const EDITS: readonly ((state: State, n: number) => unknown)[] = [
  (state, n) => (at(state, n).n += 1),
  (state, n) => (at(state, n).next = at(state, n + 1)),
  (state, n) => delete at(state, n).next,
  (state, n) => (at(state, n).any = anyValue(n)),
  (state, n) => (at(state, n).any = [state.bytes, state.date, state.map, state].at(n)),
  (state, n) => state.list.push({ n, next: at(state, n) }),
  (state) => state.list.pop(),
  (state) => state.list.shift(),
  (state, n) => state.list.unshift(at(state, n), { n }),
  (state, n) => state.list.splice(n, 1, { n }),
  (state, n) => state.list.splice(n),
  (state, n) => Reflect.apply(state.list.splice, state.list, n > 0 ? [] : [1, undefined]),
  (state) => state.list.sort((a, b) => b.n - a.n),
  (state) => state.list.reverse(),
  (state, n) => state.list.copyWithin(0, n),
  (state, n) => (state.list.length = Math.min(state.list.length, Math.abs(n))),
  (state, n) => {
    state.list.length += 2;
    state.list.fill({ n }, -2);
  },
  (state, n) => (state.list = state.list.filter((item) => item.n !== n)),
  (state, n) => state.list.indexOf(at(state, n)),
  (state, n) => {
    const item = { n };
    state.list.push(item);
    item.n += 10;
    return state.list.indexOf(item);
  },
  (state, n) => state.map.set(n, at(state, n)).size,
  (state, n) => state.map.set(at(state, n), { n }).get(at(state, n + 1)),
  (state, n) => state.map.delete(n),
  (state) => state.map.delete(state.map.keys().next().value),
  (state) => state.map.clear(),
  (state) => (state.map = new Map([...state.map].reverse())),
  (state) => [...state.map.values()].map((item) => (item.n += 1)),
  (state, n) => {
    const seen: unknown[] = [];
    state.map.forEach((item, key) => {
      if (seen.push(key) < 6 && state.map.delete(key) && n > 0) state.map.set(key, item);
    });
    return seen;
  },
  (state, n) => state.set.add(at(state, n)).has(at(state, n + 1)),
  (state, n) => state.set.add(n < 0 ? anyValue(n) : n).size,
  (state, n) => state.set.add(state.date).has(n > 0 ? state.date : state.bytes),
  (state, n) => [state.set.delete(at(state, n)), state.set.delete(n), ...state.set.entries()],
  (state) => (state.set = new Set([...state.set, 5])),
  (state, n) => (state.fields[keyOf(n)] = at(state, n)),
  (state, n) => delete state.fields[keyOf(n)],
  (state, n) => [
    keyOf(n) in state.fields,
    Object.hasOwn(state.fields, keyOf(n)),
    Object.entries(state.fields),
  ],
  (state) => (state.fields = { ...state.fields }),
  (state, n) => state.bytes.fill(n),
  (state, n) => (state.bytes = Uint8Array.of(n)),
  (state, n) => state.date.setTime(n),
];

const steps = z.array(z.tuple([z.number(), z.number()]));

export function edit(state: State, list: z.infer<typeof steps>): unknown[] {
  return list.map(([kind, n]) => EDITS[kind]?.(state, n));
}

export const editor = defineMachine({
  initial,
  commands: {
    keep: { input: steps, apply: edit },
    undo: {
      input: steps,
      apply: (state, list, { reject }) => reject("undone", "", edit(state, list).length),
    },
  },
  queries: { edit: (state, list: z.infer<typeof steps>) => edit(state as State, list) },
});
