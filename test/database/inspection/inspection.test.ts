// Tests how administrators read the state of a typed machine.

import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { readState } from "../../../src/database/inspection/read-state.js";
import { CommandMetrics } from "../../../src/database/metrics/command-metrics.js";
import { keyText, parseKey } from "../../../src/database/tables/key-text.js";
import { propertyRuns } from "../../support/property.js";

function read(state: object, path: string[], start = "", limit = 0): ReturnType<typeof readState> {
  return readState({ state, appliedIndex: 1n }, { path, start, limit });
}

test("every key is read back from its text, which has no invisible characters", async () => {
  const lookalike = fc.constantFrom("", "7", "7n", "true", "#1", '"a"', "1e3", '{"$":"bigint","v":"1"}');
  const part = fc.oneof(
    lookalike,
    fc.string(),
    fc.string({ unit: fc.constantFrom(..."\0\n\u009b\u202e\ud800é😀\u{e0001}") }),
    fc.double(),
    fc.bigInt(),
  );
  await fc.assert(
    fc.property(fc.oneof(part, fc.array(part)), (key) => {
      expect(parseKey(keyText(key))).toEqual(key);
      expect(keyText(key)).toMatch(/^[^\p{Cc}\p{Cf}]+$/u);
    }),
    propertyRuns(100),
  );
});

test.each([
  ["an object", { a: 1, 7: 2, "": 3 }, ['"7"', "a", '""']],
  ["an array", ["a", undefined, null], ["0", "1", "2"]],
  ["a set", new Set("abc"), ["0", "1", "2"]],
  ["a map", new Map([7n, {}, "x".repeat(2_000)].map((key) => [key, 1])), ["7n", "#1", "#2"]],
])("%s is listed in pages, and each key selects its row", async (_, value, keys) => {
  const first = await read({ value }, ["value"], "", 2);
  const second = await read({ value }, ["value"], first.next, 2);
  const rows = [...first.rows, ...second.rows];
  expect([rows.map(({ key }) => key), second.next]).toEqual([keys, ""]);
  for (const { key, type } of rows) expect(await read({ value }, ["value", key])).toMatchObject({ type });
});

test("long, deep and circular values are cut", async () => {
  const circle: unknown[] = [new Date(0), Uint8Array.of(1, 255), new Map([[1n, new Set(["\u202e"])]])];
  circle.push(circle);
  const deep = Array.from({ length: 50_000 }).reduce((inner) => [inner], []);
  const state = { circle, deep, long: "😀".repeat(100_000) };
  expect((await read(state, [])).rows.map(({ preview }) => preview)).toEqual([
    '[1970-01-01T00:00:00.000Z, 0x01ff, Map(1) {1n => Set(1) {"\\u202e"}}, [Circular]]',
    expect.stringMatching(/^\[+…\]+$/),
    expect.stringMatching(/^"😀{99}.…$/u),
  ]);
  expect((await read(state, ["long"])).value).toHaveLength(65_537);
});

test.each([
  ["a flag", "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}"],
  ["a Persian word", "می\u200cخواهم"],
  ["a joined emoji", "👩🏽\u200d🚀"],
])("%s is shown without escapes", async (_, text) => {
  expect((await read({ [text]: text }, [])).rows).toMatchObject([{ key: `"${text}"`, preview: `"${text}"` }]);
});

test("a slow page lets other work run, and is still complete", async () => {
  // The clock must not go back, because the slice of an earlier test may still be open.
  let nowMs = performance.now();
  const clock = vi.spyOn(performance, "now").mockImplementation(() => (nowMs += 100));
  onTestFinished(() => clock.mockRestore());
  const otherWork = vi.fn();
  setImmediate(otherWork);
  expect((await read([1, 2, 3], [])).rows.map(({ preview }) => preview)).toEqual(["1", "2", "3"]);
  expect(otherWork).toHaveBeenCalled();
});

test.each([
  [["__proto__"], "", 0, "has nothing at"],
  [["list", "0", "length"], "", 0, "has nothing at"],
  [["list"], "-1", 0, "expected a position"],
  [[], "", 501, "at most 500"],
])("the path %j from %j with limit %d is refused", async (path, start, limit, message) => {
  await expect(read({ list: ["a"] }, path, start, limit)).rejects.toThrow(message);
});

test("commands beyond 256 names share one label", () => {
  const metrics = new CommandMetrics();
  for (let at = 0; at < 300; at += 1) metrics.measure(`command${at}`, () => "");
  expect([metrics.byName.size, metrics.byName.get("(other)")?.duration.view().count]).toEqual([257, 44]);
});
