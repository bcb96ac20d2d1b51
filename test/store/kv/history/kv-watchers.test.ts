// A change notifies exactly the watchers of its key, after any sequence of additions and removals.

import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { KeyRangeSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { KvWatchers } from "../../../../src/store/kv/history/kv-watchers.js";
import { keyRangeProblem, keySpan } from "../../../../src/store/kv/kv-key-range.js";
import { propertyRuns } from "../../../support/property.js";

const text = fc.string({ unit: fc.constantFrom("a", "b", "𝄞"), maxLength: 2 });
const key = text.filter((name) => name !== "");
const range = fc
  .oneof(
    key.map((value) => ({ case: "key" as const, value })),
    text.map((value) => ({ case: "prefix" as const, value })),
    fc.record({ start: text, end: text }).map((value) => ({ case: "interval" as const, value })),
  )
  .map((chosen) => create(KeyRangeSchema, { range: chosen }))
  .filter((each) => keyRangeProblem(each) === undefined);

const step = fc.oneof(
  { weight: 4, arbitrary: range.map((from) => ({ do: "wait", from }) as const) },
  { weight: 2, arbitrary: fc.nat(9).map((watcher) => ({ do: "leave", watcher }) as const) },
  {
    weight: 3,
    arbitrary: fc.array(key, { maxLength: 3 }).map((keys) => ({ do: "change", keys }) as const),
  },
  { weight: 1, arbitrary: fc.constant({ do: "notify all" } as const) },
);

test("notifies exactly the watchers of changed keys, with the first matching revision", async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
      const watchers = new KvWatchers();
      let waiting: { readonly id: number; readonly includes: (key: string) => boolean; leave(): void }[] = [];
      let notified: string[] = [];
      let revision = 0n;
      for (const [id, each] of steps.entries()) {
        let expected: string[] = [];
        if (each.do === "wait") {
          const span = keySpan(each.from);
          const leave = watchers.add(span, (since) => {
            notified.push(`${id} since ${since}`);
            leave();
          });
          waiting.push({ id, includes: span.includes, leave });
        } else if (each.do === "leave") {
          const [gone] = waiting.splice(each.watcher, 1);
          gone?.leave();
          // Leaving twice is harmless.
          gone?.leave();
        } else if (each.do === "notify all") {
          watchers.notifyAll(revision);
          expected = waiting.map((one) => `${one.id} since ${revision}`);
          waiting = [];
        } else {
          const before = revision;
          for (const changed of each.keys) {
            revision += 1n;
            watchers.changed(changed, revision);
          }
          watchers.notify();
          const firstOf = ({ includes }: (typeof waiting)[number]) => each.keys.findIndex(includes);
          const concerned = waiting.filter((one) => firstOf(one) >= 0);
          expected = concerned.map((one) => `${one.id} since ${before + BigInt(firstOf(one)) + 1n}`);
          waiting = waiting.filter((one) => firstOf(one) < 0);
        }
        expect([watchers.size, ...notified.sort()]).toEqual([waiting.length, ...expected.sort()]);
        notified = [];
      }
    }),
    propertyRuns(150),
  );
});

test("an interval in etcd's notation for a prefix is recognised as that prefix", () => {
  const span = keySpan(
    create(KeyRangeSchema, { range: { case: "interval", value: { start: "fo", end: "fp" } } }),
  );
  expect(span.prefix).toBe("fo");
  expect(["fo", "foo", "fp", "f"].filter((name) => span.includes(name))).toEqual(["fo", "foo"]);
});

test("a key belongs to a span if its bytes lie between start and end", async () => {
  await fc.assert(
    fc.property(range, key, (from, name) => {
      const span = keySpan(from);
      const bytes = Buffer.from(name);
      const isBefore = span.end === undefined || bytes.compare(span.end) < 0;
      expect(span.includes(name)).toBe(bytes.compare(span.start) >= 0 && isBefore);
    }),
    propertyRuns(300),
  );
});
