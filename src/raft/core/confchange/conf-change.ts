// Encodes, decodes and interprets membership changes in both wire formats. The same functions run when a change is proposed and
// when it is applied, so the two steps cannot disagree.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  type ConfChange,
  ConfChangeSchema,
  type ConfChangeSingle,
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  ConfChangeV2Schema,
  type ConfState,
  EntryType,
  type Message,
  MessageType,
} from "../../../gen/eraftpb_pb.js";
import { ConfChangeError } from "../errors.js";
import { isValueError, requireArray, requireObject, toBytes, toUint64 } from "../input/values.js";
import { NO_BYTES, newEntry, newMessage } from "../messages.js";
import { NO_NODE, type NodeId, sortedIds } from "../types.js";

/** A membership change encoded as a log entry, without its term and index. */
export interface EncodedConfChange {
  readonly entryType: EntryType.EntryConfChange | EntryType.EntryConfChangeV2;
  readonly data: Uint8Array;
}

export function isV2(change: ConfChange | ConfChangeV2): change is ConfChangeV2 {
  return "changes" in change;
}

/** Converts a change to `ConfChangeV2`, which can express every `ConfChange`. A V2 change is returned unchanged. */
export function asV2(change: ConfChange | ConfChangeV2): ConfChangeV2 {
  if (isV2(change)) return change;
  const converted = create(ConfChangeV2Schema, {
    transition: ConfChangeTransition.Auto,
    changes: [{ type: change.changeType, nodeId: change.nodeId }],
    context: change.context,
  });
  return withChangeTypes(converted);
}

/** It is inherited, because protobuf takes an own property for a field, which it would encode, compare and copy. */
const WITH_CHANGE_TYPE: object = Object.defineProperty({}, "changeType", {
  get(this: ConfChangeSingle) {
    return this.type;
  },
  set(this: ConfChangeSingle, type: ConfChangeType) {
    this.type = type;
  },
});

/** Makes raft-rs's `changeType` another name for the `type` of each step. */
function withChangeTypes(change: ConfChangeV2): ConfChangeV2 {
  for (const single of change.changes) Object.setPrototypeOf(single, WITH_CHANGE_TYPE);
  return change;
}

/**
 * Checks a caller's change, and returns it as a `ConfChangeV2` whose types are all in `type`.
 * @throws ConfChangeError naming the field
 */
export function toConfChange(given: ConfChange | ConfChangeV2): ConfChangeV2 {
  try {
    requireObject("a membership change", given);
    const { transition = ConfChangeTransition.Auto, changes } = isV2(given) ? given : { changes: [given] };
    requireArray("changes", changes);
    const context = toBytes("the context of a change", given.context ?? NO_BYTES);
    const change = create(ConfChangeV2Schema, { transition, changes: changes.map(toSingleChange), context });
    requireKnown(change);
    return change;
  } catch (cause) {
    if (!isValueError(cause)) throw cause;
    throw new ConfChangeError(`the membership change cannot be encoded: ${cause.message}`, { cause });
  }
}

function toSingleChange(
  given: Partial<Omit<ConfChangeSingle, "$typeName">>,
): Pick<ConfChangeSingle, "type" | "nodeId"> {
  const nodeId = toUint64("nodeId", given.nodeId);
  const type = given.changeType ?? given.type;
  if (type === undefined) throw new ConfChangeError(`the change of node ${nodeId} has no changeType`);
  // `create` fills in AddNode for an omitted `type`.
  if (![undefined, ConfChangeType.AddNode, type].includes(given.type)) {
    throw new ConfChangeError(`type and changeType of the change of node ${nodeId} differ: set only one`);
  }
  return { type, nodeId };
}

/** An empty change leaves the joint configuration, regardless of its transition. */
export function leavesJoint(change: ConfChangeV2): boolean {
  return change.changes.length === 0;
}

/**
 * Returns how a non-empty change is carried out: directly (`simple`), or through a joint configuration that raft leaves
 * automatically (`auto`) or on a proposal (`manual`). raft-rs: `ConfChangeV2::enter_joint`.
 * @throws ConfChangeError for a transition that this version does not know.
 */
export function enterJointMode(change: ConfChangeV2): "simple" | "auto" | "manual" {
  switch (change.transition) {
    case ConfChangeTransition.Auto:
      return change.changes.length > 1 ? "auto" : "simple";
    case ConfChangeTransition.Implicit:
      return "auto";
    case ConfChangeTransition.Explicit:
      return "manual";
    default:
      throw new ConfChangeError(`unknown transition ${String(change.transition)}`);
  }
}

/**
 * Encodes a membership change as the type and data of a log entry.
 * @throws ConfChangeError for a change that no node could carry out, such as an id outside uint64 or an unknown type.
 */
export function encodeConfChange(change: ConfChange | ConfChangeV2): EncodedConfChange {
  const checked = toConfChange(change);
  try {
    return isV2(change)
      ? { entryType: EntryType.EntryConfChangeV2, data: toBinary(ConfChangeV2Schema, checked) }
      : { entryType: EntryType.EntryConfChange, data: toBinary(ConfChangeSchema, asV1(change, checked)) };
  } catch (error) {
    throw new ConfChangeError("the membership change cannot be encoded", { cause: error });
  }
}

function asV1(given: ConfChange, { changes: [single], context }: ConfChangeV2): ConfChange {
  const converted = single && { changeType: single.type, nodeId: single.nodeId };
  return create(ConfChangeSchema, { ...given, ...converted, context });
}

/** Returns a change as a message to step. A leader that cannot append the change then appends an empty entry, as in raft-rs. */
export function confChangeProposal(change: ConfChange | ConfChangeV2): Message {
  const { entryType, data } = encodeConfChange(change);
  return newMessage(MessageType.MsgPropose, NO_NODE, {
    entries: [newEntry(entryType, 0n, 0n, data, NO_BYTES)],
  });
}

/**
 * Decodes the membership change in a log entry. Each of its `changes` has a `nodeId`, and a `type` that is also called `changeType`.
 * The change that leaves a joint membership has no `changes`, and its entry no data. The result shares no memory with `data`.
 * @throws ConfChangeError when the entry is not a membership change, or its data is invalid.
 */
export function decodeConfChange(entryType: EntryType, data: Uint8Array): ConfChangeV2 {
  const change = asV2(parse(entryType, data));
  requireKnown(change);
  // raft-rs does not know this field, and every node must apply the same change.
  for (const single of change.changes) delete single.changeType;
  // The decoder returns views into its input.
  change.context = new Uint8Array(change.context);
  return withChangeTypes(change);
}

function parse(entryType: EntryType, data: Uint8Array): ConfChange | ConfChangeV2 {
  try {
    if (entryType === EntryType.EntryConfChange) return fromBinary(ConfChangeSchema, data);
    if (entryType === EntryType.EntryConfChangeV2) return fromBinary(ConfChangeV2Schema, data);
  } catch (error) {
    throw new ConfChangeError("the entry's data is not a membership change", { cause: error });
  }
  throw new ConfChangeError(`an entry of type ${String(EntryType[entryType])} is not a membership change`);
}

/** Protobuf enums are open, so the decoder accepts any number. */
function requireKnown(change: ConfChangeV2): void {
  if (typeof ConfChangeTransition[change.transition] !== "string") {
    throw new ConfChangeError(`unknown transition ${change.transition}`);
  }
  for (const { type, nodeId } of change.changes) {
    if (typeof ConfChangeType[type] !== "string") {
      throw new ConfChangeError(`unknown type ${type} of a change of node ${nodeId}`);
    }
  }
}

/** Compares two memberships, ignoring the order of their members. raft-rs: `conf_state_eq`. */
export function confStateEquals(left: ConfState, right: ConfState): boolean {
  return (
    left.autoLeave === right.autoLeave &&
    sameIds(left.voters, right.voters) &&
    sameIds(left.votersOutgoing, right.votersOutgoing) &&
    sameIds(left.learners, right.learners) &&
    sameIds(left.learnersNext, right.learnersNext)
  );
}

function sameIds(left: readonly NodeId[], right: readonly NodeId[]): boolean {
  if (left.length !== right.length) return false;
  if (left.every((id, position) => id === right[position])) return true;
  const rightInOrder = sortedIds(right);
  return sortedIds(left).every((id, position) => id === rightInOrder[position]);
}
