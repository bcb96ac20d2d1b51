// A store loaded from disk, a snapshot or a backup behaves like one that never stopped: the same results, watch events, past
// states and snapshot bytes.

import { create, toJson } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { DeleteRangeRequestSchema, TxnRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { KvStoreStateSchema } from "../../../src/gen/records/store_pb.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeCompact,
  encodeDeleteRange,
  encodeEtcdTxn,
  encodeGrantLease,
  encodeMemberChange,
  encodeSet,
  encodeTimeMark,
  encodeTxn,
} from "../../../src/store/kv/commands/kv-command.js";
import { SKIPPED_REVISIONS } from "../../../src/store/kv/commands/kv-restores.js";
import { bodyForNewStore, readSnapshot } from "../../../src/store/kv/disk/kv-snapshot-format.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { MAX_SESSION_IDLE_ENTRIES } from "../../../src/store/kv/kv-limits.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { KvSessions } from "../../../src/store/kv/metadata/kv-sessions.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { encodeRandom, randomCommand, withNumbers } from "./random-commands.js";
import { applyOne, authCommand, entriesAt, inChunks, snapshotBytes, watchableEvents } from "./support.js";

const HISTORY = { maxRevisions: 12, maxBytes: 30_000 };

/** Generates commands, each with the number of empty log entries before it and whether a flush follows it. */
const steps = (maxLength: number) =>
  fc.array(
    fc.record({
      command: randomCommand,
      gap: fc.constantFrom(0, 0, 0, 2),
      /** With `begin`, later commands are applied while the flush is in flight. */
      flush: fc.constantFrom(...Array<"no">(10).fill("no"), "begin", "finish"),
    }),
    {
      maxLength,
      size: "max",
    },
  );
type Steps = typeof steps extends (length: number) => fc.Arbitrary<infer T> ? T : never;

function open(dir: string): Promise<KvStateMachine> {
  return KvStateMachine.open({ dir, history: HISTORY, flushDelayMs: 3_600_000 });
}

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");

/** Returns every result in its wire encoding. */
async function run(machine: KvStateMachine, part: Steps, revisionOf?: (known: bigint) => bigint) {
  const results = [];
  for (const { command, gap, flush } of part) {
    const index = machine.appliedIndex + BigInt(gap) + 1n;
    const data = encodeRandom(command, revisionOf);
    const [result] = await machine.apply([{ index, term: 1n, data }], index);
    results.push(hex(result ?? new Uint8Array()));
    const flushed = flush === "no" ? undefined : machine.flush();
    if (flush === "finish") await flushed;
  }
  return results;
}

/** Returns everything observable about a store from a revision on. */
function viewOf(machine: KvStateMachine, since = 0n) {
  const { history, leases, revision, recordCount, sessionCount, compactedRevision, commandFormats } = machine;
  const { floor, revisions } = watchableEvents(history);
  const from = floor > since ? floor : since;
  const states = [];
  for (let at = from; at <= revision; at += 1n) {
    if (at >= compactedRevision) states.push(entriesAt(machine, at));
  }
  const lives = [...leases].map(({ id, ttlMs, keys }) => `${id} ${ttlMs} ${[...keys].sort().join()}`).sort();
  const counts = { revision, compactedRevision, recordCount, sessionCount, leasedKeys: leases.keyCount };
  const changes = revisions.slice(Number(from - floor));
  return { from, changes, states, lives, counts, format: commandFormats.allowed };
}

/** Gives `machine` the state of `source`, as it is after a restore or a recovery. */
async function jump(
  machine: KvStateMachine,
  source: KvStateMachine,
  distance = 1_800_000_000_000_000n,
): Promise<void> {
  const index = source.appliedIndex + distance;
  await machine.restore(index, bodyForNewStore(inChunks(await snapshotBytes(source), 30), index));
}

test("a store behaves the same after a restart or a snapshot install", async () => {
  await fc.assert(
    fc.property(steps(40), steps(40), async (before, after) => {
      const dirs = [1, 2, 3].map(() => temporaryFolder());
      const [running, stopped, installed] = await Promise.all(dirs.map(open));
      if (running === undefined || stopped === undefined || installed === undefined) throw new Error("none");
      let reopened = stopped;
      try {
        await run(running, before);
        await run(stopped, before);
        await stopped.close();
        reopened = await open(dirs[1] ?? "");
        const base = running.revision;
        // A file that older versions may have to reopen has no history.
        const known = running.commandFormats.allowed > 1 ? 0n : base;
        expect(viewOf(reopened, known)).toEqual(viewOf(running, known));
        const body = await snapshotBytes(running);
        expect(body.equals(await snapshotBytes(reopened))).toBe(true);
        // The earlier state must leave no trace.
        const old = [encodeGrantLease(9n, 1_000), encodeSet("old", Buffer.from("old"), { leaseId: 9n })];
        await installed.apply(
          [...old.entries()].map(([at, data]) => ({ index: BigInt(at + 1), term: 1n, data })),
          2n,
        );
        await installed.restore(running.appliedIndex, inChunks(body, 1_000));

        const results = await run(running, after);
        expect(await run(reopened, after)).toEqual(results);
        expect(await run(installed, after)).toEqual(results);
        expect(viewOf(reopened, known)).toEqual(viewOf(running, known));
        expect(viewOf(installed, base)).toEqual(viewOf(running, base));
        const last = await snapshotBytes(running);
        expect(last.equals(await snapshotBytes(reopened))).toBe(true);
        expect(last.equals(await snapshotBytes(installed))).toBe(true);
      } finally {
        await Promise.all([running, reopened, installed].map((machine) => machine.close()));
      }
    }),
    propertyRuns(8),
  );
});

test("clearing or restoring a store leaves nothing of its old state", async () => {
  const machines = await Promise.all([1, 2, 3].map(() => open(temporaryFolder())));
  const [fresh, cleared, installed] = machines;
  if (!(fresh && cleared && installed)) throw new Error("none");
  onTestFinished(async () => void (await Promise.all(machines.map((machine) => machine.close()))));
  const write = { writeId: create(WriteIdSchema, { clientId: Buffer.alloc(16, 1), sequence: 1n }) };
  const commands = (name: string) => [
    encodeGrantLease(9n, 1_000),
    encodeSet(name, Buffer.from(name), { leaseId: 9n, ...write }),
    authCommand({ case: "userAdd", value: { name } }),
  ];
  // The old state also includes a restore from a backup and a compacted history.
  for (const machine of [cleared, installed]) {
    await applyOne(machine, encodeAllowFormat(NEWEST_COMMAND_FORMAT));
    for (const data of [...commands("old"), encodeCompact(1n)]) await applyOne(machine, data);
    await jump(machine, machine);
  }
  await cleared.clear();
  await installed.restore(0n, inChunks(await snapshotBytes(fresh), 500));
  const [expected, ...others] = await Promise.all(
    machines.map(async (machine) => {
      const results = [];
      for (const data of commands("new")) results.push(await applyOne(machine, data));
      return { results, view: viewOf(machine), body: hex(await snapshotBytes(machine)) };
    }),
  );
  expect(others).toEqual([expected, expected]);
});

test("a store restored from a backup behaves the same, with shifted revisions", async () => {
  await fc.assert(
    fc.property(steps(30), steps(30), async (before, after) => {
      const first = await open(temporaryFolder());
      const restored = await open(temporaryFolder());
      try {
        // Keeps the lease ids that the store assigns apart from those that the commands name.
        await first.apply([], 3n);
        await run(first, before);
        const base = first.revision;
        await jump(restored, first);
        // Keeps those ids apart from the revisions too.
        for (const machine of [first, restored]) await machine.apply([], machine.appliedIndex + 1_000n);
        // An id that the store assigns is the index, plus 10^9 for each number that records skipped revisions.
        const skippedIds = BigInt(restored.restoredRevisions.length) * SKIPPED_REVISIONS;
        const movedIds = restored.appliedIndex - first.appliedIndex + skippedIds;
        const leftOut = restored.revision - base;
        const results = await run(first, after);
        const others = await run(restored, after, (known) => (known > base ? known + leftOut : known));
        const isRevision = (number: bigint) => number >= base + leftOut && number <= restored.revision;
        const isNewId = (number: bigint) =>
          number > restored.revision + 500n && number > movedIds && number < 2n * movedIds;
        const atBase = (number: bigint) =>
          number - (isRevision(number) ? leftOut : 0n) - (isNewId(number) ? movedIds : 0n);
        const opened = (result: string) => decodeResult(Uint8Array.from(Buffer.from(result, "hex")));
        expect(others.map((result) => withNumbers(opened(result), atBase))).toEqual(
          results.map((result) => withNumbers(opened(result), (number) => number)),
        );
        expect(restored.revision - leftOut).toBe(first.revision);
        expect(entriesAt(restored, restored.revision)).toEqual(entriesAt(first, first.revision));
      } finally {
        await Promise.all([first, restored].map((machine) => machine.close()));
      }
    }),
    propertyRuns(8),
  );
});

/**
 * Returns stores restored from a backup in which "a/1" was written at revision 1 under lease 7: one that was restarted, one that
 * received its snapshot, and one restored from a backup of the second.
 */
async function restoredStores() {
  const dirs = [1, 2, 3, 4].map(() => temporaryFolder());
  const [first, restored, received, again] = await Promise.all(dirs.map(open));
  if (!(first && restored && received && again)) throw new Error("none");
  const commands = [
    encodeAllowFormat(NEWEST_COMMAND_FORMAT),
    encodeGrantLease(7n, 1_000),
    encodeSet("a/1", Buffer.from("1"), { leaseId: 7n }),
  ];
  for (const data of commands) await applyOne(first, data);
  await jump(restored, first);
  await restored.close();
  const reopened = await open(dirs[1] ?? "");
  const body = await snapshotBytes(reopened);
  await received.restore(reopened.appliedIndex, inChunks(body, 30));
  await jump(again, received, 1_000_000n);
  const all = [reopened, received, again];
  onTestFinished(async () => void (await Promise.all([first, ...all].map((machine) => machine.close()))));
  return all;
}

test("all keys count as newer than a revision that a restore has undone", async () => {
  const range = { range: { case: "prefix" as const, value: "a/" } };
  for (const machine of await restoredStores()) {
    const deleteUnchanged = (ifUnchangedSince: bigint) =>
      applyOne(machine, encodeDeleteRange(create(DeleteRangeRequestSchema, { range, ifUnchangedSince })));
    const relations = async (known: bigint) => {
      const target = { case: "modRevision" as const, value: known };
      const found = [];
      // Equal, not equal, less, greater.
      for (const relation of [0, 1, 2, 3]) {
        const own = create(TxnRequestSchema, { compare: [{ key: "a/1", relation, target }] });
        found.push((await applyOne(machine, encodeTxn(own))).txn?.succeeded);
      }
      // Equal, greater, less, not equal.
      for (const result of [0, 3, 2, 1]) {
        const compare = [{ key: Buffer.from("a/1"), result, target: 2, targetUnion: target }];
        const txn = create(EtcdTxnRequestSchema, { compare });
        found.push((await applyOne(machine, encodeEtcdTxn(txn))).etcdTxn?.succeeded);
      }
      return found.map(Number).join("");
    };
    expect(await relations(1n)).toBe("10001000");
    for (const lost of [5n, 5_000_000_000n, machine.revision - 1n])
      expect(await relations(lost)).toBe("01010101");
    expect(await relations(machine.revision)).toBe("01100110");
    expect(await deleteUnchanged(5n)).toMatchObject({ refused: true, deleted: 0n });
    expect(await deleteUnchanged(machine.revision)).toMatchObject({ refused: false, deleted: 1n });
  }
});

test("a key that was written between two quick restores keeps its revision for conditions", async () => {
  const [machine] = await restoredStores();
  if (machine === undefined) throw new Error("none");
  const { revision: value } = await applyOne(machine, encodeSet("b", Buffer.from("1")));
  await jump(machine, machine, 1_000_000n);
  const txn = create(TxnRequestSchema, { compare: [{ key: "b", target: { case: "modRevision", value } }] });
  expect((await applyOne(machine, encodeTxn(txn))).txn?.succeeded).toBe(true);
});

test("a write that is retried after a restore takes effect once", async () => {
  const [machine] = await restoredStores();
  if (machine === undefined) throw new Error("none");
  const writeId = create(WriteIdSchema, { clientId: Buffer.alloc(16, 1), sequence: 1n });
  const write = encodeSet("b", Buffer.from("1"), { writeId });
  const first = await applyOne(machine, write);
  await jump(machine, machine, 123_456_000_000n);
  expect(await applyOne(machine, write)).toEqual(first);
});

test("every field of the store's state survives further commands and a restart", async () => {
  const dir = temporaryFolder();
  const machine = await open(dir);
  const set = (client: number, knownRevision = 0n) => {
    const writeId = create(WriteIdSchema, {
      clientId: Buffer.alloc(16, client),
      sequence: 1n,
      knownRevision,
    });
    return encodeSet(`by ${client}`, Buffer.from("1"), { writeId });
  };
  const user = authCommand({ case: "userAdd", value: { name: "u" } });
  for (const data of [
    encodeAllowFormat(NEWEST_COMMAND_FORMAT, 7n),
    encodeGrantLease(9n, 1_000),
    set(1),
    user,
  ]) {
    await applyOne(machine, data);
  }
  await applyOne(machine, encodeCompact(1n));
  // The first client's session expires.
  await machine.apply([], machine.appliedIndex + BigInt(MAX_SESSION_IDLE_ENTRIES));
  await applyOne(machine, set(2, machine.revision));
  await jump(machine, machine);
  await applyOne(machine, encodeSet("later", Buffer.from("1")));
  await applyOne(machine, encodeMemberChange({ id: 1n, change: { case: "promote", value: true } }));
  await applyOne(machine, encodeTimeMark(1n));
  const body = await snapshotBytes(machine);
  await machine.close();
  const received: string[] = [];
  for await (const part of readSnapshot(inChunks(body, 500))) {
    if (part.kind === "header") received.push(...Object.keys(Object(toJson(KvStoreStateSchema, part.state))));
  }
  // Zero and empty fields are omitted, so a new field must be given a value above. `fileFormat` and `owner` apply only to files.
  const fields = KvStoreStateSchema.fields.map(({ jsonName }) => jsonName);
  expect(received.sort()).toEqual(fields.filter((name) => name !== "fileFormat" && name !== "owner").sort());
  const again = await open(dir);
  onTestFinished(() => again.close());
  expect((await snapshotBytes(again)).equals(body)).toBe(true);
});

test("restored leases are marked, and new lease ids skip those that a backup may lack", async () => {
  for (const machine of await restoredStores()) {
    const { leaseId } = await applyOne(machine, encodeGrantLease(0n, 1_000));
    expect(leaseId).toBeGreaterThan(1_000_000n);
    expect([...machine.leases].map(({ id, isRestored }) => [id, isRestored])).toEqual([
      [7n, true],
      [leaseId, false],
    ]);
    expect([...(machine.leases.get(7n)?.keys ?? [])]).toEqual(["a/1"]);
  }
});

test("sessions expire identically, however often they are reloaded from disk", async () => {
  const limits = { maxSessions: 4, maxBytes: 4_000, maxIdleEntries: 12, maxResults: 3 };
  const step = fc.record({
    client: fc.nat(6),
    sequence: fc.integer({ min: 1, max: 9 }),
    finishedBelow: fc.nat(9),
    known: fc.nat(60),
    gap: fc.constantFrom(1, 1, 1, 5, 13),
    bytes: fc.constantFrom(2, 2, 400, 1_200),
    reload: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: "max" }), (all) => {
      const running = new KvSessions(limits);
      let loaded = new KvSessions(limits);
      const disks = [new Map<string, string>(), new Map<string, string>()];
      let index = 0n;
      for (const { client, sequence, finishedBelow, known, gap, bytes, reload } of all) {
        index += BigInt(gap);
        const id = create(WriteIdSchema, {
          clientId: Buffer.alloc(16, client),
          sequence: BigInt(sequence),
          finishedBelow: BigInt(Math.min(finishedBelow, sequence)),
          knownRevision: BigInt(known),
        });
        const [first, second] = [running, loaded].map((sessions, at) => {
          sessions.expire(index);
          const admission = sessions.admit(id);
          if (admission.kind === "new") sessions.record(id, index, index, Buffer.alloc(bytes, sequence));
          const disk = disks[at] ?? new Map<string, string>();
          for (const { id: name, body } of sessions.takeDirty()) {
            if (body === undefined) disk.delete(hex(name));
            else disk.set(hex(name), hex(body));
          }
          const result = admission.kind === "known" ? hex(admission.result) : admission.kind;
          return [result, sessions.bytes, sessions.forgottenRevision, ...[...disk].sort()].join("\n");
        });
        expect(second).toBe(first);
        if (!reload) continue;
        const { forgottenRevision } = loaded;
        loaded = new KvSessions(limits);
        const state = create(KvStoreStateSchema, { forgottenRevision });
        const stored = [...(disks[1] ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
        loaded.load(
          state,
          stored.map(([, body]) => Buffer.from(body, "hex")),
        );
      }
    }),
    propertyRuns(200),
  );
});
