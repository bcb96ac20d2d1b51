// The store's file alone: pins, their pages, and detection of corruption while the file is open.

import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { KvStoreStateSchema } from "../../../../src/gen/records/store_pb.js";
import { verifiedBody } from "../../../../src/raft/storage/state/row-checksum.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { keyText } from "../../../../src/store/kv/kv-key.js";
import { metadataRow, readMetadata } from "../../../../src/store/kv/metadata/kv-metadata.js";
import { encodeRow } from "../../../../src/store/kv/tables/buffered-table.js";
import { PAGE_CODEC, pageOf, positionKey } from "../../../../src/store/kv/tables/change-pages.js";
import { RecordArena } from "../../../../src/store/kv/tables/kv-record-codec.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { recordRows } from "../support.js";

async function newStore(): Promise<KvStore> {
  const store = await KvStore.create(join(temporaryFolder(), "state.mdb"));
  onTestFinished(() => store.close());
  return store;
}

const stateAt = (appliedIndex: bigint) => create(KvStoreStateSchema, { appliedIndex });
const lease = (byte: number, body?: string) =>
  metadataRow(
    { kind: "lease", id: new Uint8Array(8).fill(byte), body: body ? Buffer.from(body) : undefined },
    new RecordArena(),
  );

function changeRow(revision: bigint, key: string) {
  const change = { revision, position: 0, key, previous: undefined };
  return encodeRow(PAGE_CODEC, { key: positionKey(change), value: pageOf([change]) }, new RecordArena());
}

test("a pin keeps a point-in-time view of state, records and leases until released", async () => {
  const store = await newStore();
  await store.write([...recordRows("ab", "old"), lease(1, "old"), lease(2, "old")], stateAt(1n));
  const pin = store.pin();
  const shown = () => ({
    state: pin.state,
    page: pin.page("records", undefined, 1_000),
    metadata: pin.page("about", undefined, 1_000),
  });
  const before = shown();
  expect(before).toMatchObject({ state: stateAt(1n), page: { length: 2 }, metadata: { length: 3 } });
  await store.write([...recordRows("bc", "new"), lease(1), lease(2, "new")], stateAt(2n));
  expect(shown()).toEqual(before);
  expect(readMetadata(store, "lease").map((body) => Buffer.from(body).toString())).toEqual(["new"]);
  pin.release();
  expect(() => pin.page("records", undefined, 1_000)).toThrow("released");
});

test.each([
  [1, ["a", "b", "c", "d", "e"]],
  [1_500, ["ab", "cd", "e"]],
  [10_000, ["abcde"]],
])("a pin's page ends with the record that reaches %i bytes", async (maxBytes, expected) => {
  const store = await newStore();
  await store.write(recordRows("abcde", "x".repeat(1_000)), stateAt(1n));
  const pin = store.pin();
  const pages = [];
  for (
    let page = pin.page("records", undefined, maxBytes);
    page.length > 0;
    page = pin.page("records", page.at(-1)?.key, maxBytes)
  ) {
    pages.push(page.map(({ key }) => keyText(key)).join(""));
  }
  expect(pages).toEqual(expected);
});

test("every kind of read detects corruption that occurs while the file is open", async () => {
  const store = await newStore();
  const state = create(KvStoreStateSchema, { revision: 1n, auth: Buffer.from("needle") });
  await store.write([...recordRows("a", "needle"), lease(1, "needle"), changeRow(1n, "needle")], state);
  const bytes = readFileSync(store.path);
  const file = openSync(store.path, "r+");
  for (let at = bytes.indexOf("needle"); at >= 0; at = bytes.indexOf("needle", at + 1))
    writeSync(file, "N", at);
  closeSync(file);
  const damage = (key: string) => `${store.path}, key "${key}`;
  expect(() => store.get("records", "a")).toThrow(damage("a"));
  expect(() => store.scan("records", { start: "", end: undefined }, 9)).toThrow(damage("a"));
  expect(() => readMetadata(store, "lease")).toThrow(damage("lease/"));
  expect(() => store.readState()).toThrow(damage("state"));
  expect(() => store.scan("past", { start: "", end: undefined }, 9)).toThrow(damage("\\u0000"));
});

test("a record too short for a checksum is reported as corrupt", () => {
  expect(() => verifiedBody("file", Buffer.from("a"), Buffer.of(0, 0, 0))).toThrow(
    'file, key "a": the checksum does not match',
  );
});

test("a pin throws on an overwritten page instead of skipping it", async () => {
  const store = await newStore();
  await store.write(recordRows("a", "needle"), stateAt(1n));
  const pin = store.pin();
  const at = readFileSync(store.path).indexOf("needle");
  const file = openSync(store.path, "r+");
  writeSync(file, Buffer.alloc(4_096, 0xff), 0, 4_096, at - (at % 4_096));
  closeSync(file);
  expect(() => pin.page("records", undefined, 1_000)).toThrow(expect.objectContaining({ code: "corrupt" }));
});

test.each([
  ["in the middle", [1n, 2n, 4n], "end at revision 2, the store is at 4"],
  ["at the end", [1n, 2n, 3n], "end at revision 3, the store is at 4"],
])("a file whose history lacks a revision %s is rejected", async (_, kept, problem) => {
  const store = await newStore();
  await store.write(
    kept.map((revision) => changeRow(revision, "a")),
    create(KvStoreStateSchema, { revision: 4n }),
  );
  await store.close();
  await expect(KvStore.open(store.path)).rejects.toThrow(problem);
});

test("a pin's pages are reused after it is released", async () => {
  const store = await newStore();
  for (let index = 1n; index <= 20n; index += 1n) {
    await store.write(recordRows("a", "x".repeat(100_000)), stateAt(index));
    store.pin().release();
  }
  expect(store.usage().fileBytes).toBeLessThan(1_200_000);
});

test("every close() call waits for the write in flight", async () => {
  const store = await newStore();
  const written = store.write(recordRows("a", "1"), stateAt(1n));
  const left = await Promise.all(
    [store.close(), store.close()].map((closed) => closed.then(() => openFiles(store.path))),
  );
  expect(left).toEqual([[], []]);
  await written;
});

test("records, leases and history all count as used space", async () => {
  const store = await newStore();
  const large = "x".repeat(100_000);
  await store.write([...recordRows("a", large), lease(1, large), changeRow(1n, large)], stateAt(1n));
  const { usedBytes, freeBytes } = store.usage();
  expect(usedBytes).toBeGreaterThan(3 * large.length);
  expect(freeBytes).toBeLessThan(large.length);
});

test.each([false, true])("a scan without bounds includes the lowest keys: reverse %s", async (reverse) => {
  const store = await newStore();
  const keys = ["\0", "\x01", "a"];
  await store.write(recordRows(keys, "value"), stateAt(1n));
  const { rows } = store.scan("records", { start: "", end: undefined, reverse }, 9);
  expect(rows.map(({ key }) => key)).toEqual(reverse ? keys.toReversed() : keys);
});
