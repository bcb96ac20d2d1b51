// The writes of the example's first release. Its logs and data folders may still have them, and every node must apply them as that
// release did. A program without such data does not need this file.

import { fromBinary } from "@bufbuild/protobuf";
import {
  CreateTopicRequestSchema,
  RegisterBrokerRequestSchema,
  RequestIdSchema,
} from "./gen/placement_pb.ts";
import { createTopic, type Rows, registerBroker } from "./placement.ts";

/** The rows in which that release recognised a repeated request id. */
const OBSOLETE = [
  { start: "next-slot", end: "next-slot0" },
  { start: "receipt/", end: "receipt0" },
  { start: "slot/", end: "slot0" },
];

export function applyFormat1(
  rows: Rows,
  name: "registerBrokerV1" | "createTopicV1",
  request: Uint8Array,
): void {
  const key = `receipt/${fromBinary(RequestIdSchema, request).requestId}`;
  if (rows.doesExist(key)) return;
  rows.putSync(key, new Uint8Array());
  if (name === "registerBrokerV1") registerBroker(rows, fromBinary(RegisterBrokerRequestSchema, request));
  else createTopic(rows, fromBinary(CreateTopicRequestSchema, request), 0);
}

export function removeFormat1(rows: Rows): void {
  for (const range of OBSOLETE) for (const key of [...rows.getKeys(range)]) rows.removeSync(key);
}
