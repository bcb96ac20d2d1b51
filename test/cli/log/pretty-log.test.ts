// A node's human-readable log: the message and its details.

import { PassThrough } from "node:stream";
import { styleText } from "node:util";
import { expect, test } from "vitest";
import { prettyLine } from "../../../src/cli/log/pretty-log.js";
import { replace } from "../surroundings.js";

const LINE = JSON.stringify({
  level: 40,
  time: 0,
  node: "1",
  pid: 7,
  address: { host: "127.0.0.1", port: 7001 },
  error: { type: "Error", message: "disk is slow", stack: "at x" },
  term: "3",
  msg: "something happened",
});

test("a line has the time, level, message and details, but no common fields", () => {
  expect(prettyLine(`${LINE}\n`)).toMatch(
    /^\d\d:\d\d:\d\d {2}warn {3}something happened {2}address=127\.0\.0\.1:7001 error="disk is slow" term=3\n$/,
  );
});

test.each([
  [10, "dim", "trace"],
  [20, "dim", "debug"],
  [30, "green", "info "],
  [40, "yellow", "warn "],
  [50, "red", "error"],
  [60, "red", "fatal"],
] as const)("colours level %i and quotes values with spaces", (level, colour, name) => {
  replace(process, "stdout", Object.assign(new PassThrough(), { isTTY: true }));
  const line = JSON.stringify({ level, time: 0, msg: "said", why: "two words", none: "", count: 0 });
  const details = styleText("dim", 'why="two words" none="" count=0', { validateStream: false });
  const painted = styleText(colour, name, { validateStream: false });
  expect(prettyLine(line)).toContain(`  ${painted}  said  ${details}\n`);
});

test("a line without details has its own timestamp and ends with the message", () => {
  const time = new Date(2026, 0, 1, 13, 4, 5).getTime();
  expect(prettyLine(JSON.stringify({ level: 30, time, msg: "said" }))).toBe("13:04:05  info   said\n");
  expect(prettyLine(JSON.stringify({ level: 35, time })).trim()).toBe("13:04:05");
});

test.each<[unknown, string]>([
  ["a\u001b[2J\u009b", "a\\u001b[2J\\u009b"],
  ["a=b", '"a=b"'],
  ['a"b', '"a\\"b"'],
  ["a\nb", '"a\\nb"'],
  [null, "null"],
  [[1, 2], "[1,2]"],
  [{ host: "h" }, '{"host":"h"}'],
  [{ message: 7 }, '{"message":7}'],
])("the detail %j is shown as %s", (detail, shown) => {
  expect(prettyLine(JSON.stringify({ level: 30, time: 0, detail })).split("detail=")[1]).toBe(`${shown}\n`);
});

test.each(["words\n", "7\n", "null\n"])("passes through a line that is not a JSON object: %j", (line) => {
  expect(prettyLine(line)).toBe(line);
});
