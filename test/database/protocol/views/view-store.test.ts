// The snapshots through which a user interface follows a view.

import { expect, onTestFinished, test, vi } from "vitest";
import { viewStore } from "../../../../src/client.js";
import { LiveView, type ViewSource } from "../../../../src/database/protocol/views/live-view.js";
import { type CopiedRow, rowsFromText } from "../../../../src/database/protocol/views/view-stream.js";
import type { ViewOptions, ViewUpdate } from "../../../../src/database/protocol/views/view-types.js";
import { systemClock } from "../../../../src/util/system-clock.js";

const TABLES = ["a", "b"];

/** Opens a view whose updates the test sends. A row is written as "TABLE KEY VALUE", and a deletion has no value. */
async function scriptedView(options?: ViewOptions) {
  const follow = vi.fn<ViewSource["follow"]>(() => new Promise(() => {}));
  const warn = vi.fn<ViewSource["warn"]>();
  const stopping = new AbortController();
  const source: ViewSource = {
    clock: systemClock,
    deadlineMs: 60_000,
    stopped: stopping.signal,
    problem: undefined,
    random: () => 0,
    sync: async () => 0n,
    follow,
    warn,
  };
  const send = (lines: readonly string[], flags: Partial<ViewUpdate> = {}): CopiedRow[] => {
    const rows = rowsFromText(lines.map((line) => `${line.replaceAll(" ", "\t")}\n`).join(""), TABLES);
    follow.mock.lastCall?.[0]({ reset: false, isComplete: true, index: 1n, tables: TABLES, ...flags, rows });
    return rows;
  };
  const opening = LiveView.open("all", source, options);
  send(["a 1 10", "b 1 10"], { reset: true });
  const view = await opening;
  onTestFinished(() => view.close());
  return { view, send, warn, stopping, ...viewStore(view) };
}

test("a view has one store, and a promise of a view has none", async () => {
  const { view } = await scriptedView();
  expect(viewStore(view)).toBe(viewStore(view));
  expect(() => viewStore(Object(Promise.resolve(view)))).toThrow("await db.views");
});

test.each([
  ["progress", [], false, []],
  ["an equal value", ["a 1 10"], false, []],
  ["the deletion of a missing row", ["a 2"], false, []],
  ["a load of the same rows", ["a 1 10", "b 1 10"], true, []],
  ["a new value", ["a 1 11"], false, ["a"]],
  ["a new row and a deletion", ["a 2 10", "b 1"], false, ["a", "b"]],
  ["a load that lacks a row", ["a 1 10"], true, ["b"]],
])("after %s, exactly the changed tables are new objects", async (_, rows, reset, changed) => {
  const { send, subscribe, getSnapshot } = await scriptedView();
  const listener = vi.fn();
  subscribe(listener);
  const before = getSnapshot();
  send(rows, { reset });
  const after = getSnapshot();
  expect(TABLES.filter((name) => after.tables[name] !== before.tables[name])).toEqual(changed);
  expect(after === before).toBe(changed.length === 0);
  expect(listener).toHaveBeenCalledTimes(Math.min(changed.length, 1));
  expect([...(before.tables["a"] ?? [])]).toEqual([...(after.tables["a"] ?? [])]);
});

test("listeners hear of a load, of its end, and of the view's end", async () => {
  const { view, send, subscribe, getSnapshot } = await scriptedView();
  const seen: boolean[] = [];
  subscribe(() => seen.push(getSnapshot().isConnected));
  const { tables } = getSnapshot();
  send(["a 1 10"], { reset: true, isComplete: false });
  send(["b 1 10"]);
  view.close();
  await new Promise<void>(subscribe);
  expect(seen).toEqual([false, true, false]);
  expect(getSnapshot().tables).toBe(tables);
  expect(getSnapshot().error).toBeUndefined();
});

test("after a final error, a snapshot has the error and keeps its rows", async () => {
  const { stopping, subscribe, getSnapshot } = await scriptedView();
  const heard = new Promise<void>(subscribe);
  stopping.abort(new Error("closed"));
  await heard;
  const { tables, isConnected, error } = getSnapshot();
  expect([tables["a"]?.get(1), isConnected, error?.message]).toEqual([10, false, "closed"]);
});

test("a listener that throws causes a warning, and disturbs neither the view nor other listeners", async () => {
  const { view, send, warn, subscribe } = await scriptedView();
  const listener = vi.fn();
  const unsubscribe = subscribe(() => expect.fail("a mistake"));
  subscribe(listener);
  send(["a 1 11"]);
  unsubscribe();
  send(["a 1 12"]);
  expect([view.isConnected, listener.mock.calls.length]).toEqual([true, 2]);
  expect(warn.mock.calls).toEqual([[expect.stringContaining("a mistake")]]);
});

test("rows that wait for the end of a change count against maxBytes, each of them once", async () => {
  const { send, getSnapshot } = await scriptedView({ maxBytes: 1_000 });
  for (let n = 0; n < 20; n += 1) send([`a 1 ${n}`, `b ${n + 1} 0`, `b ${n}`], { isComplete: false });
  expect(getSnapshot().error).toBeUndefined();
  for (let n = 0; n < 20; n += 1) send([`a ${n} 0`], { isComplete: false });
  expect(getSnapshot().error).toMatchObject({ code: "tooLarge" });
});

test("an update does no work for the rows of earlier changes that have come in parts", async () => {
  const { view, send } = await scriptedView();
  const [early] = send(["a 2 20"], { isComplete: false });
  send(["a 3 30"]);
  const readKey = vi.fn(() => 2);
  Object.defineProperty(early, "key", { get: readKey });
  for (let n = 0; n < 20; n += 1) send([`b ${n} 0`], { isComplete: n % 2 === 1 });
  expect(readKey).toHaveBeenCalledTimes(0);
  expect(TABLES.map((name) => view.tables[name]?.size)).toEqual([3, 20]);
});

test("a table is no plain object, which MobX would copy, but can still be spread", async () => {
  const { view, getSnapshot } = await scriptedView();
  for (const table of [view.tables["a"], getSnapshot().tables["a"]]) {
    expect(Object.getPrototypeOf(table)).not.toBe(Object.prototype);
    const { get, size, [Symbol.iterator]: iterate } = { ...table };
    expect([get?.(1), size, iterate?.().next().value]).toEqual([10, 1, [1, 10]]);
  }
});
