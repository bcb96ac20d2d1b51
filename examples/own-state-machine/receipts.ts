// Applies each request once. The receipts are rows too, so they commit with their change, and are part of every snapshot.

import { createHash } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { decodeCommand } from "./commands.ts";
import { OutcomeSchema, ReceiptSchema } from "./gen/placement_pb.ts";
import { execute, getText, type Rows, refusal } from "./placement.ts";

/** A retry that arrives after this many other requests is applied again. Nodes with different values would diverge. */
export const MAX_RECEIPTS = 100_000;

/** Returns the encoded `Outcome` of the command, or that of its first attempt. */
export function applyOnce(rows: Rows, command: Uint8Array): Uint8Array {
  const request = decodeCommand(command);
  // The leader's own commands are harmless to repeat.
  if (request.case === "allowFormat" || request.case === "expireBroker")
    return toBinary(OutcomeSchema, execute(rows, request));
  const key = `receipt/${request.value.requestId}`;
  const digest = createHash("sha256").update(command).digest();

  const stored = rows.get(key);
  if (stored !== undefined) {
    const receipt = fromBinary(ReceiptSchema, stored);
    if (digest.equals(receipt.digest)) return receipt.outcome;
    return toBinary(OutcomeSchema, refusal(Code.InvalidArgument, "another request has used this request_id"));
  }

  const outcome = toBinary(OutcomeSchema, execute(rows, request));
  rows.putSync(key, toBinary(ReceiptSchema, create(ReceiptSchema, { digest, outcome })));
  replaceOldest(rows, key);
  return outcome;
}

/** The keys of the receipts form a ring of slots, in which the next slot has the oldest. */
function replaceOldest(rows: Rows, key: string): void {
  const slot = Number(getText(rows, "next-slot") ?? 0);
  const oldest = getText(rows, `slot/${slot}`);
  if (oldest !== undefined) rows.removeSync(oldest);
  rows.putSync(`slot/${slot}`, Buffer.from(key));
  rows.putSync("next-slot", Buffer.from(String((slot + 1) % MAX_RECEIPTS)));
}
