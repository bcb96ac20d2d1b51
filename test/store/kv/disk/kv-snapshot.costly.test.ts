// Snapshots of the key-value state machine on real LMDB files. The restored state equals the pinned one despite concurrent
// commands, damaged bodies are rejected and change nothing, and leftovers of a restore are ignored.

import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test } from "vitest";
import { AuthUserAddRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { type KvRecord, KvStoreStateSchema } from "../../../../src/gen/records/store_pb.js";
import type { Command } from "../../../../src/raft/runtime/ports/state-machine.js";
import { encodeAllowFormat, encodeAuthChange } from "../../../../src/store/kv/commands/kv-command.js";
import { KvFileCompaction } from "../../../../src/store/kv/disk/kv-file-compaction.js";
import { writeSnapshot } from "../../../../src/store/kv/disk/kv-snapshot-format.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { buildStore } from "../../../../src/store/kv/disk/kv-store-builder.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { collectGarbage } from "../../../support/garbage.js";
import { mappedBytes } from "../../../support/mapped-memory.js";
import { openFiles } from "../../../support/open-files.js";
import { storedFiles } from "../../../support/stored-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { openMachine } from "../open-machine.js";
import {
  allowCommand,
  applyAll,
  deleteCommand,
  inChunks,
  recordRows,
  setCommand,
  snapshotBytes,
  textOf,
} from "../support.js";

/** Creates a store with `count` records of mixed sizes, applied up to index `count`. */
async function filled(count: number) {
  const { machine, dir } = await openMachine();
  const commands = Array.from({ length: count }, (_, number) =>
    setCommand(BigInt(number + 1), `key-${number % 97}-${number}`, `${number}`.repeat(1 + (number % 500))),
  );
  await applyAll(machine, commands);
  return { machine, dir };
}

test("a snapshot taken during a file swap is unaffected by later writes", async () => {
  const machine = await KvStateMachine.open({
    dir: temporaryFolder(),
    history: { maxRevisions: 1 },
  });
  onTestFinished(() => machine.close());
  let index = 1n;
  await applyAll(machine, [allowCommand(index)]);
  const write = async (commandOf: (key: string, at: bigint) => Command, count: number) => {
    const keys = Array.from({ length: count }, (_, nth) => `key-${nth}`);
    const commands = keys.map((key) => {
      index += 1n;
      return commandOf(key, index);
    });
    await applyAll(machine, commands);
    await machine.flush();
  };
  await write((key, at) => setCommand(at, key, "x".repeat(4_000)), 1_000);
  await write((key, at) => deleteCommand(at, key), 900);
  await write((key, at) => setCommand(at, key, "1"), 5);
  const expected = await snapshotBytes(machine);
  const full = machine.fileBytes;
  const compaction = machine.compactFile();
  let isOver = false;
  void compaction.finally(() => {
    isOver = true;
  });
  while (machine.fileBytes === full && !isOver) await setImmediate();
  const snapshot = await machine.snapshot();
  expect(machine.fileBytes).toBeLessThan(full);
  for (let round = 1; round <= 5; round += 1) {
    await write((key, at) => setCommand(at, key, `later ${round}`.repeat(200)), 300);
  }
  const chunks: Uint8Array[] = [];
  await snapshot.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
  snapshot.release();
  expect(Buffer.concat(chunks).equals(expected)).toBe(true);
  await compaction;
}, 20_000);

/** Waits a few event loop turns, because recently used buffers are freed late. */
async function heldBytes(): Promise<number> {
  for (let turn = 0; turn < 4; turn += 1) {
    collectGarbage();
    await setImmediate();
  }
  return process.memoryUsage().arrayBuffers;
}

test("a reader of the old file does not keep writes after compaction in memory", async () => {
  const dir = temporaryFolder();
  const machine = await KvStateMachine.open({ dir, history: { maxRevisions: 1 } });
  onTestFinished(() => machine.close());
  const value = "x".repeat(1_000_000);
  await applyAll(machine, [setCommand(1n, "large", value.repeat(5))]);
  await machine.flush();
  await applyAll(machine, [deleteCommand(2n, "large"), setCommand(3n, "small", "1")]);
  await machine.flush();
  const snapshot = await machine.snapshot();
  const full = machine.fileBytes;
  const compaction = machine.compactFile();
  while (machine.fileBytes === full) await setImmediate();
  const before = await heldBytes();
  for (let index = 4n; index < 24n; index += 1n) {
    await applyAll(machine, [setCommand(index, `key-${index}`, value)]);
    await machine.flush();
  }
  expect((await heldBytes()) - before).toBeLessThan(10_000_000);
  snapshot.release();
  await compaction;
});

test("writes during compaction are not buffered in memory", async () => {
  const dir = temporaryFolder();
  let store = await KvStore.create(join(dir, "state.mdb"));
  onTestFinished(() => store.close());
  const state = create(KvStoreStateSchema);
  await store.write(recordRows(["large"], "x".repeat(5_000_000)), state);
  await store.write(recordRows(["large"], undefined), state);
  let turns = 0;
  let grownBytes = 0;
  const writeMuch = async () => {
    const before = await heldBytes();
    for (let nth = 0; nth < 40; nth += 1) {
      const rows = recordRows([`key-${nth}`], "x".repeat(1_000_000));
      await store.write(rows, state);
      compaction.written(rows, state);
    }
    grownBytes = (await heldBytes()) - before;
  };
  const compaction: KvFileCompaction = new KvFileCompaction({
    dir,
    store: () => store,
    betweenWrites: async (run) => {
      turns += 1;
      // At this point the records have been copied, but the changes have not.
      if (turns === 2) await writeMuch();
      return run();
    },
    replace: (replacement) => {
      store = replacement;
    },
    fail: (error) => new Error("failed", { cause: error }),
  });
  expect(await compaction.run()).toBe(true);
  expect(grownBytes).toBeLessThan(15_000_000);
  expect(["large", "key-19"].map((key) => store.get("records", key) !== undefined)).toEqual([false, true]);
});

test("restoring or closing during compaction keeps the state and leaves no files", async () => {
  const { machine, dir } = await filled(2_000);
  const body = await snapshotBytes(machine);
  const keys = Array.from({ length: 2_000 }, (_, number) => `key-${number % 97}-${number}`);
  await applyAll(
    machine,
    keys.map((key, nth) => deleteCommand(BigInt(2_001 + nth), key)),
  );
  await machine.flush();
  const first = machine.compactFile();
  await machine.restore(2_000n, inChunks(body, 65_536));
  await first;
  expect((await snapshotBytes(machine)).equals(body)).toBe(true);
  const second = machine.compactFile();
  await Promise.all([second, machine.close()]);
  expect(storedFiles(dir)).toEqual(["state.mdb", "state.mdb-writer-lock"]);
  const { machine: again } = await openMachine({ dir });
  expect((await snapshotBytes(again)).equals(body)).toBe(true);
});

test.runIf(process.platform === "linux")(
  "a restore succeeds if compaction is requested during the old file's last flush",
  async () => {
    const { machine: source } = await filled(50);
    const body = await snapshotBytes(source);
    const dir = temporaryFolder();
    // The buffered changes are flushed once the new state is complete.
    const machine = await KvStateMachine.open({ dir, flushDelayMs: 3_600_000, flushBytes: 2 ** 30 });
    onTestFinished(() => machine.close().catch(() => undefined));
    const value = "x".repeat(1_000_000);
    await applyAll(machine, [setCommand(1n, "large", value.repeat(10))]);
    await machine.flush();
    await applyAll(machine, [deleteCommand(2n, "large")]);
    await machine.flush();
    const more = Array.from({ length: 40 }, (_, nth) => setCommand(BigInt(nth + 3), `key-${nth}`, value));
    await applyAll(machine, more);
    let isRead = false;
    async function* chunks() {
      yield* inChunks(body, 65_536);
      isRead = true;
    }
    const restored = machine.restore(50n, chunks());
    while (!isRead || openFiles(dir).some((file) => file.includes("incoming"))) await setImmediate();
    await Promise.all([restored, machine.compactFile()]);
    expect((await snapshotBytes(machine)).equals(body)).toBe(true);
  },
);

test("stores in one process are compacted one at a time, and small ones are skipped", async () => {
  const small = await filled(10);
  await small.machine.flush();
  const smallBytes = small.machine.fileBytes;
  const stores = await Promise.all([1, 2, 3].map(() => openMachine()));
  const keys = Array.from({ length: 500 }, (_, nth) => `key-${nth}`);
  for (const { machine } of stores) {
    const set = keys.map((key, nth) => setCommand(BigInt(nth + 1), key, "x".repeat(2_000)));
    const deleted = keys.map((key, nth) => deleteCommand(BigInt(nth + 501), key));
    for (const commands of [set, deleted]) {
      await applyAll(machine, commands);
      await machine.flush();
    }
  }
  const sizes = () => stores.map(({ machine }) => machine.fileBytes);
  const before = sizes();
  let isOver = false;
  const compacted = Promise.all([small, ...stores].map(({ machine }) => machine.compactFile())).finally(
    () => {
      isOver = true;
    },
  );
  while (!isOver) {
    const names = stores.flatMap(({ dir }) => readdirSync(dir));
    expect(names.filter((name) => /^compacted.*mdb$/.test(name)).length).toBeLessThan(2);
    await setImmediate();
  }
  await compacted;
  for (const [nth, size] of sizes().entries()) expect(size).toBeLessThan((before[nth] ?? 0) / 2);
  expect(small.machine.fileBytes).toBe(smallBytes);
});

describe("snapshot and restore", () => {
  test("a restored store equals the original, down to its snapshot's bytes", async () => {
    const { machine } = await filled(3_000);
    const body = await snapshotBytes(machine);
    const { machine: other } = await openMachine();
    await applyAll(other, [setCommand(1n, "only here", "1")]);
    await other.restore(3_000n, inChunks(body, 65_536));
    expect(other.get("only here")).toBeUndefined();
    expect([other.appliedIndex, other.durableIndex]).toEqual([3_000n, 3_000n]);
    expect([other.revision, other.recordCount]).toEqual([machine.revision, machine.recordCount]);
    const plain = (record: KvRecord | undefined) => record && { ...record, value: [...record.value] };
    expect(plain(other.get("key-2-99"))).toEqual(plain(machine.get("key-2-99")));
    expect((await snapshotBytes(other)).equals(body)).toBe(true);
    expect(await applyAll(other, [setCommand(3_001n, "next", "1")])).toMatchObject([{ revision: 3_001n }]);
  });

  test("a store can be restored while a flush is in flight", async () => {
    const { machine } = await filled(200);
    const body = await snapshotBytes(machine);
    for (let time = 0; time < 5; time += 1) {
      const dir = temporaryFolder();
      const other = await KvStateMachine.open({ dir, flushDelayMs: 0 });
      onTestFinished(() => other.close().catch(() => undefined));
      for (let index = 1n; index <= 20n; index += 1n) {
        await applyAll(other, [setCommand(index, `old-${index}`, "x".repeat(50_000))]);
      }
      await other.restore(200n, inChunks(body, 65_536));
      expect(await applyAll(other, [setCommand(201n, "next", "1")])).toMatchObject([{ revision: 201n }]);
      await other.close();
      const again = await KvStateMachine.open({ dir });
      expect([again.recordCount, again.get("old-1"), textOf(again, "next")]).toEqual([201n, undefined, "1"]);
      await again.close();
    }
  });

  test("snapshots include users, in a format that versions without users reject", async () => {
    const { machine } = await openMachine();
    // The version follows the first frame's head and the tag of its first field.
    const formatOf = (body: Buffer) => body[10];
    expect(formatOf(await snapshotBytes(machine))).toBe(3);
    const data = encodeAuthChange({
      case: "userAdd",
      value: create(AuthUserAddRequestSchema, { name: "u" }),
    });
    await applyAll(machine, [{ index: 1n, term: 1n, data }]);
    const body = await snapshotBytes(machine);
    expect(formatOf(body)).toBe(4);
    const { machine: other, dir } = await openMachine();
    await other.restore(1n, inChunks(body, 100));
    expect(other.auth.user("u")?.since).toBe(1n);
    await other.close();
    expect((await openMachine({ dir })).machine.auth.state).toEqual(machine.auth.state);
  });

  test("the snapshot format version rises with the command format", async () => {
    const formats = [];
    for (const format of [1, 2, 3, 4]) {
      const { machine } = await openMachine();
      await applyAll(machine, [{ index: 1n, term: 1n, data: encodeAllowFormat(format) }]);
      formats.push((await snapshotBytes(machine))[10]);
    }
    expect(formats).toEqual([3, 3, 4, 5]);
  });

  test.skipIf(process.platform !== "linux")(
    "taking a snapshot does not keep the store mapped in memory",
    async () => {
      const { machine, dir } = await filled(5_000);
      await machine.close();
      const { machine: again } = await openMachine({ dir });
      const before = mappedBytes(dir);
      expect((await snapshotBytes(again)).length).toBeGreaterThan(4 * 1024 * 1024);
      expect(mappedBytes(dir) - before).toBeLessThan(1024 * 1024);
    },
  );

  test("commands applied while a snapshot is written are not in it", async () => {
    const { machine } = await filled(2_000);
    const expected = await snapshotBytes(machine);
    const snapshot = await machine.snapshot();
    expect(snapshot.appliedIndex).toBe(2_000n);
    let index = 2_000n;
    const chunks: Uint8Array[] = [];
    await snapshot.write(async (chunk) => {
      chunks.push(Uint8Array.from(chunk));
      // Rewrites most pages twice, because the second pass would reuse pages that the first one freed.
      for (let time = 0; time < 2; time += 1) {
        const changed = Array.from({ length: 500 }, (_, n) =>
          setCommand(++index, `key-${n % 97}-${n}`, "changed"),
        );
        await applyAll(machine, [
          deleteCommand(++index, "key-0-0"),
          setCommand(++index, "zzz", "late"),
          ...changed,
        ]);
        await machine.flush();
      }
    });
    snapshot.release();
    expect(chunks.length).toBeGreaterThan(2);
    expect(Buffer.concat(chunks).equals(expected)).toBe(true);
    expect(textOf(machine, "key-1-1")).toBe("changed");
  });

  test("released snapshots and replaced or closed stores leave no file open", async () => {
    const { machine, dir } = await filled(100);
    const body = await snapshotBytes(machine);
    const open = openFiles(dir).length;
    for (let time = 0; time < 3; time += 1) {
      const snapshot = await machine.snapshot();
      snapshot.release();
      snapshot.release();
      expect(openFiles(dir)).toHaveLength(open);
    }
    await machine.snapshot();
    await expect(machine.restore(100n, inChunks(body.subarray(1), 1_000))).rejects.toThrow();
    await machine.restore(100n, inChunks(body, 1_000));
    expect(openFiles(dir)).toHaveLength(open);
    await machine.snapshot();
    await machine.close();
    expect(openFiles(dir)).toEqual([]);
  });

  test("a cleared store frees its space and stays empty until it is restored", async () => {
    const { machine, dir } = await filled(1_000);
    const body = await snapshotBytes(machine);
    const before = machine.fileBytes;
    await machine.clear();
    expect(machine.fileBytes).toBeLessThan(before / 4);
    expect([machine.appliedIndex, machine.recordCount, machine.get("key-2-99")]).toEqual([0n, 0n, undefined]);
    await machine.close();
    const { machine: again } = await openMachine({ dir });
    expect(again.appliedIndex).toBe(0n);
    await again.restore(1_000n, inChunks(body, 65_536));
    expect((await snapshotBytes(again)).equals(body)).toBe(true);
  });
});

describe("failed restores", () => {
  test("a truncated or corrupt body is rejected and the state is unchanged", async () => {
    const { machine } = await filled(12);
    const body = await snapshotBytes(machine);
    const { machine: other, dir } = await openMachine();
    await applyAll(other, [setCommand(1n, "mine", "still here")]);
    for (let at = 0; at < body.length; at += 29) {
      await expect(other.restore(12n, inChunks(body.subarray(0, at), 50))).rejects.toThrow(/snapshot/);
      const changed = Buffer.from(body);
      changed.writeUInt8(changed.readUInt8(at) ^ 0x41, at);
      await expect(other.restore(12n, inChunks(changed, 50))).rejects.toThrow(/snapshot|checksum/);
    }
    expect(textOf(other, "mine")).toBe("still here");
    expect([...readdirSync(dir), ...openFiles(dir)].join()).not.toContain("incoming");
    await other.restore(12n, inChunks(body, 50));
    expect(other.appliedIndex).toBe(12n);
  });

  test("a body with the wrong index is rejected", async () => {
    const { machine } = await filled(3);
    const body = await snapshotBytes(machine);
    const { machine: other } = await openMachine();
    await expect(other.restore(4n, inChunks(body, 50))).rejects.toThrow("is as of 3, expected 4");
  });

  test("a source that fails halfway leaves the state unchanged", async () => {
    const { machine } = await filled(500);
    const body = await snapshotBytes(machine);
    async function* failing() {
      yield body.subarray(0, body.length / 2);
      throw new Error("connection lost");
    }
    await expect(machine.restore(500n, failing())).rejects.toThrow("connection lost");
    expect((await snapshotBytes(machine)).equals(body)).toBe(true);
  });

  test("opening a store removes the leftovers of an interrupted restore", async () => {
    const { machine, dir } = await filled(5);
    await machine.close();
    writeFileSync(join(dir, "incoming.mdb"), "partial file");
    writeFileSync(join(dir, "incoming.mdb-lock"), "");
    const { machine: again } = await openMachine({ dir });
    expect(again.recordCount).toBe(5n);
    expect(storedFiles(dir)).toEqual(["state.mdb", "state.mdb-writer-lock"]);
  });
});

test("a node stops instead of skipping commands of a newer version", async () => {
  const state = create(KvStoreStateSchema, { appliedIndex: 1n, commandFormat: NEWEST_COMMAND_FORMAT + 1 });
  const refusal = /commands of a newer version/;
  const { machine, dir } = await openMachine();
  const chunks: Uint8Array[] = [];
  const pin = { state, page: () => [], release: () => {} };
  await writeSnapshot(pin, 0n, async (chunk) => void chunks.push(chunk));
  await expect(machine.restore(1n, inChunks(Buffer.concat(chunks), 100))).rejects.toThrow(refusal);

  const data = encodeAllowFormat(state.commandFormat);
  const apply = async () => machine.apply([setCommand(1n, "a", "1"), { index: 2n, term: 1n, data }], 2n);
  await expect(apply()).rejects.toThrow(refusal);
  await machine.close().catch(() => undefined);
  // Nothing was persisted, so a version that supports the commands applies each of them once.
  expect((await openMachine({ dir })).machine.appliedIndex).toBe(0n);

  const later = temporaryFolder();
  await buildStore(join(later, "state.mdb"), (store) => store.write([], state));
  await expect(openMachine({ dir: later })).rejects.toThrow(refusal);
});
