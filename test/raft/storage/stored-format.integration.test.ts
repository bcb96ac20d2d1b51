// Checks the files byte by byte against values built from docs/internals/file-formats.md alone. A round-trip test would miss a format
// change that breaks existing files.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { type Entry, EntryType, HardStateSchema, SnapshotSchema } from "../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema, SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newNormalEntry, newSnapshot } from "../../../src/raft/core/messages.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { crc32ByTable } from "../../../src/util/crc32.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { recordsIn } from "./stored-records.js";
import { entriesOf, MEMBERS, openGroup, openGroups, writeOf } from "./support.js";

type Part = Uint8Array | string;

function bytes(...parts: readonly Part[]): Buffer {
  return Buffer.concat(parts.map((part) => (typeof part === "string" ? Buffer.from(part) : part)));
}

function u64(...values: readonly (bigint | number)[]): Buffer {
  const all = Buffer.alloc(values.length * 8);
  for (const [at, value] of values.entries()) all.writeBigUInt64BE(BigInt(value), at * 8);
  return all;
}

function u32(value: number): Buffer {
  const all = Buffer.alloc(4);
  all.writeUInt32BE(value);
  return all;
}

/** `group` is the group's ID, or empty for group 0. */
function record(name: string, payload: Uint8Array, group: Part = ""): Buffer {
  return bytes(u32(crc32ByTable(bytes(group, name, payload))), payload);
}

function entry(
  {
    index,
    term,
    type,
    flags,
    context,
    data,
  }: Record<"index" | "term" | "type" | "flags", number> & {
    readonly context: string;
    readonly data: string;
  },
  group: Part = "",
  hardState: Part = "",
): Buffer {
  const rest = bytes(
    u64(index, term),
    u32(type),
    Buffer.of(flags),
    u32(context.length),
    context,
    data,
    hardState,
  );
  return bytes(u32(crc32ByTable(bytes(group, rest))), rest);
}

/** Returns the values in hex, by database name and key. */
function shown(records: readonly (readonly [string, Part, Buffer])[]): ReadonlyMap<string, string> {
  return new Map(
    records.map(([database, key, value]) => [
      database + bytes(key).toString("latin1"),
      value.toString("hex"),
    ]),
  );
}

const FIRST = { index: 2, term: 2, type: 2, flags: 1, context: "who", data: "joins" };
const SECOND = { index: 3, term: 2, type: 0, flags: 0, context: "", data: "x=1" };
const ENTRIES: readonly Entry[] = [
  {
    ...newNormalEntry(2n, 2n, Buffer.from("joins")),
    entryType: EntryType.EntryConfChangeV2,
    context: Buffer.from("who"),
    syncLog: true,
  },
  newNormalEntry(2n, 3n, Buffer.from("x=1")),
];

test("a run matches the documented format, for group 0 and other groups", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const entries = [newNormalEntry(2n, 2n, Buffer.from("x=1"), Buffer.from("who")), newNormalEntry(2n, 3n)];
  for (const groupId of [0n, 7n]) await (await openGroup(logs, groupId)).append(writeOf(entries, 2, 2));
  await logs.close();

  const [seven, count] = [u64(7), Buffer.of(0, 2)];
  const contents = bytes(u32(0), Buffer.of(0, 3, 0, 3), "who", "x=1", Buffer.of(0, 0, 0, 0));
  const run = (flags: number, group: Part = "", hardState: Part = ""): Buffer => {
    const rest = bytes(u64(3, 2), u32(2), Buffer.of(flags), contents, hardState);
    return bytes(u32(crc32ByTable(bytes(group, rest))), rest);
  };
  const expected = shown([
    ["entries: ", bytes("/raft/entry/", u64(3), count), run(4)],
    ["groups: ", bytes("l", u64(2), seven, u64(3), count), run(6, seven, u64(2, 0, 2))],
  ]);
  const found = recordsIn(join(dir, "raft.mdb")).map(({ name, value }) => [name, value.toString("hex")]);
  expect(found).toEqual(expect.arrayContaining([...expected]));
});

test("a file matches the documented format, for group 0 and other groups", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const hardState = newHardState(2n, 3n, 2n);
  for (const groupId of [0n, 7n]) {
    const log = await openGroup(logs, groupId);
    await log.append({ snapshot: undefined, entries: ENTRIES, hardState, mustSync: true });
  }
  await openGroup(logs, 9n);
  await logs.removeGroup(9n);
  await logs.close();

  const members = toBinary(MembershipRecordSchema, MEMBERS);
  const [seven, nine] = [u64(7), u64(9)];
  // The tombstone holds term 1, last index 1 and last term 1.
  const tombstone = Buffer.from("080118012001", "hex");
  const expected = shown([
    ["", "/raft/format", record("/raft/format", u64(4))],
    ["", "/raft/identity", record("/raft/identity", bytes(u64(1), "test-cluster"))],
    ["", "/raft/boundary", record("/raft/boundary", u64(1, 1))],
    ["", "/raft/first_index", record("/raft/first_index", u64(2))],
    ["", "/raft/last_index", record("/raft/last_index", u64(3))],
    ["", "/raft/hard_state", record("/raft/hard_state", toBinary(HardStateSchema, hardState))],
    ["", "/raft/conf_state", record("/raft/conf_state", members)],
    // No entry has index 0. This key tells earlier versions that there are other groups.
    ["entries: ", bytes("/raft/entry/", u64(0)), Buffer.alloc(0)],
    ["entries: ", bytes("/raft/entry/", u64(2)), entry(FIRST)],
    ["entries: ", bytes("/raft/entry/", u64(3)), entry(SECOND)],
    // This is the initial state. The entries supply the rest.
    ["groups: ", bytes("g", seven, "/raft/state"), record("/raft/state", u64(1, 1, 1, 1, 1, 0, 1), seven)],
    ["groups: ", bytes("g", seven, "/raft/conf_state"), record("/raft/conf_state", members, seven)],
    ["groups: ", bytes("g", nine, "/raft/removed"), record("/raft/removed", tombstone, nine)],
    ["groups: ", bytes("l", u64(1), seven, u64(2)), entry(FIRST, seven)],
    ["groups: ", bytes("l", u64(2), seven, u64(3)), entry({ ...SECOND, flags: 2 }, seven, u64(2, 3, 2))],
  ]);
  const found = recordsIn(join(dir, "raft.mdb")).map(
    ({ name, value }) => [name, value.toString("hex")] as const,
  );
  expect(new Map(found)).toEqual(expected);
});

test("a group's state record holds its sequence number, extent and hard state", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const log = await openGroup(logs, 7n);
  await log.append({ ...writeOf(entriesOf(2, 9, 2)), hardState: newHardState(5n, 3n, 6n) });
  await log.append(writeOf(entriesOf(8, 10, 2)));
  await log.compact(4n);
  await logs.close();
  const state = recordsIn(join(dir, "raft.mdb")).find(({ name }) => name.endsWith("/raft/state"));
  expect(state?.value).toEqual(record("/raft/state", u64(12, 4, 2, 10, 5, 3, 6), u64(7)));
});

test("a snapshot file holds the body, the description and the description's length", async () => {
  const body = Buffer.from("a state");
  const descriptor = create(SnapshotDescriptorSchema, {
    snapshotId: "2-9-0",
    sizeBytes: BigInt(body.length),
    crc32: crc32ByTable(body),
    membership: MEMBERS,
  });
  const data = toBinary(SnapshotDescriptorSchema, descriptor);
  const snapshot = newSnapshot(9n, 2n, newConfState({ voters: [1n] }), data);
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  const receiver = await files.receive(descriptor);
  await receiver.write(0, body);
  await receiver.finish();
  await files.install(snapshot);
  const description = toBinary(SnapshotSchema, snapshot);
  const end = bytes("RAFTSNP1", u32(description.length), u32(crc32ByTable(description)));
  expect(readFileSync(join(dir, "2-9-0.snap")).toString("hex")).toBe(
    bytes(body, description, end).toString("hex"),
  );
});
