// Splits a group: the parent's `apply` hands a part of its state to a new group with the same members. That group continues at the
// index and the term of the split, and knows the parent's idempotency keys.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex, NodeId } from "../../../raft/core/types.js";
import type { ApplyCall } from "../../../raft/runtime/apply/applier.js";
import {
  type BootstrapId,
  bootstrapIdOf,
  splitStateId,
} from "../../../raft/runtime/bootstrap/bootstrap-id.js";
import type { InitialMember } from "../../../raft/runtime/bootstrap/initialize.js";
import { invalid } from "../../../raft/runtime/errors.js";
import type { Membership } from "../../../raft/runtime/membership/membership.js";
import type { SnapshotSink } from "../../../raft/runtime/ports/snapshot-store.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { bytesOf } from "../../../raft/runtime/requests/keyed-proposals.js";
import { messageOf } from "../../../util/thrown.js";
import type { GroupBootstrap, SnapshotBody } from "../../group/group-startup.js";
import type { StartedNode } from "../../group/start-node.js";
import type { HostProcess } from "../../process/host-process.js";
import { childIdOf } from "./child-id.js";
import type { HostedGroups } from "./hosted-groups.js";

/** A split that has begun. It resolves when the new group is durable on this node. */
export interface PendingSplit extends Promise<void> {
  /** The id of the new group, which is the same on every member. It is at least 2^63, so keep it as a bigint or a string. */
  readonly child: GroupId;
}

export interface Split {
  readonly parent: GroupId;
  /** The index of the command. Only a split with `givenId` can do without it. */
  readonly index: LogIndex | undefined;
  readonly state: SnapshotBody;
  /** The id that the command contains, if any. */
  readonly givenId?: GroupId | undefined;
}

export interface ChildGroup {
  readonly parent: GroupId;
  readonly index: LogIndex;
  readonly id: GroupId;
  /** It differs from `id` if the command contains an id. */
  readonly derivedId: GroupId;
  readonly members: readonly InitialMember[];
  readonly bootstrapId: BootstrapId;
}

export interface SplitParts<M extends StateMachine> {
  readonly host: HostProcess;
  readonly groups: HostedGroups<M>;
  /** Handles the commands of releases that chose the new group's id by themselves. Both methods may reject with `SplitFailed`. */
  readonly earlier: {
    /** Rejects if the command may have created a group with another id. */
    requireNone(child: ChildGroup): Promise<void>;
    /** Calls `create` with the state if the group may have the id. */
    repeat(
      child: ChildGroup,
      started: StartedNode,
      state: SnapshotBody,
      create: (state: SnapshotBody) => Promise<void>,
    ): Promise<void>;
  };
}

/** How many groups each command has split off. A command that is applied again is in another call. */
const splitCounts = new WeakMap<ApplyCall, Map<LogIndex, number>>();

/** Fails a parent whose new group could not be created. Its own files are intact, whatever the cause says. */
export class SplitFailed extends Error {
  override readonly name = "SplitFailed";

  constructor(id: GroupId, cause: unknown) {
    super(`the split into group ${id} failed: ${messageOf(cause)}`, { cause });
  }
}

/** A state machine that awaits a split may wrap its error. */
export function isSplitFailure(error: unknown): boolean {
  return error instanceof SplitFailed || (error instanceof Error && error.cause instanceof SplitFailed);
}

/**
 * The parent's command does not count as applied before the new group is durable, so a crash repeats the split.
 * @throws RaftNodeError `invalidArgument`, at once, unless the parent is applying the command
 */
export function splitGroup<M extends StateMachine>(parts: SplitParts<M>, split: Split): PendingSplit {
  const { host, groups, earlier } = parts;
  const { parent, state, givenId } = split;
  const started = groups.find(parent)?.open?.started;
  if (started === undefined) throw invalid(`group ${parent} is not open on this node`);
  const { internals, membership } = started.node;
  const call = internals.applyCall;
  const entry = call?.commands.findLast(({ index }) => index === (split.index ?? index));
  if (call === undefined || entry === undefined) {
    throw invalid(
      `group ${parent} is not applying this command: call splitGroup in its apply, and pass the entry that apply has got`,
    );
  }
  const { index } = entry;
  const derivedId = childIdOf(parent, entry, countSplit(call, index));
  const id = givenId ?? derivedId;
  const members = membersOfChild(membership);
  const child: ChildGroup = {
    id,
    derivedId,
    parent,
    index,
    members,
    bootstrapId: bootstrapIdOfChild(parent, members),
  };
  const { pendingJumps } = membership;
  const done = internals.extendApply(async () => {
    if (!members.some((member) => member.id === host.options.id)) return;
    // Other members have created such a group at index 1, and without receipts.
    if (id !== derivedId || split.index === undefined)
      return earlier.repeat(child, started, state, (part) =>
        createChild(parts, child, { state: part, pendingJumps }),
      );
    if (givenId === undefined) await earlier.requireNone(child);
    await createChild(parts, child, { state, pendingJumps, ...pastOf(started, call, entry) });
  });
  return Object.assign(done, { child: id });
}

/** Returns the number of earlier splits by the same command. */
function countSplit(call: ApplyCall, index: LogIndex): number {
  const counts = splitCounts.getOrInsertComputed(call, () => new Map());
  const earlierSplits = counts.get(index) ?? 0;
  counts.set(index, earlierSplits + 1);
  return earlierSplits;
}

function pastOf(
  { node, keys }: StartedNode,
  call: ApplyCall,
  { index, term }: Entry,
): Pick<GroupBootstrap, "position" | "writeReceipts"> {
  // A later leader may have committed the entry, and used its own term as a fencing token.
  const position = { index, term, currentTerm: node.term };
  if (keys?.receipts.hasKeys !== true) return { position };
  const writeReceipts = (sink: SnapshotSink): Promise<void> => {
    // The parent records the receipts of this call only after the split.
    const commands = call.commands.map((entry, at) => ({ entry, result: bytesOf(call.results?.[at]) }));
    const unrecorded = commands.filter(({ entry }) => entry.index <= index);
    return keys.receipts.export(index, sink, unrecorded);
  };
  return { position, writeReceipts };
}

function bootstrapIdOfChild(parent: GroupId, members: readonly InitialMember[]): BootstrapId {
  const idsOf = (learner: boolean): NodeId[] =>
    members.flatMap((each) => (each.learner === learner ? each.id : []));
  return bootstrapIdOf({ voters: idsOf(false), learners: idsOf(true) }, splitStateId(parent));
}

async function createChild<M extends StateMachine>(
  { host: { logs, groupLoggers }, groups }: SplitParts<M>,
  { parent, id, members }: ChildGroup,
  begin: Omit<GroupBootstrap, "members">,
): Promise<void> {
  if (logs.isRemoved(id) || groups.isDeleted(id)) return;
  try {
    await groups.open(id, { ...begin, members, stateId: splitStateId(parent), isSplit: true });
  } catch (error) {
    // Once the new group's state is on disk, its failure does not fail the parent.
    const isOwnFailure = groups.find(id)?.state === "failed" && logs.hasStarted(id);
    if (!isOwnFailure && !logs.isRemoved(id)) throw new SplitFailed(id, error);
    groupLoggers
      .of(id)
      .warn({ error, parent: parent.toString() }, "a group that was split off could not be opened");
  }
}

/** A membership change that is in progress counts as completed. */
function membersOfChild({ voters, learners, learnersNext, addresses }: Membership): readonly InitialMember[] {
  const member = (id: NodeId, learner: boolean): InitialMember => ({
    id,
    address: addresses.get(id) ?? "",
    learner,
  });
  return [
    ...voters.map((id) => member(id, false)),
    ...[...learners, ...learnersNext].map((id) => member(id, true)),
  ];
}
