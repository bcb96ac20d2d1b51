// Replaces a member with a new node without ever being a vote short. The new node joins as a learner and is promoted, and only
// then is the old one removed. An interrupted replacement is completed by running it again.

import type { Member, MembershipResponse } from "../../gen/service_pb.js";
import { admin, messageOf, metrics, reasonOf } from "../calls.js";
import type { ActionContext } from "../parts/dialog.js";

const POLL_INTERVAL_MS = 500;

type ActionProgress = Omit<ActionContext, "force">;

export interface NewMember {
  readonly id: bigint;
  readonly address: string;
}

export async function replaceMember(
  old: Member,
  { id, address }: NewMember,
  members: readonly Member[],
  { signal, report }: ActionProgress,
): Promise<void> {
  // Otherwise the node would be taken for a new member that already votes, and then removed as the old one.
  if (id === old.id) {
    throw new Error(
      `Node ${id} cannot be replaced by itself: choose a number that was never used in this cluster.`,
    );
  }
  const known = members.find((member) => member.id === id);
  if (known !== undefined && known.address !== address) {
    throw new Error(`Node ${id} is already a member: choose a number that was never used in this cluster.`);
  }
  if (known === undefined && old.address === address) {
    // The old node can no longer be running, and two members cannot share an address.
    const others = members.filter((member) => member.id !== old.id);
    await admin.changeMembership({ members: [...others, { id, address, learner: true }] }, { signal });
  } else if (known === undefined) {
    await admin.addLearner({ nodeId: id, address }, { signal });
  }
  let isOldThere = true;
  if (known?.learner !== false) {
    report(`Node ${id} is added, and is catching up …`);
    const { membership } = await promoteWhenReady(id, { signal, report });
    isOldThere = membership?.members.some((member) => member.id === old.id) !== false;
  }
  if (!isOldThere) return;
  report(`Node ${id} votes. Removing node ${old.id} …`);
  const { leaderId } = await metrics.leader({}, { signal });
  if (leaderId === old.id) await admin.transferLeader({ nodeId: id }, { signal });
  await admin.removeNode({ nodeId: old.id }, { signal });
}

/** Retries the promotion until it succeeds. The leader refuses while the learner lags, so this is the most reliable check. */
async function promoteWhenReady(
  nodeId: bigint,
  { signal, report }: ActionProgress,
): Promise<MembershipResponse> {
  for (;;) {
    try {
      return await admin.promoteLearner({ nodeId }, { signal });
    } catch (error) {
      if (reasonOf(error) !== "membershipRefused") throw error;
      report(`Node ${nodeId} is added, and does not vote yet. ${messageOf(error)}`);
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    signal.throwIfAborted();
  }
}
