// Applies small commands that are built to multiply their cost, in a process with a heap limit. No command may exhaust the
// memory, and the limits that prevent it must not depend on what a node has flushed.

import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { serialize } from "node:v8";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { TxnRequestSchema as EtcdTxnSchema, type RequestOpSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { operationMessage, type TxnStep } from "../../../../src/store/client/kv.js";
import {
  encodeAllowFormat,
  encodeEtcdTxn,
  encodeSet,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { propertyRuns } from "../../../support/property.js";
import { smallHeap } from "../../../support/small-heap.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

type Operation = MessageInitShape<typeof RequestOpSchema>;

const CHILD = fileURLToPath(new URL("bounded-child.mjs", import.meta.url));
const MIB = 1024 * 1024;
const LONG = "long/".padEnd(2_000, "-");

const bytes = (text: string): Buffer => Buffer.from(text);
const named = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, at) => `${prefix}${at}`);
const txn = (success: Operation[]): Operation => ({ request: { case: "requestTxn", value: { success } } });
const etcdCommand = (...success: Operation[]): Uint8Array =>
  encodeEtcdTxn(create(EtcdTxnSchema, { success }));

const KEYS = [
  ...named("large/", 10).map((key) => encodeSet(key, Buffer.alloc(MIB))),
  ...named(LONG, 5).map((key) => encodeSet(key, Buffer.alloc(MIB / 2))),
  ...named("small/", 50).map((key) => encodeSet(key, bytes(key))),
];

const prefix = fc.constantFrom("large/", "large/0", "small/", "new", "l", LONG);
const span = fc
  .tuple(prefix, fc.boolean())
  .map(([key, isRange]) => ({ key: bytes(key), rangeEnd: bytes(isRange ? `${key}~` : "") }));

const range = fc.record({
  limit: fc.constantFrom(0n, 1n, 3n),
  keysOnly: fc.boolean(),
  countOnly: fc.constantFrom(false, false, false, true),
  sortTarget: fc.constantFrom(0, 0, 3, 4),
  sortOrder: fc.nat(2),
  minModRevision: fc.constantFrom(0n, 0n, 60n),
});

const read: fc.Arbitrary<Operation> = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.tuple(span, range).map(
      ([keys, options]): Operation => ({
        request: { case: "requestRange", value: { ...keys, ...options } },
      }),
    ),
  },
  span.map(
    (keys): Operation => ({ request: { case: "requestTxn", value: { compare: [{ ...keys, result: 1 }] } } }),
  ),
);

const write: fc.Arbitrary<Operation> = fc.oneof(
  fc.constantFrom<Operation>(
    {
      request: {
        case: "requestPut",
        value: { key: bytes("new"), value: Buffer.alloc(MIB / 2), prevKv: true },
      },
    },
    txn(
      named("large/", 10).map((key) => ({
        request: { case: "requestPut", value: { key: bytes(key), ignoreValue: true } },
      })),
    ),
  ),
  fc.tuple(fc.constantFrom("new", "large/0", `${LONG}0`), fc.boolean()).map(
    ([key, prevKv]): Operation => ({
      request: { case: "requestDeleteRange", value: { key: bytes(key), prevKv } },
    }),
  ),
);

const etcd = fc
  .tuple(write, read, fc.constantFrom(1, 8, 63), fc.constantFrom(1, 10, 60))
  .map(([first, repeated, outer, inner]) =>
    etcdCommand(first, ...Array(outer).fill(txn(Array(inner).fill(repeated)))),
  );

const step = prefix.chain((key) =>
  fc.constantFrom<TxnStep>(
    { kind: "get", key },
    { kind: "range", keys: { prefix: key } },
    { kind: "range", keys: { prefix: key }, keysOnly: true },
  ),
);

const native = fc.tuple(step, fc.constantFrom(3, 127)).map(([repeated, count]) => {
  const steps: TxnStep[] = [
    { kind: "set", key: "new", value: Buffer.alloc(MIB) },
    ...Array(count).fill(repeated),
  ];
  return encodeTxn(create(TxnRequestSchema, { success: steps.map((one) => operationMessage(one)) }));
});

interface Cost {
  readonly peakBytes: number;
  readonly largestResult: number;
  readonly results: string;
}

test("adversarial commands stay within a memory limit, and have the same results on every node", async () => {
  const runs = propertyRuns(30);
  const dir = temporaryFolder();
  const file = join(dir, "commands");
  // Each of these is within the limit, but their results together are not.
  const readers = Array(60).fill(
    etcdCommand({
      request: { case: "requestRange", value: { key: bytes("large/"), rangeEnd: bytes("large/~") } },
    }),
  );
  const random = await fc.sample(fc.oneof({ weight: 3, arbitrary: etcd }, native), runs);
  writeFileSync(file, serialize([encodeAllowFormat(NEWEST_COMMAND_FORMAT), ...KEYS, ...readers, ...random]));

  const costs: Cost[] = [];
  for (const flushBytes of [100_000, 32 * MIB]) {
    const args = [...smallHeap(128), CHILD, join(dir, `${flushBytes}`), file, `${flushBytes}`];
    costs.push(JSON.parse((await promisify(execFile)(process.execPath, args)).stdout));
  }
  for (const { peakBytes, largestResult, results } of costs) {
    expect(peakBytes, `seed ${runs.seed}`).toBeLessThan(500 * MIB);
    expect(largestResult, `seed ${runs.seed}`).toBeLessThan(25 * MIB);
    expect(results, `seed ${runs.seed}`).toBe(costs[0]?.results);
  }
});
