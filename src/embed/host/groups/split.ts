// Splits a group: the parent's `apply` hands a part of its state to a new group with the same members.

import type { GroupId, NodeId } from "../../../core/types.js";
import { invalid, RaftNodeError } from "../../../node/errors.js";
import { splitStateId } from "../../../node/membership/bootstrap-id.js";
import type { InitialMember } from "../../../node/membership/initialize.js";
import type { Membership } from "../../../node/membership/membership.js";
import type { StateMachine } from "../../../node/ports.js";
import { messageOf } from "../../../util/thrown.js";
import type { SnapshotBody } from "../../group/group-startup.js";
import type { HostProcess } from "../host-process.js";
import type { HostedGroups } from "./hosted-groups.js";

export interface Split {
  readonly parent: GroupId;
  readonly id: GroupId;
  readonly state: SnapshotBody;
}

/** Fails a parent whose new group could not be created. Its own files are intact, whatever the cause says. */
class SplitFailed extends Error {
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
 * @throws RaftNodeError `invalidArgument`, at once, unless the parent is applying commands
 */
export function splitGroup<M extends StateMachine>(
  host: HostProcess,
  groups: HostedGroups<M>,
  split: Split,
): Promise<void> {
  const { parent, id } = split;
  if (id === parent || id === 0n)
    throw new RaftNodeError(
      "invalidArgument",
      `group ${parent} cannot be split into group ${id}: choose an unused id`,
    );
  const node = groups.find(parent)?.open?.started.node;
  if (node === undefined) throw invalid(`group ${parent} is not open in this process`);
  return node.extendApply(() => createChild(host, groups, split, node.membership));
}

async function createChild<M extends StateMachine>(
  { logs, options, groupLoggers }: HostProcess,
  groups: HostedGroups<M>,
  { parent, id, state }: Split,
  membership: Membership,
): Promise<void> {
  const members = membersOfChild(membership);
  if (logs.isRemoved(id) || !members.some((member) => member.id === options.id)) return;
  try {
    await groups.open(id, { members, state, stateId: splitStateId(parent) });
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
