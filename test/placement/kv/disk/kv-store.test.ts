// The store's file by itself: what a pin shows, in which pages, and what is noticed of a file that changes while it is open.

import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { KvRecordSchema, KvStoreStateSchema } from "../../../../src/gen/records_pb.js";
import { decodeRecord } from "../../../../src/placement/kv/disk/kv-record-codec.js";
import { KvStore } from "../../../../src/placement/kv/disk/kv-store.js";
import { keyText } from "../../../../src/placement/kv/kv-key.js";
import { intervalSpan, prefixSpan } from "../../../../src/placement/kv/kv-key-range.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../support.js";

async function newStore(): Promise<KvStore> {
  const store = await KvStore.create(join(temporaryFolder(onTestFinished), "state.mdb"));
  onTestFinished(() => store.close());
  return store;
}

const recordOf = (value: string) => create(KvRecordSchema, { value: Buffer.from(value), version: 1n });
const recordsOf = (keys: string, value: string) => new Map([...keys].map((key) => [key, recordOf(value)]));
const stateAt = (appliedIndex: bigint) => create(KvStoreStateSchema, { appliedIndex });
const lease = (byte: number, body?: string) =>
  ({ kind: "lease", id: new Uint8Array(8).fill(byte), body: body ? Buffer.from(body) : undefined }) as const;

test("a pin has the state, the records and the leases of its moment, until it is released", async () => {
  const store = await newStore();
  await store.write(recordsOf("ab", "old"), [lease(1, "old"), lease(2, "old")], undefined, stateAt(1n));
  const pin = store.pin();
  const shown = () => ({ state: pin.state, page: pin.page(undefined, 1_000), metadata: pin.metadata() });
  const before = shown();
  expect(before).toMatchObject({ state: stateAt(1n), page: { length: 2 }, metadata: { length: 2 } });
  await store.write(recordsOf("bc", "new"), [lease(1), lease(2, "new")], undefined, stateAt(2n));
  expect(shown()).toEqual(before);
  expect(store.readMetadata("lease").map(String)).toEqual(["new"]);
  pin.release();
  expect(() => pin.page(undefined, 1_000)).toThrow("released");
  expect(() => pin.metadata()).toThrow("released");
});

test.each([
  [1, ["a", "b", "c", "d", "e"]],
  [1_500, ["ab", "cd", "e"]],
  [10_000, ["abcde"]],
])("a page of a pin ends with the record that makes it %i bytes", async (maxBytes, expected) => {
  const store = await newStore();
  await store.write(recordsOf("abcde", "x".repeat(1_000)), [], undefined, stateAt(1n));
  const pin = store.pin();
  const pages = [];
  for (
    let page = pin.page(undefined, maxBytes);
    page.length > 0;
    page = pin.page(page.at(-1)?.key, maxBytes)
  ) {
    pages.push(page.map(({ key }) => keyText(key)).join(""));
  }
  expect(pages).toEqual(expected);
});

test("what changes on the disk while the file is open is not taken for what was written, however it is read", async () => {
  const store = await newStore();
  const events = [{ key: "a", record: undefined, previous: recordOf("needle") }];
  const history = { floor: 0n, revisions: [{ revision: 1n, events, bytes: 0 }] };
  const state = create(KvStoreStateSchema, { revision: 1n, auth: Buffer.from("needle") });
  await store.write(recordsOf("a", "needle"), [lease(1, "needle")], history, state);
  const bytes = readFileSync(store.path);
  const file = openSync(store.path, "r+");
  for (let at = bytes.indexOf("needle"); at >= 0; at = bytes.indexOf("needle", at + 1))
    writeSync(file, "N", at);
  closeSync(file);
  const damage = (key: string) => `${store.path}, key "${key}`;
  expect(() => store.read("a")).toThrow(damage("a"));
  expect(() => [...store.range(prefixSpan(""))].map(({ open }) => open())).toThrow(damage("a"));
  expect(() => store.readMetadata("lease")).toThrow(damage("lease/"));
  expect(() => store.readState()).toThrow(damage("state"));
  expect(() => store.readHistory()).toThrow(damage("\\u0000"));
});

test("a record that is too short for a checksum is damaged", () => {
  expect(() => decodeRecord("file", Buffer.from("a"), Buffer.of(0, 0, 0))).toThrow(
    'file, key "a": the record is not what was written',
  );
});

test("a page of the file that is overwritten while a pin is read ends that, and is not left out", async () => {
  const store = await newStore();
  await store.write(recordsOf("a", "needle"), [], undefined, stateAt(1n));
  const pin = store.pin();
  const at = readFileSync(store.path).indexOf("needle");
  const file = openSync(store.path, "r+");
  writeSync(file, Buffer.alloc(4_096, 0xff), 0, 4_096, at - (at % 4_096));
  closeSync(file);
  expect(() => pin.page(undefined, 1_000)).toThrow(expect.objectContaining({ code: "corrupt" }));
});

test.each([
  ["in between", [1n, 2n, 4n], "end at revision 2, the store is at 4"],
  ["at the end", [1n, 2n, 3n], "end at revision 3, the store is at 4"],
])("recent changes that lack a revision %s are not told", async (_, kept, problem) => {
  const store = await newStore();
  const events = [{ key: "a", record: undefined, previous: undefined }];
  const revisions = kept.map((revision) => ({ revision, events, bytes: 0 }));
  await store.write(new Map(), [], { floor: 0n, revisions }, create(KvStoreStateSchema, { revision: 4n }));
  expect(() => store.readHistory()).toThrow(problem);
});

test.each([
  [0n, "1a 2a 2b 2c 2d 3a 3b 3c 3d 4a"],
  [1n, "1a 2a 2b 2c 2d 3a 3b 3c 3d 4a"],
  [2n, "3a 3b 3c 3d 4a"],
  [3n, "4a"],
])(
  "of revisions that take several pages, each behind %i is kept, and none is told in part",
  async (floor, kept) => {
    const store = await newStore();
    // Two to a page.
    const previous = recordOf("x".repeat(9_000));
    const revisions = ["a", "abcd", "abcd", "a"].map((keys, at) => ({
      revision: BigInt(at + 1),
      events: [...keys].map((key) => ({ key, record: undefined, previous })),
      bytes: 0,
    }));
    const state = create(KvStoreStateSchema, { revision: 4n });
    await store.write(new Map(), [], { floor: 0n, revisions }, state);
    await store.write(new Map(), [], { floor, revisions: [] }, state);
    await store.close();
    const again = await KvStore.open(store.path);
    onTestFinished(() => again.close());
    expect(
      again
        .readHistory()
        .map(({ revision, key }) => `${revision}${key}`)
        .join(" "),
    ).toBe(kept);
    expect(again.readState()).toEqual(state);
  },
);

test("the pages that a pin has kept are used again when it is released", async () => {
  const store = await newStore();
  for (let index = 1n; index <= 20n; index += 1n) {
    await store.write(recordsOf("a", "x".repeat(100_000)), [], undefined, stateAt(index));
    store.pin().release();
  }
  expect(store.usage().fileBytes).toBeLessThan(1_200_000);
});

test("everybody who closes the store waits for the write that is under way", async () => {
  const store = await newStore();
  const written = store.write(recordsOf("a", "1"), [], undefined, stateAt(1n));
  const left = await Promise.all(
    [store.close(), store.close()].map((closed) => closed.then(() => openFiles(store.path))),
  );
  expect(left).toEqual([[], []]);
  await written;
});

test("records, leases and recent changes all count as room that is in use", async () => {
  const store = await newStore();
  const large = "x".repeat(100_000);
  const events = [{ key: "a", record: undefined, previous: recordOf(large) }];
  const history = { floor: 0n, revisions: [{ revision: 1n, events, bytes: 0 }] };
  await store.write(recordsOf("a", large), [lease(1, large)], history, stateAt(1n));
  const { usedBytes, freeBytes } = store.usage();
  expect(usedBytes).toBeGreaterThan(3 * large.length);
  expect(freeBytes).toBeLessThan(large.length);
});

test("a key that is too long to be stored is not there, and bounds a range as it would", async () => {
  const store = await newStore();
  const [longest, tooLong] = ["k".repeat(1_024), "k".repeat(3_000)];
  await store.write(new Map([[longest, recordOf("1")]]), [], undefined, stateAt(1n));
  expect([store.has(longest), store.read(longest)?.version]).toEqual([true, 1n]);
  expect([store.has(tooLong), store.read(tooLong)]).toEqual([false, undefined]);
  const countIn = (start: string, end: string) =>
    [...store.range(intervalSpan(Buffer.from(start), Buffer.from(end)))].length;
  expect({ before: countIn("a", tooLong), behind: countIn(tooLong, "z") }).toEqual({ before: 1, behind: 0 });
});
