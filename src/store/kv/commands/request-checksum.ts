// Tells a retry from another write that has the same id. Two clients with one fixed `client_id` send such writes.

import { crc32 } from "node:zlib";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { type KvCommand, KvCommandSchema } from "../../../gen/records/store_pb.js";

/** These fields may differ between the attempts of one write. Of its caller, only the name and the prefixes must stay. */
const FIELDS_OF_ATTEMPT = [KvCommandSchema.field.caller.number, KvCommandSchema.field.writeId.number];

/** @param data is the valid encoding of the command */
export function requestChecksumOf({ command, caller }: KvCommand, data: Uint8Array): number {
  let checksum = caller === undefined ? 0 : crc32([caller.user, ...caller.prefixes].join("\0"));
  // The leader chooses another id for the lease in each attempt.
  if (command.case === "grantLease") return crc32(`lease of ${command.value.ttlMs}`, checksum);
  const reader = new BinaryReader(data);
  while (reader.pos < reader.len) {
    const start = reader.pos;
    const [number, wireType] = reader.tag();
    reader.skip(wireType, number);
    if (!FIELDS_OF_ATTEMPT.includes(number)) checksum = crc32(data.subarray(start, reader.pos), checksum);
  }
  return checksum;
}
