// Range pagination: entries that do not fit in a response come in the next one, including the last entry, and even if another
// node serves it.

import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { RangeRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { encodeDelete, encodeSet } from "../../../../src/store/kv/commands/kv-command.js";
import { keyText } from "../../../../src/store/kv/kv-key.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { decodePageToken, encodePageToken } from "../../../../src/store/kv/service/kv-page-token.js";
import { checkRange } from "../../../../src/store/kv/service/kv-range-pages.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { readRange } from "../read-at-once.js";
import { applyAll, memoryStore, setCommand } from "../support.js";

const MIB = 1024 * 1024;

test("the pages contain every key, however many fit in a response", async () => {
  const machine = await KvStateMachine.open({ dir: temporaryFolder() });
  onTestFinished(() => machine.close());
  // The last set has long keys of 1,024 bytes.
  const keysOf = (count: number) =>
    Array.from({ length: count }, (_, at) => `${count}/${at}`.padEnd(count === 5 ? 1_024 : 0, "."));
  let index = 0n;
  for (const count of [1, 3, 4, 5]) {
    for (const key of keysOf(count)) {
      index += 1n;
      await applyAll(machine, [setCommand(index, key, "v".repeat(MIB))]);
    }
    const range = { range: { case: "prefix", value: `${count}/` } } as const;
    const found: string[] = [];
    let pageToken = new Uint8Array();
    do {
      const page = readRange(machine, create(RangeRequestSchema, { range, pageToken }));
      found.push(...page.entries.map(({ key }) => key));
      pageToken = Uint8Array.from(page.nextPageToken);
    } while (pageToken.length > 0);
    expect(found).toEqual(keysOf(count));
  }
});

const ALL = { range: { case: "prefix", value: "" } } as const;

test("all pages are in byte order at the first page's revision, despite later writes", () => {
  const { state, records, apply } = memoryStore();
  const keys = ["a", "\uffee", "\u{1f600}", keyText(Buffer.of(0xfe)), keyText(Buffer.of(0xff))];
  for (const key of keys) records.set(key, create(KvRecordSchema, { version: 1n }));
  apply(encodeSet("a", Buffer.from("first")));
  const pages = [];
  let pageToken: Uint8Array = new Uint8Array();
  for (let nth = 0; nth < keys.length; nth += 1) {
    const page = readRange(state, create(RangeRequestSchema, { range: ALL, limit: 1, pageToken }));
    pages.push([page.revision, ...page.entries.map(({ key }) => key)]);
    pageToken = page.nextPageToken;
    for (const data of [encodeDelete("\u{1f600}"), encodeSet(`new ${nth}`, Buffer.of())]) apply(data);
  }
  expect(pages).toEqual(keys.map((key) => [1n, key]));
  expect(pageToken).toHaveLength(0);
});

test("the page token sets the start even if the request also names a revision", () => {
  const pageToken = encodePageToken({ revision: 2n, after: "a" });
  const request = create(RangeRequestSchema, { range: ALL, revision: 2n, pageToken });
  expect(checkRange(request)).toEqual({ revision: 2n, after: "a" });
});

test("the page token format is stable across versions", () => {
  const start = { revision: 258n, after: "aé" };
  const token = Buffer.from("01000000000000010261c3a9", "hex");
  expect(Buffer.from(encodePageToken(start)).equals(token)).toBe(true);
  expect(decodePageToken(token)).toEqual(start);
});

test("a token from another range returns no key outside the requested range", async () => {
  const machine = await KvStateMachine.open({ dir: temporaryFolder() });
  onTestFinished(() => machine.close());
  const keys = ["a", "b", "mine/1", "mine/2", "mine/3", "z"];
  await applyAll(
    machine,
    keys.map((key, at) => setCommand(BigInt(at + 1), key, "v")),
  );
  // Unflushed keys take a different code path than those in the file.
  await machine.flush();
  const range = { range: { case: "prefix", value: "mine/" } } as const;
  const pageAfter = (after: string) => {
    const pageToken = encodePageToken({ revision: machine.revision, after });
    const page = readRange(machine, create(RangeRequestSchema, { range, pageToken, limit: 2 }));
    return [...page.entries.map(({ key }) => key), page.nextPageToken.length > 0 ? "more" : "end"];
  };
  expect(["a", "mine/1", "n"].map(pageAfter)).toEqual([
    ["mine/1", "mine/2", "more"],
    ["mine/2", "mine/3", "end"],
    ["end"],
  ]);
});

test.each([
  ["without a key", "010000000000000102"],
  ["in an unknown format", "02000000000000010261"],
  ["with an overlong key", `010000000000000102${"61".repeat(16_385)}`],
])("a token %s is rejected", (_, hex) => {
  expect(() => decodePageToken(Buffer.from(hex, "hex"))).toThrow("page_token is invalid: use");
});
