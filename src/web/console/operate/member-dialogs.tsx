// Dialogs for membership changes. Each explains its effect and its requirements.

import { useState } from "preact/hooks";
import { findLeader } from "../../../admin/find-leader.js";
import {
  type GroupMembers,
  type MemberAdmin,
  replaceMember as replace,
} from "../../../admin/replace-member.js";
import type { MembershipResponse } from "../../../gen/raftnode/admin_pb.js";
import type { Member } from "../../../gen/raftnode/metrics_pb.js";
import { admin, messageOf, metrics, reasonOf, sentence } from "../calls.js";
import { responsesOf } from "../cluster/reports.js";
import { type ActionContext, Dialog } from "../parts/dialog.js";
import { focusOnMount } from "../parts/focus.js";
import { withMembers } from "../parts/format.js";
import { MAX_ID, parseId } from "../parts/ids.js";

const NO_MEMBERS: GroupMembers = { members: [], index: 0n, joint: false };

export interface MemberDialogProps {
  readonly member: Member;
  readonly onDone: (what: string) => void;
  readonly onClose: () => void;
}

export function PromoteDialog({ member, onDone, onClose }: MemberDialogProps) {
  const { id } = member;
  const promote = async ({ force, signal }: ActionContext) => {
    await admin.promoteLearner({ nodeId: id, force }, { signal });
    onDone(`Node ${id} is now a voter.`);
  };
  return (
    <Dialog
      title={withMembers(`Promote node ${id} to voter?`, [member])}
      action="Promote"
      forcing="Promote it even if it lags"
      onConfirm={promote}
      onClose={onClose}
    >
      <p>It then counts towards the majority. It must have caught up with the leader.</p>
    </Dialog>
  );
}

export function RemoveDialog({ member: { id, address }, onDone, onClose }: MemberDialogProps) {
  const remove = async ({ force, signal }: ActionContext) => {
    await admin.removeNode({ nodeId: id, force }, { signal });
    onDone(`Node ${id} is removed: stop it, and never start it again.`);
  };
  return (
    <Dialog
      title={`Remove node ${id}?`}
      action="Remove"
      isDangerous
      forcing="Remove it even if the remaining reachable voters are not a majority"
      onConfirm={remove}
      onClose={onClose}
    >
      <p>
        The node at <span class="mono">{address}</span> can never rejoin with the same ID. The remaining
        reachable voters must be a majority. If it is the leader, it transfers leadership first.
      </p>
    </Dialog>
  );
}

interface NewMemberFieldsProps {
  readonly id: string;
  readonly address: string;
  readonly onId: (id: string) => void;
  readonly onAddress: (address: string) => void;
}

/** @throws Error if the id is too large, which the field's pattern cannot tell */
function newNodeId(text: string): bigint {
  const id = parseId(text);
  if (id === undefined) throw new Error(`a node ID is at most ${MAX_ID}: choose a smaller one`);
  return id;
}

function NewMemberFields({ id, address, onId, onAddress }: NewMemberFieldsProps) {
  return (
    <div class="fields">
      <label>
        Node ID
        <input
          inputMode="numeric"
          pattern="[1-9][0-9]{0,19}"
          title="A positive integer that was never used in this cluster"
          required
          ref={focusOnMount}
          value={id}
          onInput={(event) => onId(event.currentTarget.value)}
        />
      </label>
      <label>
        Address
        <input
          placeholder="host:port"
          pattern=".+:[0-9]+"
          title="The host:port at which other nodes reach it"
          required
          autocapitalize="off"
          spellcheck={false}
          value={address}
          onInput={(event) => onAddress(event.currentTarget.value)}
        />
      </label>
    </div>
  );
}

export function AddDialog({ onDone, onClose }: Omit<MemberDialogProps, "member">) {
  const [id, setId] = useState("");
  const [address, setAddress] = useState("");
  const add = async ({ force, signal }: ActionContext) => {
    await admin.addLearner({ nodeId: newNodeId(id), address, force }, { signal });
    onDone(`Node ${id} is a learner. Promote it when it has caught up.`);
  };
  return (
    <Dialog
      title="Add a node"
      action="Add"
      forcing="Add it even if no node responds at that address"
      onConfirm={add}
      onClose={onClose}
    >
      <p>
        It receives the log, and does not vote yet. Start it first, with <code>--join</code>, an ID that was
        never used in this cluster, and an empty folder.
      </p>
      <NewMemberFields id={id} address={address} onId={setId} onAddress={setAddress} />
    </Dialog>
  );
}

export function ReplaceDialog({ member, onDone, onClose }: MemberDialogProps) {
  const [id, setId] = useState("");
  const [address, setAddress] = useState("");
  const replace = async (context: ActionContext) => {
    await replaceMember(member.id, { id: newNodeId(id), address }, context);
    onDone(`Node ${id} has replaced node ${member.id}: stop the old node, and never start it again.`);
  };
  return (
    <Dialog
      title={withMembers(`Replace node ${member.id}`, [member])}
      action="Replace"
      onConfirm={replace}
      onClose={onClose}
    >
      <p>
        The new node is added as a learner and promoted, and then node {`${member.id}`} is removed, whether it
        is running or not. Start the new node first, with <code>--join</code>, an ID that was never used in
        this cluster, and an empty folder. If you stop waiting, repeat this later to continue.
      </p>
      <NewMemberFields id={id} address={address} onId={setId} onAddress={setAddress} />
    </Dialog>
  );
}

interface NewMember {
  readonly id: bigint;
  readonly address: string;
}

/** Runs a member replacement through the node that served this page. Waits for the new node until the user cancels. */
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
