// The chunks describe a protobuf message. Its estimated size must cover what the decoder builds from it, even before an error.

import assert from "node:assert/strict";
import { create, type DescMessage, mergeFromBinary } from "@bufbuild/protobuf";
import { TxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { decodedBinaryBytes } from "../../../src/rpc/protocols/decoded-size.js";
import { delimited, Field, group, leastBytesOf, NodeSchema } from "../../rpc/support/every-field.js";
import type { Input, Target } from "./target.js";

/** The first byte of a chunk says what it does. The others are the bytes of fields, or a field number. */
const Step = { append: 0, appendMany: 1, nest: 2, nestInGroup: 3, nestDeeply: 4, begin: 5 } as const;
const STEPS = Object.keys(Step).length;
const REPEATS = 40;
/** Twice this is beyond the decoder's limit. */
const DEEP_LEVELS = 51;
const SMALL_LIMIT_BYTES = 5_000;

const step = (kind: number, ...bytes: readonly number[]): Buffer => Buffer.of(kind, ...bytes);
const fields = (...encoded: readonly Buffer[]): Buffer => step(Step.append, ...Buffer.concat(encoded));

export const target: Target = {
  seeds: [
    [fields(delimited(Field.text, "a"), delimited(Field.texts, "b")), step(Step.nest, Field.child)],
    [fields(delimited(1, "k"), delimited(2, delimited(Field.children))), step(Step.nest, Field.nodeMap)],
    [fields(delimited(Field.textMap, delimited(1, "k"), delimited(2, "v")), delimited(Field.numberMap))],
    [
      fields(delimited(Field.floats, "1234"), delimited(Field.integers, "12")),
      step(Step.nestInGroup, Field.groups),
    ],
    [
      step(Step.appendMany, 8 * Field.color, 0),
      step(Step.begin),
      step(Step.appendMany, ...delimited(Field.children)),
      step(Step.nest, Field.data),
    ],
    [
      fields(
        delimited(Field.value, delimited(5, delimited(1, delimited(1, "k"), delimited(2, delimited(6))))),
      ),
    ],
  ],

  run(input) {
    const bytes = messageOf(input);
    for (const schema of [NodeSchema, TxnRequestSchema]) check(schema, bytes);
  },
};

/** A step that nests takes the bytes since the last `begin`. */
function messageOf(input: Input): Buffer {
  const before: Buffer[] = [];
  let current: Buffer = Buffer.alloc(0);
  for (const chunk of input) {
    const [first = 0, number = 1] = chunk;
    const [kind, rest] = [first % STEPS, chunk.subarray(1)];
    if (kind === Step.append) current = Buffer.concat([current, rest]);
    else if (kind === Step.appendMany)
      current = Buffer.concat([current, ...Array(REPEATS).fill(rest.subarray(0, 12))]);
    else if (kind === Step.nestInGroup) current = group(number, current);
    else if (kind === Step.begin) {
      before.push(current);
      current = Buffer.alloc(0);
    } else
      for (let left = kind === Step.nest ? 1 : DEEP_LEVELS; left > 0; left -= 1)
        current = delimited(number, current);
  }
  return Buffer.concat([...before, current]);
}

function check(schema: DescMessage, bytes: Buffer): void {
  const estimate = decodedBinaryBytes(schema, bytes, Number.POSITIVE_INFINITY);
  const isRefused = decodedBinaryBytes(schema, bytes, SMALL_LIMIT_BYTES) > SMALL_LIMIT_BYTES;
  assert.equal(isRefused, estimate > SMALL_LIMIT_BYTES, "stopping at the limit changes no decision");
  const message = create(schema);
  try {
    mergeFromBinary(schema, message, bytes);
  } catch {
    // The message keeps the fields before the malformed one.
  }
  const least = leastBytesOf(message);
  assert(estimate >= least, `a ${schema.name} of at least ${least} bytes is estimated as ${estimate}`);
}
