// A snapshot's descriptor is validated, because its ID becomes a file name and its size must fit on the disk.

import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { bodyOf, isSmall } from "../../../../src/raft/transport/snapshots/snapshot-descriptor.js";
import { snapshotMessage } from "../support/doubles.js";

const codeOf = (name: string, sizeBytes = 1, maxBytes = 1_000): string => {
  try {
    const body = bodyOf(snapshotMessage(1n, 2n, name, sizeBytes), maxBytes);
    return body === undefined ? "none" : `${body.snapshotId} ${body.sizeBytes}`;
  } catch (error) {
    return error instanceof Error && "code" in error ? String(error.code) : "unexpected";
  }
};

test("a snapshot ID must be a portable file name, not a path", () => {
  for (const name of ["a", "0", "s-1", "A.b_c-9", "x..y", "x".repeat(128)])
    expect(codeOf(name)).toBe(`${name} 1`);
  const others = [
    "",
    ".",
    "..",
    ".a",
    "-a",
    "_a",
    "a/b",
    "/a",
    "../a",
    "a\\b",
    "a b",
    "a:b",
    "ä",
    "a\n",
    "a\0",
  ];
  for (const name of [...others, "x".repeat(129)]) expect([name, codeOf(name)]).toEqual([name, "malformed"]);
});

test("a snapshot's size must be within the limit and a safe integer", () => {
  expect([0, 1_000, 1_001].map((bytes) => codeOf("a", bytes))).toEqual(["none", "a 1000", "tooLarge"]);
  const largest = Number.MAX_SAFE_INTEGER;
  expect(codeOf("a", largest, Number.POSITIVE_INFINITY)).toBe(`a ${largest}`);
  expect(codeOf("a", largest + 1, Number.POSITIVE_INFINITY)).toBe("tooLarge");
});

test("an undecodable descriptor is malformed, and an empty one means no body", () => {
  const withData = (...data: readonly number[]) =>
    create(MessageSchema, { snapshot: { data: Uint8Array.from(data) } });
  expect(() => bodyOf(withData(0xff), 1_000)).toThrow(expect.objectContaining({ code: "malformed" }));
  const empty = toBinary(SnapshotDescriptorSchema, create(SnapshotDescriptorSchema, { crc32: 7 }));
  expect(bodyOf(withData(...empty), 1_000)).toBeUndefined();
  expect(isSmall(undefined)).toBe(true);
});
