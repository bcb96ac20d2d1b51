// Tests the search for a row by its key as a person types it.

import { expect, test } from "vitest";
import { z } from "zod";
import { defineDatabase, table } from "../../../src/database/index.js";
import { readState } from "../../../src/database/inspection/read-state.js";
import type { TableKey } from "../../../src/database/tables/table-keys.js";
import { standalone } from "../support.js";

const machine = defineDatabase({
  tables: { rows: table<TableKey, boolean>() },
  commands: { put: { input: z.custom<TableKey>(), apply: ({ rows }, key) => rows.put(key, true) } },
});

const DIGITS = ["1", "11659", "2", "true"];
const BIGINTS = [5n, 237n, 2n ** 63n + 1n];
const TUPLES = [
  ["7", 1n],
  ["topic-3", 1n],
  ["topic-3", 2n],
  ["topic-5", 1n],
];

const LONG = [
  ["ada", 1234567890123456789n],
  ["ada", 1234567890123456800n],
];

test.each([
  [DIGITS, "11659", '"11659"', false],
  [DIGITS, '"11659"', '"11659"', false],
  [DIGITS, "true", '"true"', false],
  [DIGITS, "116", '"11659"', true],
  [BIGINTS, "237", "237n", false],
  [BIGINTS, "237n", "237n", false],
  [BIGINTS, "9223372036854775809", "9223372036854775809n", false],
  [BIGINTS, "6", "237n", true],
  [BIGINTS, '"6"', undefined, true],
  [BIGINTS, "9".repeat(30), "5n", true],
  [BIGINTS, "{}", undefined, true],
  [TUPLES, "topic-3", '["topic-3",1n]', false],
  [TUPLES, "7", '["7",1n]', false],
  [TUPLES, '["topic-3",2]', '["topic-3",2n]', false],
  [TUPLES, "topic-4", '["topic-5",1n]', true],
  [TUPLES, "['topic-3', 2]", '["topic-3",2n]', false],
  [TUPLES, "topic-3,2", '["topic-3",2n]', false],
  [TUPLES, ' ["topic-3",2n] ', '["topic-3",2n]', false],
  [TUPLES, "topic-3,3", '["topic-5",1n]', true],
  [LONG, '["ada",1234567890123456789]', '["ada",1234567890123456789n]', false],
  [LONG, '["ada",1234567890123456790]', '["ada",1234567890123456800n]', true],
  [[["a", 1], ...LONG], "ada, 1234567890123456789", '["ada",1234567890123456789n]', false],
  [[["a"], ["a,b", 1]], "a,b", '["a,b",1]', false],
  [[["a"], ["a,b", 1]], "'a,b',1", '["a,b",1]', false],
  [["a", "b"], "b ", "b", false],
  [["b", "b "], "b ", '"b "', false],
  [[1, 7, "7"], "7", "7", false],
  [[1, 7, "7"], '"7"', '"7"', false],
  [[1, "7"], "7", '"7"', false],
  [[], "7", undefined, true],
])("among %s, a search for %s begins at %s", async (keys, start, first, noSuchKey) => {
  const { stateMachine, commands } = await standalone(machine);
  for (const key of keys) await commands.put(key);
  const page = await readState(stateMachine, { path: ["rows"], start, limit: 1, search: true });
  expect([page.rows[0]?.key, page.noSuchKey]).toEqual([first, noSuchKey]);
});

test("the pages of a table list each key once, whatever the types of its keys", async () => {
  const { stateMachine, commands } = await standalone(machine);
  for (const key of [7, 7n, "a", ["a"], ["a", 1], ["b", 1], ["b", "c", 1]]) await commands.put(key);
  const keys: string[] = [];
  let start = "";
  do {
    const page = await readState(stateMachine, { path: ["rows"], start, limit: 1 });
    keys.push(...page.rows.map(({ key }) => key));
    start = page.next;
  } while (start !== "");
  expect(keys).toEqual(["7", "7n", "a", '["a"]', '["a",1]', '["b",1]', '["b","c",1]']);
});
