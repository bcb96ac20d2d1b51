// The history across restarts, snapshots, compactions and upgrades.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { TxnRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import {
  encodeAllowFormat,
  encodeCompact,
  encodeDelete,
  encodeEtcdTxn,
  encodeSet,
} from "../../../../src/store/kv/commands/kv-command.js";
import { KvHistory } from "../../../../src/store/kv/history/kv-history.js";
import { formatWith } from "../../../../src/store/kv/kv-formats.js";
import { keyBytes } from "../../../../src/store/kv/kv-key.js";
import { intervalSpan, keySpan } from "../../../../src/store/kv/kv-key-range.js";
import { KvStateMachine, type KvStateMachineOptions } from "../../../../src/store/kv/kv-state-machine.js";
import { readRange } from "../../../../src/store/kv/ranges/kv-range.js";
import { finish, type Work } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { eventsAt } from "../read-at-once.js";
import {
  allowCommand,
  appendEvents,
  applyAll,
  applyOne,
  entriesAt,
  inChunks,
  memoryStore,
  setCommand,
  snapshotBytes,
  watchableEvents,
} from "../support.js";

async function withMachine<T>(
  options: KvStateMachineOptions,
  use: (machine: KvStateMachine) => Promise<T> | T,
): Promise<T> {
  const machine = await KvStateMachine.open(options);
  try {
    return await use(machine);
  } finally {
    await machine.close();
  }
}

test("changes applied during a flush are in the history after a restart", async () => {
  const dir = temporaryFolder();
  const before = await withMachine({ dir }, async (machine) => {
    await applyAll(machine, [allowCommand(1n), setCommand(2n, "a", "one")]);
    const writing = machine.flush();
    await applyAll(machine, [setCommand(3n, "a", "two"), setCommand(4n, "b", "three")]);
    await writing;
    expect(machine.durableIndex).toBe(2n);
    return watchableEvents(machine.history);
  });
  expect(before.revisions).toHaveLength(3);
  expect(await withMachine({ dir }, ({ history }) => watchableEvents(history))).toEqual(before);
});

test("trimmed history is removed from the file too, for any batch size", async () => {
  const dir = temporaryFolder();
  const history = { maxRevisions: 100 };
  let index = 1n;
  await withMachine({ dir }, (machine) => applyAll(machine, [allowCommand(index)]));
  for (const count of [1, 30, 250, 3, 99, 1, 100, 1_000, 2]) {
    const before = await withMachine({ dir, history }, async (machine) => {
      for (let number = 0; number < count; number += 1) {
        index += 1n;
        await applyAll(machine, [setCommand(index, `k${index % 7n}`, "x".repeat(Number(index % 3_000n)))]);
        if (number % 40 === 0) await machine.flush();
      }
      return watchableEvents(machine.history);
    });
    expect(before.revisions).toHaveLength(Math.min(100, Number(index) - 1));
    // Wider limits would reveal any excess revisions in the file.
    const wide = await withMachine({ dir }, (machine) => watchableEvents(machine.history));
    expect(wide.revisions.slice(-before.revisions.length)).toEqual(before.revisions);
    expect(wide.revisions.length).toBeLessThan(before.revisions.length + 100);
    expect(await withMachine({ dir, history }, (machine) => watchableEvents(machine.history))).toEqual(
      before,
    );
  }
});

test("history is persisted only once no member needs the old file format", async () => {
  const dir = temporaryFolder();
  const shownOf = ({ history }: KvStateMachine) => [history.floor, history.head];
  await withMachine({ dir }, (machine) => applyAll(machine, [setCommand(1n, "a", "one")]));
  await withMachine({ dir }, async (machine) => {
    expect(shownOf(machine)).toEqual([1n, 1n]);
    await applyAll(machine, [setCommand(2n, "a", "two")]);
    await machine.flush();
    await applyAll(machine, [allowCommand(3n), setCommand(4n, "a", "three")]);
  });
  expect(await withMachine({ dir }, shownOf)).toEqual([1n, 3n]);
});

const LONG = "l".repeat(1_920);
/** Sorted. The long keys differ only beyond LMDB's maximum key length. */
const KEYS = [
  "a",
  "a\0",
  "a\0b",
  "b",
  LONG,
  `${LONG}\0`,
  `${LONG}a`,
  `${LONG}b${LONG}`,
  `${LONG}c`,
  "\udcff",
];
const keyIndex = fc.nat(KEYS.length - 1);
const step = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      put: fc.uniqueArray(keyIndex, { minLength: 1, maxLength: 3 }),
      bytes: fc.constantFrom(1, 5_000),
    }),
  },
  { weight: 3, arbitrary: fc.record({ from: keyIndex, to: keyIndex }) },
  { weight: 1, arbitrary: fc.record({ compactBack: fc.nat(6) }) },
  { weight: 2, arbitrary: fc.record({ countBack: fc.nat(6) }) },
  { weight: 3, arbitrary: fc.constantFrom("flush", "flush", "restart", "restore", "compactFile") },
);
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

const bytesAt = (at: number) => keyBytes(KEYS[at] ?? "");

/** Values by the index of their key, for every revision. */
class Model {
  readonly states: ReadonlyMap<number, string>[] = [new Map()];
  readonly changed: (readonly number[])[] = [[]];
  compacted = 0;

  /** Applies the step to the model and returns its command. */
  take(taken: Exclude<Step, string | { countBack: number }>): Uint8Array {
    const head = this.states.length - 1;
    if ("compactBack" in taken) {
      this.compacted = Math.max(this.compacted, head - taken.compactBack);
      return encodeCompact(BigInt(this.compacted));
    }
    const state = new Map(this.states[head]);
    const value = `${head}.`.repeat("put" in taken ? taken.bytes : 0);
    const keys =
      "put" in taken
        ? taken.put
        : [...KEYS.keys()].filter((at) => at >= taken.from && at < taken.to && state.delete(at));
    if ("put" in taken) for (const at of keys) state.set(at, value);
    if (keys.length > 0) {
      this.states.push(state);
      this.changed.push(keys);
    }
    const requests =
      "put" in taken
        ? keys.map(
            (at) => ({ case: "requestPut", value: { key: bytesAt(at), value: Buffer.from(value) } }) as const,
          )
        : [
            {
              case: "requestDeleteRange",
              value: { key: bytesAt(taken.from), rangeEnd: bytesAt(taken.to) },
            } as const,
          ];
    return encodeEtcdTxn(create(TxnRequestSchema, { success: requests.map((request) => ({ request })) }));
  }
}

const shownValue = (value: Uint8Array | string | undefined) =>
  value && `${Buffer.from(value).subarray(0, 4)} ${value.length}`;

function expectAsModel(
  machine: KvStateMachine,
  { states, changed, compacted }: Model,
  [from, to]: readonly [number, number],
): void {
  for (const [revision, state] of states.entries()) {
    const query = {
      span: intervalSpan(bytesAt(from), bytesAt(to)),
      limit: 3,
      maxBytes: 1e6,
      keysOnly: false,
      counts: true,
      descending: revision % 2 === 1,
    };
    const read = () => finish(machine.read(({ at }) => readRange(at(BigInt(revision)), query)));
    if (revision < compacted) {
      expect(read).toThrow("was compacted");
      continue;
    }
    const within = [...KEYS.keys()].filter((at) => at >= from && at < to && state.has(at));
    const { entries, count, more } = read();
    expect([
      entries.map(({ key, record }) => [KEYS.indexOf(key), shownValue(record.value)]),
      count,
      more,
    ]).toEqual([
      (query.descending ? within.toReversed() : within)
        .slice(0, 3)
        .map((at) => [at, shownValue(state.get(at))]),
      within.length,
      within.length > 3,
    ]);
    if (revision === 0) continue;
    const before = revision > compacted ? states[revision - 1] : undefined;
    const events = eventsAt(machine.history, BigInt(revision));
    expect(
      events.map(({ key, record, previous }) => [
        KEYS.indexOf(key),
        shownValue(record?.value),
        shownValue(previous?.value),
      ]),
    ).toEqual(changed[revision]?.map((at) => [at, shownValue(state.get(at)), shownValue(before?.get(at))]));
  }
}

/** Counts all keys at an earlier revision, and checks the result. The store changes while it is paused. */
function* pausedCount(machine: KvStateMachine, { states, compacted }: Model, back: number): Work<void> {
  const revision = Math.max(states.length - 1 - back, compacted);
  const count = yield* machine.read(({ at }) => at(BigInt(revision)).count(keySpan(undefined)));
  expect(count).toBe(states[revision]?.size);
}

const large = (at: number): Step => ({ put: [at], bytes: 5_000 });

/** Random steps rarely get this far. */
const EXAMPLES: readonly Step[][] = [
  // A key is created while a count is paused, and its change shares a page with the last one that the count needs.
  [large(0), large(0), large(0), { put: [2], bytes: 1 }, { countBack: 3 }, { put: [1], bytes: 1 }],
  // An old change of a key is cleaned after the key was deleted.
  [large(0), large(0), large(0), large(0), large(1), { from: 0, to: 1 }, { compactBack: 1 }, "flush"],
];

test("ranges, counts and events match a plain model at every retained revision", async () => {
  const run = async (steps: readonly Step[], bounds: readonly [number, number]): Promise<void> => {
    const options = { dir: temporaryFolder() };
    const model = new Model();
    let machine = await KvStateMachine.open(options);
    try {
      await applyOne(machine, encodeAllowFormat(formatWith("multiVersion")));
      const counts: Work<void>[] = [];
      for (const taken of steps) {
        if (typeof taken === "string" && taken !== "flush") counts.splice(0).forEach(finish);
        if (typeof taken === "object" && "countBack" in taken)
          counts.push(pausedCount(machine, model, taken.countBack));
        else if (typeof taken !== "string") await applyOne(machine, model.take(taken));
        else if (taken === "flush" || taken === "compactFile") await machine[taken]();
        else if (taken === "restore")
          await machine.restore(machine.appliedIndex, inChunks(await snapshotBytes(machine), 10_000));
        else machine = await machine.close().then(() => KvStateMachine.open(options));
        for (const count of counts) count.next();
      }
      counts.forEach(finish);
      expectAsModel(machine, model, bounds);
      expectAsModel(machine, model, [0, KEYS.length - 1]);
    } finally {
      await machine.close();
    }
  };
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: "max" }), fc.tuple(keyIndex, keyIndex), run),
    { ...propertyRuns(25), examples: EXAMPLES.map((steps): [Step[], [number, number]] => [steps, [0, 1]]) },
  );
});

test("compacted values are in neither a snapshot nor a rewritten file", async () => {
  const dir = temporaryFolder();
  await withMachine({ dir }, async (machine) => {
    await applyOne(machine, encodeAllowFormat(formatWith("multiVersion")));
    for (const value of ["secret".repeat(100_000), "secret", "public"])
      await applyOne(machine, encodeSet("a", Buffer.from(value)));
    await machine.flush();
    expect((await snapshotBytes(machine)).includes("secret")).toBe(true);
    await applyOne(machine, encodeCompact(3n));
    expect((await snapshotBytes(machine)).includes("secret")).toBe(false);
    await expect.poll(() => machine.history.bytes).toBeLessThan(10);
    await machine.flush();
    await machine.compactFile();
  });
  expect(readFileSync(join(dir, "state.mdb")).includes("secret")).toBe(false);
});

test("a read in progress keeps its revision through a compaction", async () => {
  await withMachine({ dir: temporaryFolder() }, async (machine) => {
    await applyAll(machine, [allowCommand(1n), setCommand(2n, "a", "old")]);
    const reading = machine.read(function* ({ reader }) {
      yield;
      return reader.get("a");
    });
    reading.next();
    await applyOne(machine, encodeSet("a", Buffer.from("new")));
    await applyOne(machine, encodeCompact(2n));
    expect(() => entriesAt(machine, 1n)).toThrow("was compacted");
    expect(Buffer.from(finish(reading)?.value ?? []).toString()).toBe("old");
  });
});

test("the oldest revisions are removed when the history exceeds its size", async () => {
  await withMachine({ dir: temporaryFolder(), history: { maxBytes: 35_000 } }, async (machine) => {
    await applyOne(machine, encodeAllowFormat(formatWith("multiVersion")));
    for (let count = 0; count < 10; count += 1) await applyOne(machine, encodeSet("a", Buffer.alloc(10_000)));
    await expect.poll(() => machine.history.floor).toBe(7n);
    expect(entriesAt(machine, 7n)).toHaveLength(1);
  });
});

test("while disk space is short, even the newest revision is removed if it is large", () => {
  const { state, apply } = memoryStore({ maxBytes: 1_000 });
  for (const bytes of [10_000, 10_000]) apply(encodeSet("a", Buffer.alloc(bytes)));
  expect(state.history.floor).toBe(1n);
  state.history.isSpaceShort = true;
  apply(encodeDelete("a"));
  expect([state.history.floor, state.history.bytes]).toEqual([3n, 0]);
});

test("a revision that an older version stored without previous records is not served", () => {
  const history = new KvHistory();
  appendEvents(history, [{ key: "a", record: undefined, previous: undefined }]);
  history.load(1n);
  expect(() => history.hold(0n)).toThrow("was compacted");
});
