// Runs a member replacement through the node that served this page.

import { findLeader } from "../../../admin/find-leader.js";
import {
  type GroupMembers,
  type MemberAdmin,
  replaceMember as replace,
} from "../../../admin/replace-member.js";
import type { MembershipResponse } from "../../../gen/raftnode/admin_pb.js";
import { admin, messageOf, metrics, reasonOf, sentence } from "../calls.js";
import { responsesOf } from "../cluster/reports.js";
import type { ActionContext } from "../parts/dialog.js";

export interface NewMember {
  readonly id: bigint;
  readonly address: string;
}

const NO_MEMBERS: GroupMembers = { members: [], index: 0n, joint: false };

/** Waits for the new node until the user cancels. */
export async function replaceMember(
  oldId: bigint,
  { id: newId, address }: NewMember,
  { signal, report }: Omit<ActionContext, "force">,
): Promise<void> {
  await replace(
    memberAdmin(signal),
    { oldId, newId, address, waitMs: Number.POSITIVE_INFINITY },
    {
      done: (step) => report(sentence(step)),
      waiting: (reason) => report(`Node ${newId} is added, and does not vote yet. ${reason}`),
    },
  );
}

function memberAdmin(signal: AbortSignal): MemberAdmin {
  const call = { signal };
  const changed = ({ membership }: MembershipResponse): GroupMembers => membership ?? NO_MEMBERS;
  return {
    leader: async () => {
      const leader = await findLeader(() => metrics.cluster({}, call).then(responsesOf));
      if (leader === undefined)
        throw new Error("no leader was found: retry when a majority of the voters runs");
      return leader;
    },
    addLearner: (nodeId, address) => admin.addLearner({ nodeId, address }, call).then(changed),
    changeMembership: (members) => admin.changeMembership({ members: [...members] }, call).then(changed),
    promote: (nodeId) => admin.promoteLearner({ nodeId }, call).then(changed),
    transfer: () => admin.transferLeader({}, call).then(({ leaderId }) => leaderId),
    remove: (nodeId) => admin.removeNode({ nodeId }, call).then(changed),
    refusalOf: (error) => (reasonOf(error) === "membershipRefused" ? messageOf(error) : undefined),
  };
}
