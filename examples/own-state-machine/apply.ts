// Passes a command to the function that applies it.

import { toBinary } from "@bufbuild/protobuf";
import type { Request } from "./commands.ts";
import { OutcomeSchema } from "./gen/placement_pb.ts";
import { allowFormat, createTopic, expireBroker, type Rows, registerBroker } from "./placement.ts";

const NO_RESULT = new Uint8Array();

/** Returns the encoded `Outcome`. */
export function applyRequest(rows: Rows, request: Request): Uint8Array {
  switch (request.case) {
    case "registerBroker":
      return toBinary(OutcomeSchema, registerBroker(rows, request.value));
    case "createTopic":
      return toBinary(OutcomeSchema, createTopic(rows, request.value));
    case "expireBroker":
      return toBinary(OutcomeSchema, expireBroker(rows, request.value));
    case "allowFormat":
      allowFormat(rows, request.value);
      return NO_RESULT;
  }
}
