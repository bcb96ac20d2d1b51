// The writes of the example's first release. Its logs and data folders may still have them, and every node must apply them as that
// release did. A program without such data does not need this file.

import { createHash } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { encodeCommand } from "./commands.ts";
import {
  CreateTopicRequestSchema,
  OutcomeSchema,
  ReceiptSchema,
  RegisterBrokerRequestSchema,
  RequestIdSchema,
} from "./gen/placement_pb.ts";
import { createTopic, getNumber, putNumber, type Rows, registerBroker } from "./placement.ts";

const MAX_RECEIPTS = 100_000;

/** The rows in which that release recognised a repeated request id. */
const OBSOLETE = [
  { start: "next-slot", end: "next-slot0" },
  { start: "receipt/", end: "receipt0" },
  { start: "slot/", end: "slot0" },
];

/** It stores the same rows as that release, because a node that is rolled back continues with them. */
export function applyFormat1(
  rows: Rows,
  name: "registerBrokerV1" | "createTopicV1",
  request: Uint8Array,
): void {
  const key = `receipt/${fromBinary(RequestIdSchema, request).requestId}`;
  if (rows.doesExist(key)) return;
  const result =
    name === "registerBrokerV1"
      ? registerBroker(rows, fromBinary(RegisterBrokerRequestSchema, request))
      : createTopic(rows, fromBinary(CreateTopicRequestSchema, request), 0);
  const command = encodeCommand({ case: name, value: request });
  const digest = createHash("sha256").update(command).digest();
  const outcome = toBinary(OutcomeSchema, result);
  rows.putSync(key, toBinary(ReceiptSchema, create(ReceiptSchema, { digest, outcome })));
  replaceOldest(rows, key);
}

/** The keys of the receipts form a ring of slots, in which the next slot has the oldest. */
function replaceOldest(rows: Rows, key: string): void {
  const slot = getNumber(rows, "next-slot") ?? 0;
  const oldest = rows.get(`slot/${slot}`);
  if (oldest !== undefined) rows.removeSync(Buffer.from(oldest).toString());
  rows.putSync(`slot/${slot}`, Buffer.from(key));
  putNumber(rows, "next-slot", (slot + 1) % MAX_RECEIPTS);
}

export function removeFormat1(rows: Rows): void {
  for (const range of OBSOLETE) for (const key of [...rows.getKeys(range)]) rows.removeSync(key);
}
