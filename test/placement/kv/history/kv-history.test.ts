// The history beside a plain list of all changes: what it keeps is what the list has, however much was forgotten before.

import { setImmediate as nextTurn } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, test } from "vitest";
import { type KvRecord, KvRecordSchema } from "../../../../src/gen/records_pb.js";
import { type KvEvent, KvHistory, lacksPrevious } from "../../../../src/placement/kv/history/kv-history.js";
import { collectGarbage } from "../../../support/garbage.js";
import { propertyRuns } from "../../../support/property.js";

const LIMITS = { maxRevisions: 8, maxBytes: 6_000 };

const step = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      do: fc.constant("change" as const),
      keys: fc.uniqueArray(fc.constantFrom("a", "b", "c", "d"), { minLength: 1, maxLength: 3 }),
      bytes: fc.constantFrom(undefined, 1, 1, 1, 900, 7_000),
    }),
  },
  { weight: 1, arbitrary: fc.record({ do: fc.constant("compact" as const), back: fc.nat(6) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("wake" as const) }) },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constant("load" as const), kept: fc.nat(12), isRestart: fc.boolean() }),
  },
);

test("what is kept of the past is as it was, and what a key had is known for every revision that is kept", () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 50, size: "max" }), (steps) => {
      let history = new KvHistory(LIMITS);
      const all: (readonly KvEvent[])[] = [];
      const states: ReadonlyMap<string, KvRecord>[] = [new Map()];
      let compacted = 0n;
      /** Where much was replaced at once, of which not all is kept for ever. */
      let large = { at: -1, isSeen: false };
      for (const each of steps) {
        const now = new Map(states.at(-1));
        const { floor } = history;
        if (each.do === "change") {
          const keys = each.keys.filter((key) => each.bytes !== undefined || now.has(key));
          if (keys.length === 0) continue;
          const events = keys.map((key) => {
            const previous = now.get(key);
            const value = each.bytes === undefined ? undefined : Buffer.alloc(each.bytes);
            const version = (previous?.version ?? 0n) + 1n;
            const modRevision = BigInt(states.length);
            const record = value && create(KvRecordSchema, { value, modRevision, version });
            if (record === undefined) now.delete(key);
            else now.set(key, record);
            return { key, previous, record };
          });
          const isLarge = previousBytesOf(events) > LIMITS.maxBytes / 2;
          if (isLarge || large.isSeen) {
            const thin = all[large.at]?.map((event) => ({ ...event, previous: undefined }));
            if (thin !== undefined) all[large.at] = thin;
            large = { at: -1, isSeen: false };
          }
          if (isLarge) large = { at: all.length, isSeen: false };
          all.push(events);
          states.push(now);
          history.append(events);
        } else if (each.do === "compact") {
          const revision = BigInt(Math.max(all.length - each.back, 0));
          if (revision <= compacted) continue;
          compacted = revision;
          history.compact(revision);
          expect(history.floor).toBe(floor > revision - 1n ? floor : revision - 1n);
        } else if (each.do === "wake") {
          history.wake();
          large.isSeen = large.at >= 0;
        } else {
          const first = Math.max(all.length - each.kept, Number(history.fileFloor));
          const changes = all
            .slice(first)
            .flatMap((events, at) => events.map((event) => ({ ...event, revision: BigInt(first + at + 1) })));
          // Otherwise a snapshot has replaced the state of a node that runs.
          if (each.isRestart) history = new KvHistory(LIMITS);
          history.load(BigInt(all.length), changes, (key) => now.get(key));
          history.compact(compacted);
          large = { at: large.at >= first ? large.at : -1, isSeen: false };
        }
      }
      check(history, all, states, compacted);
    }),
    propertyRuns(100),
  );
});

test("a value that the history has forgotten is not held by it", async () => {
  const history = new KvHistory({ maxRevisions: 1 });
  const values = ["a", "b"].map((key) => {
    const record = create(KvRecordSchema, { value: new Uint8Array(1), version: 1n });
    history.append([{ key, record, previous: undefined }]);
    return new WeakRef(record.value);
  });
  await nextTurn();
  collectGarbage();
  expect(values.map((value) => value.deref())).toEqual([undefined, history.latest("b")?.record?.value]);
});

function previousBytesOf(events: readonly KvEvent[]): number {
  return events.reduce((sum, { previous }) => sum + (previous?.value.length ?? 0), 0);
}

/** What is said to be too much is not counted. */
function bytesOf(events: readonly KvEvent[]): number {
  const previousBytes = previousBytesOf(events);
  const own = events.map(({ key, record }) => 256 + key.length + (record?.value.length ?? 0));
  return own.reduce((sum, size) => sum + size, previousBytes > LIMITS.maxBytes / 2 ? 0 : previousBytes);
}

function check(
  history: KvHistory,
  all: readonly (readonly KvEvent[])[],
  states: readonly ReadonlyMap<string, KvRecord>[],
  compacted: bigint,
): void {
  const first = Number(history.floor);
  const kept = all.slice(first);
  const bytes = kept.reduce((sum, events) => sum + bytesOf(events), 0);
  expect([history.head, history.bytes]).toEqual([BigInt(all.length), bytes]);
  expect(kept.length <= 1 || (kept.length <= LIMITS.maxRevisions && bytes <= LIMITS.maxBytes)).toBe(true);
  const isSame = (events: readonly KvEvent[] | undefined, expected: readonly KvEvent[] | undefined) =>
    events?.length === expected?.length &&
    (events ?? []).every(({ key, record, previous }, at) => {
      const other = expected?.[at];
      return key === other?.key && record === other.record && previous === other.previous;
    });
  for (let at = 0; at <= all.length + 1; at += 1) {
    const events = history.at(BigInt(at))?.events;
    expect([at, isSame(events, at > first ? all[at - 1] : undefined)]).toEqual([at, true]);
    const later = history.after(BigInt(at)).map(({ revision }) => Number(revision));
    expect(later).toEqual(all.map((_, before) => before + 1).slice(Math.max(at, first)));
  }
  for (const key of ["a", "b", "c", "d"]) {
    const last = kept.flat().findLast((event) => event.key === key);
    expect(history.latest(key)?.record).toBe(last?.record);
    expect(history.latest(key) === undefined).toBe(last === undefined);
  }
  for (const [at, state] of states.entries()) {
    const later = all.slice(at).flat();
    const next = ["a", "b", "c", "d"].map((key) => later.find((event) => event.key === key));
    const isLeftOut = next.some((event) => event !== undefined && lacksPrevious(event));
    const isKept = at >= first && BigInt(at) >= compacted && !isLeftOut;
    if (!isKept) {
      expect(() => history.undo(BigInt(at), () => true)).toThrow(/was compacted/);
      continue;
    }
    const then = new Map(states.at(-1));
    for (const [key, record] of history.undo(BigInt(at), () => true)) {
      if (record === undefined) then.delete(key);
      else then.set(key, record);
    }
    expect(["a", "b", "c", "d"].every((key) => then.get(key) === state.get(key))).toBe(true);
  }
}
