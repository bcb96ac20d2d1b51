// What waits for the disk is counted once: the state machine holds commands up by this number.

import { create } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, test } from "vitest";
import { type KvRecord, KvRecordSchema } from "../../../../src/gen/records_pb.js";
import { KvWriteBuffer } from "../../../../src/placement/kv/disk/kv-write-buffer.js";
import { prefixSpan, singleSpan } from "../../../../src/placement/kv/kv-key-range.js";
import { propertyRuns } from "../../../support/property.js";

const recordOf = (bytes: number) => create(KvRecordSchema, { value: Buffer.alloc(bytes) });

test("a key that is written again and again counts with its last value", () => {
  const buffer = new KvWriteBuffer();
  buffer.put("k", recordOf(1_000));
  const once = buffer.bytes;
  for (let time = 0; time < 100; time += 1) buffer.put("k", recordOf(1_000));
  expect(buffer.bytes).toBe(once);
  buffer.put("k", undefined);
  expect(buffer.bytes).toBe(once - 1_000);
});

test("a change counts with its key and with what surrounds it, also when it has no value", () => {
  const bytesOf = (key: string) => {
    const buffer = new KvWriteBuffer();
    buffer.put(key, undefined);
    return buffer.bytes;
  };
  expect(bytesOf("k")).toBeGreaterThan(100);
  expect(bytesOf("k".repeat(1_001)) - bytesOf("k")).toBe(1_000);
});

test("what is on its way to the disk counts until it is there, batch by batch, beside what has come since", () => {
  const buffer = new KvWriteBuffer();
  buffer.put("a", recordOf(1_000));
  const one = buffer.bytes;
  buffer.closeBatch();
  expect([buffer.bytes, buffer.waitingBytes]).toEqual([one, 0]);
  buffer.put("a", recordOf(1_000));
  buffer.closeBatch();
  buffer.put("a", recordOf(500));
  expect([buffer.bytes, buffer.waitingBytes]).toEqual([3 * one - 500, one - 500]);
  buffer.written();
  expect(buffer.bytes).toBe(2 * one - 500);
  buffer.written();
  expect(buffer.bytes).toBe(one - 500);
  buffer.closeBatch();
  buffer.put("b", undefined);
  buffer.clear();
  expect([buffer.bytes, buffer.waitingBytes, buffer.lookUp("a"), buffer.lookUp("b")]).toEqual([
    0,
    0,
    undefined,
    undefined,
  ]);
});

test("whatever is in how many batches, the last change of a key is read until the disk has it", () => {
  const step = fc.oneof(
    fc.record({
      do: fc.constant("put" as const),
      key: fc.constantFrom("a", "b", "c"),
      bytes: fc.option(fc.nat(9)),
    }),
    fc.record({ do: fc.constantFrom("close" as const, "written" as const) }),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
      const buffer = new KvWriteBuffer();
      const batches: Map<string, KvRecord | undefined>[] = [new Map()];
      for (const each of steps) {
        if (each.do === "put") {
          const record = each.bytes === null ? undefined : recordOf(each.bytes);
          buffer.put(each.key, record);
          batches.at(-1)?.set(each.key, record);
        } else if (each.do === "close") {
          expect(buffer.closeBatch()).toEqual(batches.at(-1));
          batches.push(new Map());
        } else if (batches.length > 1) {
          buffer.written();
          batches.shift();
        }
        const known = new Map(batches.flatMap((batch) => [...batch]));
        const found = new Map(["a", "b", "c"].map((key) => [key, buffer.lookUp(key)]));
        for (const [key, change] of found) {
          expect([key, change !== undefined, change?.record]).toEqual([key, known.has(key), known.get(key)]);
        }
        expect(buffer.within(prefixSpan(""))).toEqual(known);
        expect([...buffer.within(singleSpan("b")).keys()]).toEqual(known.has("b") ? ["b"] : []);
      }
    }),
    propertyRuns(100),
  );
});
