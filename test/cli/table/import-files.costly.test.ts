// Tests which rows an import file gives, however it is saved and wherever its chunks end.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { exportLines } from "../../../src/cli/table/export/export-table.js";
import type { ReadOptions } from "../../../src/cli/table/import/read-rows.js";
import { toJsonText } from "../../../src/database/protocol/values/json-text.js";
import { decodeValue, encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { tablePrefix } from "../../../src/database/tables/table.js";
import { encodeKey } from "../../../src/database/tables/table-keys.js";
import { propertyRuns } from "../../support/property.js";
import { anyKey, anyValue } from "./random-rows.js";
import { EXPORT, read } from "./read-file.js";

const ROWS = [
  { id: 1, name: "Zoë 😀 \ufffd", note: 'a "}" and\na \\', tags: [{}, []] },
  { id: "two", price: { $: "date", v: "7" }, share: 0.1, mass: 6.02214076e23 },
];
const LINES = ROWS.map((row) => `${JSON.stringify(row)}\n`).join("");
const utf16 = (text: string): Buffer => Buffer.from(text, "utf16le");
const copied = (text: string): string => `${text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n")}\n`;

test.each<[string, string | Buffer, Partial<ReadOptions>?]>([
  ["JSON Lines", LINES],
  ["no last line break", LINES.trimEnd()],
  ["CRLF and blank lines", `\r\n${LINES.replaceAll("\n", " \r\n\r\n")}`],
  ["two joined files with byte order marks", ROWS.map((row) => `\ufeff${JSON.stringify(row)}\n`).join("")],
  ["UTF-16LE", utf16(`\ufeff${LINES}`)],
  ["UTF-16BE", utf16(`\ufeff${LINES}`).swap16()],
  ["UTF-16LE without a byte order mark", utf16(LINES)],
  ["UTF-16BE without a byte order mark", utf16(LINES).swap16()],
  ["an array on one line", JSON.stringify(ROWS)],
  ["an indented array", JSON.stringify(ROWS, undefined, "\t")],
  ["indented objects", ROWS.map((row) => JSON.stringify(row, undefined, 2)).join("\n")],
  ["COPY of row_to_json", ROWS.map((row) => copied(JSON.stringify(row))).join(""), { escapes: "copy" }],
  [
    "COPY of json_agg",
    copied(`[${ROWS.map((row) => JSON.stringify(row)).join(", \n ")}]`),
    { escapes: "copy" },
  ],
])("a file with %s gives the same rows", async (_form, file, options) => {
  for (const chunkBytes of [1, 3, 65_536]) {
    const { rows, notes } = await read(file, options, chunkBytes);
    expect(notes).toEqual([]);
    expect(rows.map((row) => row.map(decodeValue))).toEqual(ROWS.map((row) => [row.id, row]));
  }
});

test.each<[string | Buffer, RegExp]>([
  ['{"id":2,}', /is not valid JSON .*: remove the comma/],
  ['{"id":2,"n":NaN}', /JSON has no NaN/],
  ['{"id":2\n{"id":3}\n', /lacks a closing brace, or the file is truncated/],
  ['{"id":"a\n{"id":3}\n', /a string is still open at the end of its line/],
  ["[", /the array lacks its closing bracket/],
  ["(1 row)", /must be a JSON object.* -At/],
  ['{"ID":2}', /lacks the key field "id": it has "ID"$/],
  ['{"columns":["id"],"data":[{"id":2}]}', /json_each.*'\$.data'/],
  ['{"ada":{"id":2},"bob":{"id":3}}', /each field is a row under its key.*json_each/],
  ['{"id":null}', /must be a valid string or a number, but is null/],
  [`{"id":"${"k".repeat(2_000)}"}`, /a key may have at most 1024 bytes/],
  ['{"id":2,"a":{"id":1},"\\u0069d":3}', /has the field "id" twice/],
  ['{"id":9007199254740993}', /would round the number 9007199254740993/],
  ['{"id":2,"n":[-9007199254740993.00]}', /would round/],
  ['{"id":2,"n":9.007199254740993e15}', /would round/],
  // A double holds this id, but prints as the one below.
  ['{"id":2,"n":1152921504606846976}', /would round/],
  ['{"id":2,"n":1152921504606847000}', /would round/],
  ['{"id":2,"n":675127116845989889.0}', /would round/],
  ['{"id":2,"n":6.75127116845989889e17}', /would round/],
  ['{"id":2,"n":1e999}', /would round/],
  ['{"id":2,"a":"one\\\\ntwo"}', /every backslash in the row is doubled: .*--escapes copy.*--escapes json/],
  ['{"id":2,"a":"a \\\\"b\\\\""}', /--escapes copy/],
  ['{"id":2,"a":"5\\\\" disk"}\n', /--escapes copy/],
  [Buffer.from('{"id":2,"name":"Zo\xeb"}', "latin1"), /not valid UTF-8/],
  [Buffer.from('{"id":"\xf0\x9f', "latin1"), /ends within a character/],
  [utf16('{"id":2}'), /not valid JSON/],
  ["\u001b[2J\u009b", /begins with "\\u001b/],
])("a bad row is reported with its line, after the rows before it: %#", async (row, message) => {
  const file = Buffer.concat([Buffer.from('{"id":1,"a":"\ufffd"}\r\n\r\n'), Buffer.from(row)]);
  for (const chunkBytes of [1, 65_536]) {
    const { rows, notes } = await read(file, {}, chunkBytes);
    expect([rows.length, notes]).toEqual([1, [expect.stringMatching(/^line 3: /)]]);
    expect(notes[0]).toMatch(message);
  }
});

test("a bad row in an array on one line is reported with its position", async () => {
  expect((await read('[{"id":1},{"id":2},{}]')).notes).toEqual([expect.stringMatching(/^line 1, row 3: /)]);
});

test("a row without an end takes bounded memory", async () => {
  const { notes } = await read(`{"id":1,"a":"${"x".repeat(40 * 1024 * 1024)}`);
  expect(notes).toEqual([expect.stringMatching(/^line 1: the row does not end within 32 MiB/)]);
});

test.each([
  ["\x1f\x8b\x08\0", /gzip -dc/],
  ["\xff\xfe\0\0{\0\0\0", /UTF-32/],
  ["PGDMP\x01\x0e\0", /pg_dump.*pg_restore/],
  ["toc.dat\0", /pg_dump.*pg_restore/],
  ["--\n-- PostgreSQL database dump\n", /pg_dump.*psql .*-f FILE/],
  ["SQLite format 3\0", /sqlite3 -json/],
  ["id;name, full;city\r\n1;Zo\xeb;Bern", /CSV.*'.separator ;'/],
  ['"{""id"":1,""a"":2}"', /without CSV/],
  ["JSON_OBJECT('id', id)\n", /mysql with -N/],
])("the format of a file that begins with %j is named", async (start, message) => {
  expect((await read(Buffer.from(start, "latin1"))).notes).toEqual([expect.stringMatching(message)]);
});

test("doubled backslashes need no option once a row has shown that they are JSON's", async () => {
  const ambiguous = '{"id":2,"path":"C:\\\\temp"}';
  for (const first of ['"C:\\\\Users"', '"a\\nb"', '"C:\\\\"'])
    expect((await read(`{"id":1,"a":${first}}\n${ambiguous}`)).notes).toEqual([]);
  expect((await read(ambiguous, { escapes: "json" })).rows).toEqual([["2", ambiguous]]);
});

test("exact numbers pass, and a fraction that would be rounded stops the import unless it may be", async () => {
  const exact = '{"id":1,"n":[9007199254740992,1.50000000000000000,1E+30,0.0e5],"s":"9007199254740993"}';
  const third = '{"id":2,"n":0.33333333333333333333}';
  const file = [exact, third, third].join("\n");
  const { rows, notes } = await read(file);
  expect([rows.length, notes]).toEqual([
    1,
    [expect.stringMatching(/^line 2: 0.3{20} would be stored as 0.3{16}: pass --round/)],
  ]);
  expect((await read(file, { round: true })).rows).toHaveLength(3);
});

test("a double that is printed with extra digits passes", async () => {
  // sqlite3 3.40 prints the first five, whose last digits are wrong.
  const printed = [
    ["1029999999999999999.9", 1.03e18],
    ["10299999999999999999.0", 1.03e19],
    ["9.050000000000000563e-14", 9.05e-14],
    ["1.3600000000000000507e+258", 1.36e258],
    ["-19.989999999999998436", -19.99],
    ["19.989999999999998", 19.99],
    [(0.1).toFixed(55), 0.1],
  ] as const;
  for (const [literal, n] of printed)
    expect(await read(`{"id":1,"n":${literal}}`)).toEqual({
      rows: [["1", toJsonText({ id: 1, n })]],
      notes: [],
    });
});

test.each(["1e-400", "0.12345678901234567890", "90071992547409.93"])(
  "the fraction %s is refused",
  async (literal) => {
    expect((await read(`{"id":1,"n":${literal}}`)).notes).toEqual([
      expect.stringMatching(/would be stored as/),
    ]);
  },
);

test("only rows as export writes them may have doubled backslashes without an option", async () => {
  const exported = '{"key":1,"value":{"a b":"C:\\\\temp"}}';
  expect((await read(exported, EXPORT)).notes).toEqual([]);
  for (const other of [exported.replace('b":', 'b" : '), '{"value":"C:\\\\temp","key":1}']) {
    expect((await read(other, EXPORT)).notes).toEqual([expect.stringMatching(/--escapes copy/)]);
    expect((await read(`{"key":0,"value":"\\n"}\n${other}`, EXPORT)).notes).toEqual([]);
  }
});

test("an object that looks like columns is a row if another follows, it is in an array, or a flag says so", async () => {
  const row = '{"id":[1,2],"size":[3,4]}';
  expect(await read(row)).toEqual({ rows: [], notes: [expect.stringContaining("--one-row")] });
  const accepted = [read(`${row}\n${row}`), read(`[${row}]`), read(row, { oneRow: true })];
  expect((await Promise.all(accepted)).map(({ rows, notes }) => [rows.length, ...notes])).toEqual([
    [2],
    [1],
    [1],
  ]);
});

test("a tuple as the key is not taken for a column", async () => {
  expect((await read('{"id":["eu",7],"name":"ab","tags":["a","b"]}')).notes).toEqual([]);
});

test("several key fields form a tuple", async () => {
  const { rows } = await read('{"partition":7,"topic":"orders"}', { keyFields: ["topic", "partition"] });
  expect(rows).toEqual([['["orders",7]', '{"partition":7,"topic":"orders"}']]);
});

test.each([
  ['{"id":1}', /name the field of the key with --key/],
  ['{"ada":{"age":1},"bob":{"age":2}}', /"bob": if each field is a row under its key.*json_each/],
  ['{"key":1,"value":1,"other":1}', /--key/],
  ['{"key":true,"value":1}', /a key must be/],
  ['{"key":1,"value":{"$":"usd"}}', /reserved for the tags/],
  ['{"key":1,"value":{"$":"bigint","v":"1","unit":"m"}}', /malformed/],
  ['{"key":1,"value":{"$":"date","v":"2030-01-01"}}', /milliseconds since 1970/],
  ['{"key":1,"value":{"$":"map","v":[1]}}', /malformed/],
  ['{"key":1,"value":[{"$":"ref","v":5}]}', /refers to no earlier object/],
  ['{"key":1,"value":9007199254740993}', /would round .*"bigint"/],
])("the line %s is refused as a row of an export", async (line, message) => {
  expect(await read(line, EXPORT)).toEqual({ rows: [], notes: [expect.stringMatching(message)] });
});

test("every row survives an export and an import, and its line has no control character", async () => {
  const shared = anyValue.map((inner) => [inner, inner]);
  await fc.assert(
    fc.property(anyKey, fc.oneof(anyValue, shared), async (key, value) => {
      const line = exportLines("t", [[tablePrefix("t") + encodeKey(key), encodeValue(value)]]);
      expect(line).toMatch(/^[^\p{Cc}\u202e]+\n$/u);
      expect(await read(line, EXPORT)).toEqual({ rows: [[toJsonText(key), toJsonText(value)]], notes: [] });
    }),
    propertyRuns(500),
  );
});
