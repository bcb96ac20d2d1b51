// Passes a command to the function that applies it.

import { toBinary } from "@bufbuild/protobuf";
import { FORMATS, type Request } from "./commands.ts";
import { applyFormat1, removeFormat1 } from "./format-1.ts";
import { OutcomeSchema } from "./gen/placement_pb.ts";
import { allowFormat, createTopicInTurn, expireBroker, type Rows, registerBroker } from "./placement.ts";

const NO_RESULT = new Uint8Array();

/** Returns the encoded `Outcome`. */
export function applyRequest(rows: Rows, request: Request): Uint8Array {
  switch (request.case) {
    case "registerBroker":
      return toBinary(OutcomeSchema, registerBroker(rows, request.value));
    case "createTopic":
      return toBinary(OutcomeSchema, createTopicInTurn(rows, request.value));
    case "expireBroker":
      return toBinary(OutcomeSchema, expireBroker(rows, request.value));
    case "allowFormat":
      allowFormat(rows, request.value);
      if (request.value >= FORMATS.createTopic) removeFormat1(rows);
      return NO_RESULT;
    case "registerBrokerV1":
    case "createTopicV1":
      applyFormat1(rows, request.case, request.value);
      return NO_RESULT;
  }
}
