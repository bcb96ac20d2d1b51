// Handles the requests with which other processes and operators create and delete replicas in this process.

import { create } from "@bufbuild/protobuf";
import {
  type CreateReplicaRequest,
  type DeleteReplicaRequest,
  type ProbeGroupRequest,
  type ProbeGroupResponse,
  ProbeGroupResponseSchema,
} from "../../../gen/raftnode/host_pb.js";
import { hasInitialState, NO_BOOTSTRAP_ID } from "../../../raft/runtime/bootstrap/bootstrap-id.js";
import { BootstrapMismatch, invalid } from "../../../raft/runtime/errors.js";
import { refused } from "../../../raft/runtime/membership/membership-change.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { roleOf } from "../../group-zero.js";
import type { HostProcess } from "../../process/host-process.js";
import { checkMembers, memberList, readMembers } from "../../process/node-options.js";
import { membershipMessage } from "../../services/membership/membership-message.js";
import type { Directory } from "../directory/directory.js";
import { initialMembers } from "../directory/entries.js";
import type { HostedGroups } from "./hosted-groups.js";

export class ReplicaRequests {
  constructor(
    private readonly host: HostProcess,
    private readonly groups: Pick<HostedGroups<StateMachine>, "find" | "open" | "remove">,
    private readonly directory: Directory,
  ) {}

  async probe({
    group,
    entries,
    parent,
  }: Pick<ProbeGroupRequest, "group" | "entries" | "parent">): Promise<ProbeGroupResponse> {
    const { logs, splits } = this.host;
    const lastEarlierSplit = parent === undefined ? undefined : await splits.lastEarlierIndex(parent);
    // Merge first: from now on, this process refuses members that were chosen with an older directory.
    const directory = await this.directory.update({ entries });
    const replica = this.groups.find(group);
    const membership = replica?.open?.started.node.membership;
    const deleted = logs.isRemoved(group) || this.directory.isDeleted(group);
    return create(ProbeGroupResponseSchema, {
      entries: directory.entries,
      exists: deleted || logs.hasStarted(group) || replica?.state === "opening",
      deleted,
      deletedTerm: logs.tombstoneOf(group)?.term ?? 0n,
      deletedIndex: logs.tombstoneOf(group)?.lastIndex ?? 0n,
      membership: membership?.voters.length ? membershipMessage(membership) : undefined,
      bootstrapId: (membership ?? logs.tombstoneOf(group))?.bootstrapId ?? NO_BOOTSTRAP_ID,
      hasInitialState: hasInitialState(membership?.bootstrapId ?? NO_BOOTSTRAP_ID),
      lastEarlierSplit,
    });
  }

  async create({ group, members: given }: Pick<CreateReplicaRequest, "group" | "members">): Promise<void> {
    const { options, logs } = this.host;
    const members = readMembers(given, invalid);
    if (roleOf(group).isPermanent || members.size === 0)
      throw invalid("a replica needs members, and a group other than 0");
    checkMembers(options.id, members, invalid);
    const placed = initialMembers(group, members.size, this.directory.current.entries);
    if (placed.join() !== [...members.keys()].join())
      throw refused(`the known nodes have changed, and group ${group} now belongs on ${placed.join(", ")}`);
    if (logs.space !== "ok") throw refused("the disk is full");
    await this.groups.open(group, { members: memberList(members) });
  }

  async delete({ group, membershipIndex }: DeleteReplicaRequest): Promise<void> {
    const replica = this.groups.find(group);
    // A group that is on disk is not listed until startup has reached it.
    if (replica === undefined && !this.host.logs.hasStarted(group)) return;
    if (replica === undefined || replica.state === "opening")
      throw refused(`group ${group} is still opening here: try again`);
    if (replica.error instanceof BootstrapMismatch)
      throw invalid(
        `group ${group} began differently here, so this may be the only copy of its data: call removeGroup to delete it`,
      );
    const node = replica.open?.started.node;
    if (node?.isMember === true && node.applied >= membershipIndex)
      throw refused(`this node is still a member of group ${group}: remove it from the group first`);
    await this.groups.remove(group);
  }
}
