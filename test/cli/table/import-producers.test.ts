// Tests the import of files that other programs have written. fixtures/README.md says how.

import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { decodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { EXPORT, read } from "./read-file.js";

const USERS = [
  { id: 1, name: "Main St 1\nSpringfield", price: 19.99 },
  { id: 2, name: "C:\\temp", price: 1.989e30 },
  { id: 3, name: 'Zoë 😀\t5" disk', price: 0.1 },
];
const PLAIN = USERS.map((user) => [user.id, user]);
const TAGGED = USERS.map(({ id, name }) => [
  BigInt(id),
  { name, photo: id === 1 ? Buffer.from("photo".repeat(20)) : null },
]);

const fixture = (name: string): Buffer => readFileSync(new URL(`fixtures/${name}.txt`, import.meta.url));

test.each([
  ["psql", {}, PLAIN],
  ["sqlite3", {}, PLAIN],
  ["pandas-records", {}, PLAIN],
  ["psql-tagged", EXPORT, TAGGED],
])("the output of %s is imported", async (name, options, expected) => {
  const { rows, notes } = await read(fixture(name), options);
  expect([rows.map((row) => row.map(decodeValue)), notes]).toEqual([expected, []]);
});

test.each([
  ["copy", {}, PLAIN],
  ["mysql", {}, PLAIN],
  ["copy-tagged", EXPORT, TAGGED],
  ["mysql-tagged", EXPORT, TAGGED],
])("the output of %s is imported only with --escapes copy", async (name, options, expected) => {
  expect(await read(fixture(name), options)).toEqual({
    rows: [],
    notes: [expect.stringMatching(/^line 1: .*COPY.* mysql .*--escapes copy/)],
  });
  const { rows, notes } = await read(fixture(name), { ...options, escapes: "copy" });
  expect([rows.map((row) => row.map(decodeValue)), notes]).toEqual([expected, []]);
});

test.each([
  ["pandas-lists", "id", 0, /columns.*orient="records"/],
  ["pandas-columns", "id", 0, /columns.*orient="records"/],
  ["copy-csv", "id", 0, /CSV.*`sqlite3 /],
  ["mongoexport", "_id", 0, /mongoexport.*`perl /],
])("the format of %s is named, with a way to convert it", async (name, key, count, advice) => {
  const { rows, notes } = await read(fixture(name), { keyFields: [key], escapes: "json" });
  expect([rows.length, notes[0]]).toEqual([count, expect.stringMatching(advice)]);
});

test.each([
  ["sqlite3's .dump", "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n", /script of SQLite.*'\.read FILE'/],
  ["pg_dump", "--\n-- PostgreSQL database dump\n--\n", /role does not exist.*createuser/],
  ["mysql", "id\tname\n1\tAda\n", /row_to_json.*JSON_OBJECT/],
  ["mariadb-dump", "/*M!999999\\- enable the sandbox mode */ \n", /row_to_json.*JSON_OBJECT/],
])("the default output of %s is refused, with a way to get JSON", async (_, start, advice) => {
  expect(await read(start)).toEqual({ rows: [], notes: [expect.stringMatching(advice)] });
});
