// Compares ranges with a sorted map, for flushed and unflushed keys at any revision, and checks the comparisons of transactions.

import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  Compare_Relation,
  type KeyRange,
  KeyRangeSchema,
  TxnRequestSchema,
} from "../../../../src/gen/raftnode/kv_pb.js";
import { encodeTxn } from "../../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { keyRangeProblem, keySpan, prefixSpan } from "../../../../src/store/kv/kv-key-range.js";
import type { KvRangeQuery } from "../../../../src/store/kv/kv-state.js";
import type { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { readRange } from "../../../../src/store/kv/ranges/kv-range.js";
import {
  decodePageToken,
  encodePageToken,
  spanAfter,
} from "../../../../src/store/kv/service/kv-page-token.js";
import { finish } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { openMachine } from "../open-machine.js";
import { applyAll, applyOne, deleteCommand, inChunks, setCommand, snapshotBytes } from "../support.js";

const KEYS = ["a", "a/", "a/1", "a/2", "a0", "b", "\u00ff", "\u07ff", "\uffee", "\u{1f600}"];
const ALL = { limit: 1_000, maxBytes: 1_000_000, keysOnly: false } as const;

const key = fc.constantFrom(...KEYS);
const range: fc.Arbitrary<KeyRange> = fc
  .oneof(
    key.map((value) => ({ case: "key" as const, value })),
    fc
      .constantFrom("", "a", "a/", "b", "\u{1f600}", "zz")
      .map((value) => ({ case: "prefix" as const, value })),
    fc
      .record({ start: fc.oneof(fc.constant(""), key), end: fc.oneof(fc.constant(""), key) })
      .map((value) => ({ case: "interval" as const, value })),
  )
  .map((chosen) => create(KeyRangeSchema, { range: chosen }))
  .filter((made) => keyRangeProblem(made) === undefined);

function isIn({ range: chosen }: KeyRange, candidate: string): boolean {
  const bytes = Buffer.from(candidate);
  switch (chosen.case) {
    case "key":
      return candidate === chosen.value;
    case "prefix":
      return bytes.subarray(0, Buffer.byteLength(chosen.value)).equals(Buffer.from(chosen.value));
    case "interval": {
      const { start, end } = chosen.value;
      const isBefore = end === "" || Buffer.compare(bytes, Buffer.from(end)) < 0;
      return Buffer.compare(bytes, Buffer.from(start)) >= 0 && isBefore;
    }
    case undefined:
      return false;
  }
}

function expected(model: ReadonlyMap<string, string>, chosen: KeyRange): string[] {
  return [...model]
    .filter(([candidate]) => isIn(chosen, candidate))
    .sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)))
    .map(([candidate, value]) => `${candidate}=${value}`);
}

function listed(
  machine: KvStateMachine,
  query: Partial<KvRangeQuery> & Pick<KvRangeQuery, "span">,
): string[] {
  const { entries } = machine.range({ ...ALL, ...query });
  return entries.map((entry) => `${entry.key}=${Buffer.from(entry.value).toString()}`);
}

test("a range matches a sorted map at every revision, whole or in pages", async () => {
  const step = fc.oneof(
    { weight: 6, arbitrary: fc.record({ do: fc.constant("set" as const), key }) },
    { weight: 3, arbitrary: fc.record({ do: fc.constant("delete" as const), key }) },
    { weight: 2, arbitrary: fc.constantFrom({ do: "flush" } as const, { do: "beginFlush" } as const) },
  );
  await fc.assert(
    fc.property(
      fc.array(step, { maxLength: 40 }),
      fc.array(range, { minLength: 1, maxLength: 4 }),
      fc.integer({ min: 1, max: 3 }),
      async (steps, ranges, limit) => {
        const { machine } = await openMachine();
        const model = new Map<string, string>();
        const past = [new Map(model)];
        let index = 0n;
        let flushing: Promise<void> = Promise.resolve();
        for (const taken of steps) {
          if (taken.do === "flush") await machine.flush();
          else if (taken.do === "beginFlush") flushing = machine.flush();
          else if (taken.do === "set") {
            index += 1n;
            await applyAll(machine, [setCommand(index, taken.key, `${index}`)]);
            model.set(taken.key, `${index}`);
          } else if (taken.do === "delete") {
            index += 1n;
            await applyAll(machine, [deleteCommand(index, taken.key)]);
            model.delete(taken.key);
          }
          past[Number(machine.revision)] = new Map(model);
        }
        for (const chosen of ranges) {
          const span = keySpan(chosen);
          const found = past.map((_, revision) => listed(machine, { span, revision: BigInt(revision) }));
          expect(found).toEqual(past.map((then) => expected(then, chosen)));
          const pages: string[] = [];
          for (let rest = span, more = true; more;) {
            const page = machine.range({ ...ALL, span: rest, limit });
            pages.push(...page.entries.map((entry) => `${entry.key}=${Buffer.from(entry.value).toString()}`));
            const last = page.entries.at(-1)?.key ?? "";
            const token = decodePageToken(encodePageToken({ revision: 1n, after: last || "-" }));
            rest = spanAfter(span, token.after);
            more = page.more;
          }
          expect(pages).toEqual(expected(model, chosen));
        }
        await flushing;
        await machine.close();
      },
    ),
    propertyRuns(60),
  );
});

test("counts stay correct over thousands of changes, and a counted page reads few rows", async () => {
  const { machine } = await openMachine();
  const model = new Set<string>();
  const names = Array.from({ length: 6_000 }, (_, at) => `k${String((at * 7_919) % 6_000).padStart(4, "0")}`);
  const expectCounts = () => {
    for (const prefix of ["", "k", "k0", "k12", "k3", "k4", "k5999", "l"]) {
      const count = finish(machine.read(({ reader }) => reader.count(prefixSpan(prefix))));
      expect([prefix, count]).toEqual([prefix, [...model].filter((name) => name.startsWith(prefix)).length]);
    }
  };
  const change = async (changed: readonly string[], isSet: boolean) => {
    const index = (at: number) => machine.appliedIndex + BigInt(at + 1);
    await applyAll(
      machine,
      changed.map((name, at) => (isSet ? setCommand(index(at), name, "") : deleteCommand(index(at), name))),
    );
    for (const name of changed) model[isSet ? "add" : "delete"](name);
    expectCounts();
  };
  await change(names.slice(0, 3_000), true);
  await machine.flush();
  await change(names.slice(3_000), true);
  await change(
    names.filter((name) => name >= "k3" && name < "k42"),
    false,
  );
  await machine.restore(machine.appliedIndex, inChunks(await snapshotBytes(machine), 65_536));
  expectCounts();
  const scans = [vi.spyOn(KvStore.prototype, "scan"), vi.spyOn(KvStore.prototype, "scanKeys")];
  onTestFinished(() => void vi.restoreAllMocks());
  const last = { ...ALL, span: prefixSpan("k"), limit: 1, descending: true, counts: true };
  expect(finish(machine.read(({ reader }) => readRange(reader, last)))).toMatchObject({
    entries: [{ key: "k5999" }],
    count: 4_800,
  });
  const rowsRead = scans.flatMap(({ mock }) => mock.results.map(({ value }): number => value.rows.length));
  expect(rowsRead.reduce((sum, rows) => sum + rows)).toBeLessThan(600);
});

test("a page is limited by bytes too, but always has at least one entry", async () => {
  const { machine } = await openMachine();
  await applyAll(machine, [
    setCommand(1n, "a", "x".repeat(100)),
    setCommand(2n, "b", "x"),
    setCommand(3n, "c", "x"),
  ]);
  const span = keySpan(create(KeyRangeSchema, { range: { case: "prefix", value: "" } }));
  const first = machine.range({ ...ALL, span, maxBytes: 50 });
  expect([first.entries.map((entry) => entry.key), first.more, first.bytes]).toEqual([["a"], true, 101]);
  const keys = machine.range({ ...ALL, span, maxBytes: 2, keysOnly: true });
  expect([keys.entries.map((entry) => entry.key), keys.more]).toEqual([["a", "b"], true]);
});

test("comparisons give the expected result for existing and missing keys", async () => {
  const { machine } = await openMachine();
  await applyAll(machine, [setCommand(1n, "other", "x"), setCommand(2n, "k", "m"), setCommand(3n, "k", "m")]);
  const holds = async (name: string, relation: Compare_Relation, target: object) => {
    const txn = create(TxnRequestSchema, {
      compare: [{ key: name, relation, target: { case: "exists", value: true, ...target } }],
    });
    return (await applyOne(machine, encodeTxn(txn))).txn?.succeeded;
  };
  const { EQUAL, NOT_EQUAL, LESS, GREATER } = Compare_Relation;
  const table: [string, object, boolean[]][] = [
    // The columns are EQUAL, NOT_EQUAL, LESS and GREATER. The key's own value is the left operand.
    ["k", { case: "version", value: 2n }, [true, false, false, false]],
    ["k", { case: "version", value: 3n }, [false, true, true, false]],
    ["k", { case: "createRevision", value: 1n }, [false, true, false, true]],
    ["k", { case: "modRevision", value: 3n }, [true, false, false, false]],
    ["k", { case: "value", value: Buffer.from("m") }, [true, false, false, false]],
    ["k", { case: "value", value: Buffer.from("n") }, [false, true, true, false]],
    ["none", { case: "version", value: 0n }, [true, false, false, false]],
    ["none", { case: "modRevision", value: 1n }, [false, true, true, false]],
    ["none", { case: "value", value: Buffer.from("") }, [false, false, false, false]],
  ];
  for (const [name, target, outcomes] of table) {
    for (const [at, relation] of [EQUAL, NOT_EQUAL, LESS, GREATER].entries()) {
      expect([name, target, relation, await holds(name, relation, target)]).toEqual([
        name,
        target,
        relation,
        outcomes[at],
      ]);
    }
  }
  for (const [name, value, relation, outcome] of [
    ["k", true, EQUAL, true],
    ["k", false, EQUAL, false],
    ["k", false, NOT_EQUAL, true],
    ["none", false, EQUAL, true],
    ["none", true, NOT_EQUAL, true],
  ] as const) {
    expect([name, value, await holds(name, relation, { case: "exists", value })]).toEqual([
      name,
      value,
      outcome,
    ]);
  }
  expect(machine.revision).toBe(3n);
});
