// A backlog behind a slow disk is written in several transactions. Each leaves a state that really existed, so a crash is safe at
// any moment. A snapshot reflects the moment it was taken, without blocking on the disk.

import { copyFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { DeleteRangeRequestSchema, TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import type { Command } from "../../../../src/raft/runtime/ports/state-machine.js";
import { encodeDeleteRange, encodeEtcdTxn, encodeTxn } from "../../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { prefixSpan } from "../../../../src/store/kv/kv-key-range.js";
import type { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { storedKey } from "../../../../src/store/kv/tables/stored-keys.js";
import { finish } from "../../../../src/util/work.js";
import { openFiles } from "../../../support/open-files.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { openMachine } from "../open-machine.js";
import { encodeRandom, randomCommand } from "../random-commands.js";
import { eventsAt } from "../read-at-once.js";
import {
  allowCommand,
  applyAll,
  inChunks,
  setCommand,
  snapshotBytes,
  textOf,
  watchableEvents,
} from "../support.js";

type RandomCommand = Parameters<typeof encodeRandom>[0];

/** Simulates a slow disk: each transaction blocks until the test releases it. */
function slowDisk() {
  const { write } = KvStore.prototype;
  const waiting: (() => void)[] = [];
  /** The number of keys in each transaction. */
  const sizes: number[] = [];
  const writing = vi.spyOn(KvStore.prototype, "write").mockImplementation(async function (
    this: KvStore,
    ...given
  ) {
    sizes.push(given[0].length);
    await new Promise<void>((resolve) => waiting.push(resolve));
    await write.apply(this, given);
  });
  const letOneGo = async () => {
    await expect.poll(() => waiting.length, { interval: 1 }).toBeGreaterThan(0);
    waiting.shift()?.();
  };
  const letAllGo = (): void => {
    writing.mockImplementation(write);
    for (const go of waiting.splice(0)) go();
  };
  onTestFinished(() => {
    letAllGo();
    writing.mockRestore();
  });
  return { sizes, letOneGo, letAllGo };
}

function sets(from: number, count: number, bytes = 1): Command[] {
  return Array.from({ length: count }, (_, at) =>
    setCommand(BigInt(from + at), `k${from + at}`, "x".repeat(bytes)),
  );
}

test("a backlog is written in several transactions that each advance the durable index", async () => {
  const { machine } = await openMachine({ flushBytes: 10_000 });
  const disk = slowDisk();
  for (const command of sets(1, 100, 1_000)) await applyAll(machine, [command]);
  const flushed = machine.flush();
  const durable = [machine.durableIndex];
  while (durable.at(-1) !== 100n) {
    const before = machine.durableIndex;
    await disk.letOneGo();
    await expect.poll(() => machine.durableIndex, { interval: 1 }).toBeGreaterThan(before);
    durable.push(machine.durableIndex);
    expect(["k1", "k50", "k100"].map((key) => textOf(machine, key)?.length)).toEqual([1_000, 1_000, 1_000]);
  }
  await flushed;
  expect(durable.length).toBeGreaterThan(8);
  expect(Math.max(...disk.sizes)).toBeLessThan(15);
  expect(disk.sizes.reduce((sum, size) => sum + size)).toBe(100);
});

test("a key reads as its newest value throughout a flush", async () => {
  const { machine } = await openMachine();
  for (let index = 1n; index <= 50n; index += 1n) {
    await applyAll(machine, [setCommand(index, "k", `${index}`)]);
    let isFlushed = false;
    const flushed = machine.flush().then(() => {
      isFlushed = true;
      expect(textOf(machine, "k")).toBe(`${index}`);
    });
    while (!isFlushed) {
      expect(textOf(machine, "k")).toBe(`${index}`);
      await nextTurn();
    }
    await flushed;
  }
});

test("session data counts towards the limit on unflushed bytes", async () => {
  const { machine } = await openMachine({ flushBytes: 1_000, maxUnflushedBytes: 1_000_000 });
  await applyAll(machine, sets(1, 1, 10_000));
  await machine.flush();
  const disk = slowDisk();
  const clientId = Buffer.alloc(16, 1);
  let result: ReturnType<KvStateMachine["apply"]> = [];
  // The changes are tiny, but the session keeps each response.
  for (let index = 2n; index <= 60n && !(result instanceof Promise); index += 1n) {
    const txn = create(TxnRequestSchema, {
      success: [
        { operation: { case: "get", value: { key: "k1" } } },
        { operation: { case: "set", value: { key: `small ${index}` } } },
      ],
      writeId: { clientId, sequence: index },
    });
    result = machine.apply([{ index, term: 1n, data: encodeTxn(txn) }], index);
  }
  expect(result).toBeInstanceOf(Promise);
  disk.letAllGo();
  expect(await result).toHaveLength(1);
});

/** Applies commands, and returns a copy of the file as it was after each transaction. */
async function copiesOfEachWrite(machine: KvStateMachine, commands: readonly Command[]): Promise<string[]> {
  const dirs: string[] = [];
  const { write } = KvStore.prototype;
  const writing = vi.spyOn(KvStore.prototype, "write").mockImplementation(async function (
    this: KvStore,
    ...given
  ) {
    await write.apply(this, given);
    const dir = temporaryFolder();
    copyFileSync(this.path, join(dir, "state.mdb"));
    dirs.push(dir);
  });
  try {
    for (const command of commands) await applyAll(machine, [command]);
    await machine.flush();
  } finally {
    writing.mockRestore();
  }
  return dirs;
}

test("a store recovers to the same state after a crash between any two transactions", async () => {
  const options = { flushBytes: 700, history: { maxRevisions: 12 } };
  const crashAfterSome = async (random: readonly RandomCommand[], chosen: number): Promise<void> => {
    const all = [
      allowCommand(1n),
      ...random.map((command, at) => ({ index: BigInt(at + 2), term: 1n, data: encodeRandom(command) })),
    ];
    const { machine } = await openMachine(options);
    const copies = await copiesOfEachWrite(machine, all);
    const [body, past] = [await snapshotBytes(machine), watchableEvents(machine.history)];
    await machine.close();
    for (const [at, dir] of copies.entries()) {
      if (at % 6 !== chosen) continue;
      const { machine: again } = await openMachine({ ...options, dir });
      const missing = all.slice(Number(again.appliedIndex));
      if (missing.length > 0) await applyAll(again, missing);
      expect((await snapshotBytes(again)).equals(body)).toBe(true);
      expect(watchableEvents(again.history)).toEqual(past);
      await again.close();
    }
  };
  const commands = fc.array(randomCommand, { minLength: 10, maxLength: 60, size: "max" });
  let last = Promise.resolve();
  const property = fc.property(commands, fc.nat(5), (random, chosen) => {
    last = crashAfterSome(random, chosen);
    return last;
  });
  await fc.assert(property, propertyRuns(8));
  // On a timeout, fast-check abandons the last case, which would then use the next test's disk.
  await last;
});

test("a deletion over several transactions is atomic, even after a crash", async () => {
  const { machine } = await openMachine({ flushBytes: 200_000 });
  await applyAll(machine, [allowCommand(1n), ...sets(2, 1_500, 10)]);
  await machine.flush();
  const countOf = (store: KvStateMachine) =>
    finish(store.read(({ reader }) => reader.count(prefixSpan("k1"))));
  const before = await snapshotBytes(machine);
  const range = { range: { case: "prefix", value: "k" } } as const;
  const deletion = {
    index: 1_502n,
    term: 1n,
    data: encodeDeleteRange(create(DeleteRangeRequestSchema, { range })),
  };
  const copying = copiesOfEachWrite(machine, [deletion]);
  let turns = 0;
  for (; machine.revision === 1_500n; turns += 1) {
    expect([textOf(machine, "k10"), countOf(machine), machine.recordCount]).toEqual([
      "x".repeat(10),
      612,
      1_500n,
    ]);
    await nextTurn();
  }
  const copies = await copying;
  expect([turns > 2, copies.length > 2, countOf(machine)]).toEqual([true, true, 0]);
  expect(eventsAt(machine.history, 1_501n)).toHaveLength(1_500);
  const { machine: crashed } = await openMachine({ dir: copies[1] ?? "" });
  expect((await snapshotBytes(crashed)).equals(before)).toBe(true);
  await applyAll(crashed, [deletion]);
  expect((await snapshotBytes(crashed)).equals(await snapshotBytes(machine))).toBe(true);
});

test("a store opens after a crash in a transaction that has enlarged a value and then deleted it", async () => {
  const { machine } = await openMachine({ flushBytes: 200_000 });
  await applyAll(machine, [allowCommand(1n), ...sets(2, 1_500, 10)]);
  await machine.flush();
  // Only nested transactions of etcd's API can change a key twice.
  const writes = [
    { case: "requestPut", value: { key: Buffer.from("k10"), value: Buffer.alloc(20_000) } },
    { case: "requestDeleteRange", value: { key: Buffer.from("k"), rangeEnd: Buffer.from("l") } },
  ] as const;
  const txn = create(EtcdTxnRequestSchema, {
    success: writes.map((request) => ({
      request: { case: "requestTxn" as const, value: { success: [{ request }] } },
    })),
  });
  const copies = await copiesOfEachWrite(machine, [{ index: 1_502n, term: 1n, data: encodeEtcdTxn(txn) }]);
  const writing = vi.spyOn(KvStore.prototype, "write");
  onTestFinished(() => writing.mockRestore());
  const { machine: crashed } = await openMachine({ dir: copies[1] ?? "" });
  expect(textOf(crashed, "k10")).toBe("x".repeat(10));
  // lmdb can abort if a transaction frees a large value that it has written, but too rarely for a test to see that.
  const counts = writing.mock.calls.map(
    ([rows]) => rows.filter(({ table, key }) => table === "records" && key === storedKey("k10")).length,
  );
  expect(Math.max(...counts)).toBe(1);
});

test("a snapshot is point-in-time and does not block commands on the disk", async () => {
  const { machine: other } = await openMachine();
  const { machine } = await openMachine();
  const started = sets(1, 50, 100);
  for (const store of [machine, other]) await applyAll(store, started.slice(0, 20));
  const disk = slowDisk();
  const flushing = machine.flush();
  for (const store of [machine, other]) await applyAll(store, started.slice(20));
  const snapshots = [await machine.snapshot(), await machine.snapshot()];
  expect([machine.durableIndex, ...snapshots.map(({ appliedIndex }) => appliedIndex)]).toEqual([
    0n,
    50n,
    50n,
  ]);
  await applyAll(machine, [setCommand(51n, "k1", "later"), setCommand(52n, "later", "1")]);
  const later = await machine.snapshot();
  disk.letAllGo();
  await flushing;
  const expected = await snapshotBytes(other);
  for (const snapshot of snapshots) {
    const chunks: Uint8Array[] = [];
    await snapshot.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
    snapshot.release();
    expect(Buffer.concat(chunks).equals(expected)).toBe(true);
  }
  await applyAll(other, [setCommand(51n, "k1", "later"), setCommand(52n, "later", "1")]);
  const chunks: Uint8Array[] = [];
  await later.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
  later.release();
  expect(Buffer.concat(chunks).equals(await snapshotBytes(other))).toBe(true);
});

test("a snapshot released before its state is flushed leaves no file open", async () => {
  const { machine, dir } = await openMachine();
  const open = openFiles(dir).length;
  await applyAll(machine, sets(1, 5));
  const snapshot = await machine.snapshot();
  const written = snapshot.write(async () => undefined);
  snapshot.release();
  await expect(written).rejects.toThrow("released");
  await machine.flush();
  expect(openFiles(dir)).toHaveLength(open);
});

test.each<[string, (machine: KvStateMachine, body: Buffer) => Promise<void>]>([
  ["restored", (machine, body) => machine.restore(5n, inChunks(body, 100))],
  ["cleared", (machine) => machine.clear()],
  ["closed", (machine) => machine.close()],
])("a new snapshot rejects when its store is %s", async (_, end) => {
  const { machine: other } = await openMachine();
  await applyAll(other, sets(1, 5));
  const body = await snapshotBytes(other);
  const { machine } = await openMachine();
  await applyAll(machine, sets(1, 5));
  const snapshot = await machine.snapshot();
  await end(machine, body);
  await expect(snapshot.write(async () => undefined)).rejects.toThrow("released");
  snapshot.release();
});
