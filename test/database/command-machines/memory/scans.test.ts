// Tests queries on a state in memory that earlier queries have scanned, because a scan reaches objects in a faster way.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { defineMachine } from "../../../../src/database/index.js";
import { copyValue, encodeValue } from "../../../../src/database/protocol/values/plain-data.js";
import { propertyRuns } from "../../../support/property.js";
import { standalone } from "../../support.js";
import { EDITS, initial } from "./edits.js";

type State = ReturnType<typeof initial>;

const READS: typeof EDITS = [
  ({ list }, n) => list.map((item, at, all) => [item.n++, at + n, all === list]),
  ({ list }, n) => list.filter((item) => item.n > n).map((item) => (item.n += 1)),
  ({ list }, n) => Object.assign(list.find((item) => item.n > n) ?? {}, { n }),
  ({ list }, n) => [list.some((item) => item.n++ > n), list.every((item) => item.n++ > n)],
  ({ list, map }, n) => list.findIndex((item, at) => at > 0 && item === map.get(n)),
  ({ list, map }, n) => list.includes(map.get(1) ?? { n }, n),
  ({ list }) => list.flatMap(() => list.slice(0, 2)).map((item) => (item.n += 1)),
  ({ list }, n) => list.reduce((sum, item) => sum + item.n++, n),
  ({ list }) => list.length > 0 && list.reduce((first) => first).n++,
  ({ list }) => list.forEach(() => void list.pop()),
  ({ list }, n) => Array.from(list, (item, at) => (at === n ? list.push({ n }) : item.n++)),
  ({ list }, n) => list.map.call([n], (item) => item),
];

async function scanned(handler: (state: State) => void = () => {}) {
  const replica = await standalone(
    defineMachine({
      initial: () => ({ rows: Array.from({ length: 2_000 }, (_, n) => ({ n })), part: initial() }),
      commands: { run: { apply: ({ part }) => handler(part) } },
      queries: {
        scan: (state) => void [[...state.rows], copyValue(state.part)],
        run: ({ part }, read: (state: State) => unknown) => read(part as State),
      },
    }),
  );
  await replica.queries.scan();
  return replica;
}

test("a query gives the same result as on plain objects, and changes nothing", async () => {
  const { queries, stateMachine } = await scanned();
  const step = fc.tuple(fc.constantFrom(...EDITS, ...READS), fc.integer({ min: -3, max: 4 }));
  await fc.assert(
    fc.property(fc.array(step), async (steps) => {
      const program = (state: State) => steps.map(([run, n]) => run(state, n));
      expect(encodeValue(await queries.run(program))).toBe(encodeValue(program(initial())));
      expect(encodeValue(stateMachine.state.part, { isStrict: true })).toBe(encodeValue(initial()));
    }),
    propertyRuns(300),
  );
});

test.each<[string, (state: State) => unknown]>([
  ["a date", ({ date }) => date.setTime(5)],
  ["bytes", ({ bytes }) => bytes.fill(5)],
])("a query that changes only %s gets that change in its result", async (_, change) => {
  const { queries } = await scanned();
  const program = (state: State) => [change(state), state];
  expect(encodeValue(await queries.run(program))).toBe(encodeValue(program(initial())));
});

test("an object keeps its identity during a scan", async () => {
  const rows = Array.from({ length: 2_000 }, (_, n) => ({ n }));
  const { queries } = await standalone(
    defineMachine({
      initial: { rows, set: new Set(rows) },
      commands: {},
      queries: { distinct: ({ rows, set }) => new Set([...rows, ...set]).size },
    }),
  );
  expect([await queries.distinct(), await queries.distinct()]).toEqual([2_000, 2_000]);
});

test("a query sees what a command has changed since the scan", async () => {
  const { commands, queries } = await scanned(({ list }) => Object.assign(list.reverse()[0] ?? {}, { n: 9 }));
  await commands.run();
  expect(await queries.run(({ list }) => list.map(({ n }) => n))).toEqual([9, 2, 1]);
});

test("what a query has kept can neither change the state nor be stored in it", async () => {
  let kept: State["list"] = [];
  const { commands, queries } = await scanned((state) => Object.assign(state, { kept }));
  await queries.run(({ list }) => (kept = list));
  expect(() => kept.pop()).toThrow("only inside a command handler");
  expect(() => kept.map((item) => item.n++)).toThrow("only inside a command handler");
  await expect(commands.run()).rejects.toThrow("read outside this command");
});
