// Finds every record in a node's files automatically. One flipped bit in any record must get the file rejected before its
// contents are trusted.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { encodeGrantLease, encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { allowCommand } from "../../store/kv/support.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { damaged, recordsIn } from "./stored-records.js";
import { entriesOf, MEMBERS, openLog, writeOf } from "./support.js";

const FILES = [
  {
    file: "raft.mdb",
    holds: ["/raft/hard_state", "/raft/conf_state", "entries: /raft/entry/"],
    open: (dir: string) => openLog(dir),
    fill: async (dir: string) => {
      const log = await openLog(dir, { bootstrap: MEMBERS });
      await log.append(writeOf(entriesOf(2, 5, 1), 3));
      await log.close();
    },
  },
  {
    file: "state.mdb",
    holds: ["records: a", "about: lease/", "about: session/", "about: state", "past: "],
    open: (dir: string) => KvStateMachine.open({ dir }),
    fill: async (dir: string) => {
      const machine = await KvStateMachine.open({ dir });
      const writeId = create(WriteIdSchema, { clientId: Buffer.alloc(16, 1), sequence: 1n });
      const commands = [
        encodeGrantLease(1n, 60_000),
        encodeSet("a", Buffer.from("1"), { leaseId: 1n, writeId }),
        encodeSet("b", Buffer.from("2")),
      ].map((data, at) => ({ index: BigInt(at + 2), term: 1n, data }));
      await machine.apply([allowCommand(1n), ...commands], 4n);
      await machine.close();
    },
  },
];

describe.each(FILES)("$file", ({ file, holds, fill, open }) => {
  test("is rejected when any of its records is corrupted", async () => {
    const whole = temporaryFolder();
    await fill(whole);
    const records = recordsIn(join(whole, file));
    const missing = holds.filter((start) => !records.some(({ name }) => name.startsWith(start)));
    expect(missing).toEqual([]);
    const outcomes = new Map<string, string>();
    for (const { name, value } of records) {
      const dir = temporaryFolder();
      writeFileSync(join(dir, file), damaged(readFileSync(join(whole, file)), value));
      const fault: unknown = await open(dir).then(
        (opened) => opened.close(),
        (error) => error,
      );
      outcomes.set(name, fault instanceof StorageFault ? fault.code : `opened: ${fault}`);
    }
    expect(outcomes).toEqual(new Map(records.map(({ name }) => [name, "checksum"])));
  });
});
