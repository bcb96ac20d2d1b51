// A store's file with intact records is still rejected if it is incomplete or from a newer version. The error names the problem
// and the remedy.

import { copyFileSync } from "node:fs";
import { join } from "node:path";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { open } from "lmdb";
import { expect, onTestFinished, test } from "vitest";
import { WriteIdSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { type KvStoreState, KvStoreStateSchema } from "../../../../src/gen/records/store_pb.js";
import { environmentOptions } from "../../../../src/raft/storage/lmdb/environment-options.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { findDatabase, readTree } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { verifiedBody } from "../../../../src/raft/storage/state/row-checksum.js";
import {
  encodeAllowFormat,
  encodeGrantLease,
  encodeSet,
} from "../../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { encodeRecord, RecordArena } from "../../../../src/store/kv/tables/kv-record-codec.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { allowCommand, authCommand } from "../support.js";

const FILE = "state.mdb";
const REBUILD = /; otherwise move the folder away/;

/** Two keys at revision 2, a lease and a client's session. */
async function filled(): Promise<string> {
  const dir = temporaryFolder();
  const machine = await KvStateMachine.open({ dir });
  const writeId = create(WriteIdSchema, { clientId: Buffer.alloc(16, 1), sequence: 1n });
  const commands = [
    encodeGrantLease(1n, 60_000),
    encodeSet("a", Buffer.from("1"), { leaseId: 1n, writeId }),
    encodeSet("b", Buffer.from("2")),
  ].map((data, at) => ({ index: BigInt(at + 2), term: 1n, data }));
  await machine.apply([allowCommand(1n), ...commands], 4n);
  await machine.close();
  return dir;
}

test.each<[string, Partial<KvStoreState>, string, RegExp[]]>([
  ["a lost key", { recordCount: 3n }, "inconsistent", [/should hold 3 records, and holds 2/, REBUILD]],
  ["an extra key", { recordCount: 1n }, "inconsistent", [/should hold 1 records, and holds 2/, REBUILD]],
  ["a lost session", { sessionCount: 2n }, "inconsistent", [/should hold 2 sessions, and holds 1/, REBUILD]],
  ["a lost lease", { leaseCount: 2n }, "inconsistent", [/should hold 2 leases, and holds 1/, REBUILD]],
  ["lost changes", { revision: 5n }, "inconsistent", [/changes end at revision 2, .* is at 5/, REBUILD]],
  [
    "commands of a newer version",
    { commandFormat: NEWEST_COMMAND_FORMAT + 1 },
    "version",
    [/newer version of raft-node/, /start the node with that version/],
  ],
])("a store with %s is rejected", async (_name, lie, code, words) => {
  const dir = await filled();
  const store = await KvStore.open(join(dir, FILE));
  await store.write([], { ...store.readState(), ...lie });
  await store.close();
  const copy = temporaryFolder();
  copyFileSync(join(dir, FILE), join(copy, FILE));
  const fault: unknown = await KvStateMachine.open({ dir: copy }).catch((error: unknown) => error);
  expect(fault).toMatchObject({ code, file: join(copy, FILE) });
  for (const word of words) expect(fault).toHaveProperty("message", expect.stringMatching(word));
  expect(openFiles(copy)).toEqual([]);
});

function encodedState(state: MessageInitShape<typeof KvStoreStateSchema>): Buffer {
  return Buffer.from(toBinary(KvStoreStateSchema, create(KvStoreStateSchema, state)));
}

test.each<[string, string, string, Buffer, string, string]>([
  [
    "of a newer format",
    "about",
    "state",
    encodedState({ fileFormat: 5 }),
    "version",
    "in format 5; this one",
  ],
  ["with metadata of an unknown kind", "about", "other/12345678", Buffer.of(), "corrupt", "is out of place"],
  ["with a lease id that is too short", "about", "lease/1234567", Buffer.of(), "corrupt", "is out of place"],
  ["with a lease id that is too long", "about", "lease/123456789", Buffer.of(), "corrupt", "is out of place"],
  [
    "with a page of changes under a wrong key",
    "past",
    "1234567890123",
    Buffer.of(),
    "corrupt",
    "out of place",
  ],
])("a file %s is rejected before LMDB opens it", async (_name, database, name, body, code, problem) => {
  const path = join(await filled(), FILE);
  const root = open<Buffer, Buffer>(environmentOptions(path));
  const key = Buffer.from(name);
  await root
    .openDB(database, { encoding: "binary", keyEncoding: "binary" })
    .put(key, encodeRecord(key, body, new RecordArena()));
  await root.close();
  await expect(KvStore.open(path)).rejects.toMatchObject({ code, message: expect.stringContaining(problem) });
});

/** Reads the file format, which every version checks before it opens a file. */
function fileFormatOf(path: string): number | undefined {
  const file = LmdbFile.open(path);
  try {
    const about = findDatabase(file, "about");
    for (const item of about === undefined ? [] : readTree(file, about)) {
      if (item.kind !== "value" || item.key.toString() !== "state") continue;
      return fromBinary(KvStoreStateSchema, verifiedBody(path, item.key, item.value)).fileFormat;
    }
    return undefined;
  } finally {
    file.close();
  }
}

test("the file format rises only when older versions would misread the file", async () => {
  const dir = temporaryFolder();
  const machine = await KvStateMachine.open({ dir });
  onTestFinished(() => machine.close());
  const user = authCommand({ case: "userAdd", value: { name: "u" } });
  const formats = [];
  for (const data of [
    encodeSet("a", Buffer.from("1")),
    encodeAllowFormat(2),
    user,
    encodeAllowFormat(4),
    encodeAllowFormat(5),
  ]) {
    const index = machine.appliedIndex + 1n;
    await machine.apply([{ index, term: 1n, data }], index);
    await machine.flush();
    formats.push(fileFormatOf(join(dir, FILE)));
  }
  // In order: nothing new, history, users, sessions that track earlier ones, history indexes.
  expect(formats).toEqual([0, 1, 2, 3, 4]);
});
