// Builds membership changes from the notation of the case files: `v1 l2 r3` makes node 1 a voter and node 2 a learner, and
// removes node 3.

import { create } from "@bufbuild/protobuf";
import { ConfChangeSchema, ConfChangeV2Schema } from "../../src/gen/eraftpb_pb.js";
import { type ConfChange, ConfChangeTransition, type ConfChangeV2 } from "../../src/raft/core/index.js";
import { parseChanges } from "../raft/core/confchange/confchange-commands.js";

/** Returns a ConfChangeV2, which holds any number of changes. */
export function change(text: string, transition = ConfChangeTransition.Auto): ConfChangeV2 {
  return create(ConfChangeV2Schema, { transition, changes: parseChanges(text) });
}

/** Returns a legacy ConfChange, which holds one change. */
export function changeV1(text: string): ConfChange {
  const [only, ...more] = parseChanges(text);
  if (only === undefined || more.length > 0) throw new Error(`"${text}" is not one change`);
  return create(ConfChangeSchema, { changeType: only.type, nodeId: only.nodeId });
}

/** Returns the change that leaves a joint configuration. */
export function leaveJoint(): ConfChangeV2 {
  return change("");
}
