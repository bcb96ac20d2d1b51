// A replay is refused if an edited handler leaves another state, however similar its writes are.

import { expect, test } from "vitest";
import { z } from "zod";
import { defineDurableMachine, defineMachine, type Machine, type Table, table } from "../../../src/index.js";
import { copyState, standalone } from "../support.js";

const initial = () => ({
  accounts: new Map(["ada", "bob"].map((name) => [name, { balance: 100 }])),
  open: new Map<unknown, unknown>([
    [1, "a"],
    [2, "a"],
  ]),
  closed: new Map<unknown, unknown>(),
  queue: ["a", "b"],
  jobs: new Set([1, 2, 3].map((id) => ({ id, runs: { count: 0 } }))),
  owners: new Map([1, 2].map((id) => [{ id }, { count: 0 }])),
  seenAt: new Date(0),
});
type State = ReturnType<typeof initial>;
type Edit<Part> = (part: Part) => unknown;

const input = z.number();
const idle = { input, apply: () => {} };
const inMemory = (edit: Edit<State>): Machine =>
  defineMachine({ initial, commands: { idle, run: { input, apply: (state) => void edit(state) } } });
const inTables = (edit: Edit<Table<number, number>>): Machine =>
  defineDurableMachine({
    tables: { rows: table<number, number>() },
    commands: { idle, run: { input, apply: ({ rows }) => void edit(rows) } },
  });

/** The later release starts from a snapshot, and applies the command of the earlier one again. */
async function replay(earlier: Machine, later: Machine, edit = (note: string) => note): Promise<void> {
  const [crashed, restarted] = [await standalone(earlier), await standalone(later)];
  await Object(crashed.commands).idle(0);
  await copyState(crashed.stateMachine, restarted.stateMachine);
  const from = crashed.entries.length;
  await Object(crashed.commands).run(0);
  restarted.stateMachine.effects?.expect(edit(crashed.stateMachine.effects?.describe() ?? ""), "applied");
  await crashed.replayInto(restarted.stateMachine, from);
}

const transfer =
  (from: string, to: string): Edit<State> =>
  ({ accounts }) => {
    (accounts.get(from) ?? expect.fail()).balance -= 10;
    (accounts.get(to) ?? expect.fail()).balance += 10;
  };
const add =
  (value: () => unknown): Edit<State> =>
  ({ closed }) =>
    closed.set(1, value());
const nth = <Item>(items: Iterable<Item>, at: number): Item => [...items][at] ?? expect.fail();
/** Returns the edit for the first object of a collection, and that for the second. */
const forTwo = (edit: (state: State, at: number) => unknown): [Edit<State>, Edit<State>] => [
  (state) => edit(state, 0),
  (state) => edit(state, 1),
];
const countRun = ({ jobs }: State, at: number): unknown => Object.assign(nth(jobs, at).runs, { count: 1 });

test.each<[string, Edit<State>, Edit<State>]>([
  ["swaps two accounts", transfer("ada", "bob"), transfer("bob", "ada")],
  ["writes to another Map", ({ open }) => open.set(3, "a"), ({ closed }) => closed.set(3, "a")],
  ["deletes another key", ({ open }) => open.delete(1), ({ open }) => open.delete(2)],
  ["removes another element", ({ queue }) => queue.splice(0, 1), ({ queue }) => queue.splice(1, 1)],
  ["changes another object of a Set", ...forTwo(countRun)],
  ["deletes another object of a Set", ...forTwo(({ jobs }, at) => jobs.delete(nth(jobs, at)))],
  ["stores another object of a Set", ...forTwo(({ jobs, closed }, at) => closed.set(1, nth(jobs, at)))],
  ["changes another key", ...forTwo(({ owners }, at) => Object.assign(nth(owners.keys(), at), { id: 0 }))],
  [
    "changes the value of another object",
    ...forTwo(({ owners }, at) => Object.assign(nth(owners.values(), at), { count: 1 })),
  ],
  [
    "looks up another object",
    ...forTwo(({ owners }, at) => Object.assign(owners.get(nth(owners.keys(), at)) ?? {}, { count: 1 })),
  ],
  ["swaps two fields", add(() => [{ from: "a", to: "b" }]), add(() => [{ from: "b", to: "a" }])],
  ["stores a string for a number", add(() => 1), add(() => "1")],
  ["stores another long string", add(() => "a".repeat(2_000)), add(() => "A".repeat(2_000))],
  ["stores other bytes", add(() => Uint8Array.of(1)), add(() => Uint8Array.of(2))],
  ["stores another date", add(() => new Date(1)), add(() => new Date(2))],
  ["sets another time", ({ seenAt }) => seenAt.setTime(1), ({ seenAt }) => seenAt.setTime(2)],
  [
    "swaps two writes of a key",
    ({ open }) => open.set(1, 1).set(1, 2),
    ({ open }) => open.set(1, 2).set(1, 1),
  ],
])("a replay in memory fails if the handler now %s", async (_, earlier, later) => {
  await replay(inMemory(earlier), inMemory(earlier));
  await expect(replay(inMemory(earlier), inMemory(later))).rejects.toThrow("make other changes");
});

test("a replay in memory accepts another order, and a loop in place of a lookup", async () => {
  const inLoop: Edit<State> = ({ accounts }) => {
    for (const [name, account] of [...accounts].reverse()) account.balance += name === "ada" ? -10 : 10;
  };
  await replay(inMemory(transfer("ada", "bob")), inMemory(inLoop));
});

const deleteFirst = ({ jobs }: State): unknown => jobs.delete(jobs.values().next().value ?? expect.fail());

test.each<[string, Edit<State>, Edit<State>]>([
  [
    "deletes one object before it changes another",
    (state) => [countRun(state, 1), deleteFirst(state)],
    (state) => [deleteFirst(state), countRun(state, 0)],
  ],
  ["clears it in a loop", ({ jobs }) => jobs.clear(), ({ jobs }) => [...jobs].map((job) => jobs.delete(job))],
])("a replay accepts a handler of a Set that now %s", async (_, earlier, later) => {
  await expect(replay(inMemory(earlier), inMemory(later))).resolves.toBeUndefined();
});

test("a replay that changes an object of a Set accepts the note of version 0.15.0", async () => {
  const machine = inMemory((state) => countRun(state, 1));
  const withoutSecondSums = (note: string): string => note.replaceAll(/( \d+:)(\S+)\1\S+/g, "$1$2");
  await expect(replay(machine, machine, withoutSecondSums)).resolves.toBeUndefined();
});

test("a replay in tables counts only the last write of each row", async () => {
  const putLast = inTables((rows) => [rows.put(1, 1), rows.put(1, 2)]);
  await replay(
    putLast,
    inTables((rows) => rows.put(1, 2)),
  );
  const swapped = inTables((rows) => [rows.put(1, 2), rows.put(1, 1)]);
  await expect(replay(putLast, swapped)).rejects.toThrow("make other changes");
});
