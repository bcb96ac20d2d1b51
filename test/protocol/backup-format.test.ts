// The trailer of a backup. etcd's tools judge by length alone whether a download is complete, whatever the store holds.

import { crc32 } from "node:zlib";
import { create, fromBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { SnapshotInfoSchema } from "../../src/gen/raftnode/admin_pb.js";
import {
  BACKUP_FOOTER_BYTES,
  encodeBackupTrailer,
  encodeBackupTrailerForEtcd,
} from "../../src/protocol/backup-format.js";

const SECTOR_BYTES = 512;
const CHECKSUM_BYTES = 32;

test("an etcd backup of any size is whole sectors plus a checksum, and stays readable", () => {
  const wrong: number[] = [];
  for (let size = 0; size <= 2 * SECTOR_BYTES; size += 1) {
    const info = create(SnapshotInfoSchema, { sizeBytes: BigInt(size), clusterId: "c".repeat(size % 7) });
    const trailer = encodeBackupTrailerForEtcd(info);
    const description = trailer.subarray(0, -BACKUP_FOOTER_BYTES);
    const read = fromBinary(SnapshotInfoSchema, description, { readUnknownFields: false });
    const isWhole = (size + trailer.length) % SECTOR_BYTES === CHECKSUM_BYTES;
    if (!isWhole || read.clusterId !== info.clusterId || read.sizeBytes !== info.sizeBytes) wrong.push(size);
  }
  expect(wrong).toEqual([]);
});

test.each(Object.entries({ encodeBackupTrailer, encodeBackupTrailerForEtcd }))(
  "%s ends with the magic and the description's length and checksum",
  (_, encode) => {
    const trailer = Buffer.from(encode(create(SnapshotInfoSchema, { sizeBytes: 7n, clusterId: "c" })));
    const [description, footer] = [trailer.subarray(0, -16), trailer.subarray(-16)];
    expect([footer.toString("latin1", 0, 8), footer.readUInt32BE(8), footer.readUInt32BE(12)]).toEqual([
      "RAFTBAK1",
      description.length,
      crc32(description),
    ]);
    expect(fromBinary(SnapshotInfoSchema, description)).toMatchObject({ sizeBytes: 7n, clusterId: "c" });
  },
);
