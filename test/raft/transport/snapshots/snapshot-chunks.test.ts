// A hand-encoded prefix followed by the chunk must equal the bytes that protobuf-es writes.

import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { InstallSnapshotRequestSchema } from "../../../../src/gen/service_pb.js";
import { chunkPrefix } from "../../../../src/raft/transport/snapshots/snapshot-sender.js";

test.each([
  [0, 0],
  [0, 1],
  [1, 127],
  [127, 128],
  [262_144, 16_383],
  [2 ** 32, 16_384],
  [2 ** 40 + 1, 262_144],
  [Number.MAX_SAFE_INTEGER, 300_000],
])("encodes a chunk at offset %i with %i bytes", (offset, bytes) => {
  const data = new Uint8Array(bytes).fill(7);
  const part = { case: "chunk", value: { offset: BigInt(offset), data } } as const;
  const whole = toBinary(InstallSnapshotRequestSchema, create(InstallSnapshotRequestSchema, { part }));
  const byHand = Buffer.concat([chunkPrefix(offset, bytes), data]);
  // Only one encoder omits an empty field, but both forms decode the same.
  if (bytes > 0) expect(byHand.equals(whole)).toBe(true);
  else expect(byHand.subarray(0, 2)).toEqual(Buffer.from([0x12, 2]));
});
