// The remedies for missing nodes, wrong memberships and unfinished operations.

import { nodesNamed } from "./nodes-named.js";
import {
  CHECK_AGAIN,
  type Id,
  NEW_NODE,
  option,
  type Phrase,
  RETRY,
  type RemedyEntry,
  type RemedyOption,
  run,
  start,
  stop,
  WAIT,
} from "./steps.js";

/** Replaces a node that must not, or cannot, run again. */
export function replacing(condition: string, id: Id, newNode: Phrase = NEW_NODE): RemedyOption {
  return option`${condition}${newNode}, then run ${run("member", "replace", id, "--with", "NEW-ID=HOST:PORT")}`;
}

export const MEMBER_REMEDIES = {
  startNode: {
    when: "a node does not respond",
    see: "operate/nodes-with-ids.md#replace-a-node",
    options: (id: Id = "ID", isReplaceable = true) => [
      option`read the end of its log, and ${start([id])} (restart it if it is frozen), unless a recovery has named it as lost`,
      ...(isReplaceable
        ? [
            replacing("if it is permanently lost, ", id),
            option`or continue without it: ${run("member", "remove", id)}`,
          ]
        : [option`it cannot be replaced without a majority: follow the other advice first`]),
    ],
  },
  startVoters: {
    when: "voters are down, and the next failure stops a group",
    options: (ids: readonly Id[] = ["ID"]) => [
      option`${start(ids)} before you stop any other, unless named as lost in a recovery`,
      option`if that is impossible, follow the advice for each of them`,
    ],
  },
  repairVoters: {
    when: "replicas do not run, lag or are stuck, and the next failure stops their group",
    options: () => [option`follow the advice for these replicas, and ${CHECK_AGAIN} before you stop a node`],
  },
  addVoter: {
    when: "a single group has too few voters, or an even number",
    see: "operate/nodes-with-ids.md#add-a-node",
    options: () => [
      option`three or five voters are best: ${NEW_NODE}, run ${run("member", "add", "NEW-ID", "HOST:PORT")}, ${WAIT} until it has caught up, and run ${run("member", "promote", "NEW-ID")}`,
    ],
  },
  addReplicas: {
    when: "some of many groups have fewer than three voters",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: () => [
      option`three voters survive one failure: run ${run("member", "rebalance", "--replicas", "3")}`,
    ],
  },
  addNodeForReplicas: {
    when: "there are too few nodes for three voters, or too few zones",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (where = "") => [
      option`${NEW_NODE}${where}, then run ${run("member", "add", "NEW-ID", "HOST:PORT", "--all-groups")} and ${run("member", "rebalance", "--replicas", "3")}`,
    ],
  },
  fewerVoters: {
    when: "a group has more than seven voters",
    options: () => [option`five or seven voters are enough: make the others learners`],
  },
  promote: {
    when: "a learner has caught up",
    options: (id: Id = "ID") => [option`if it is meant to vote, run ${run("member", "promote", id)}`],
  },
  join: {
    when: "a node waits to be added",
    see: "operate/nodes-with-ids.md#add-a-node",
    options: (id: Id = "ID", address = "HOST:PORT", mayUseAddresses = false) => [
      ...(mayUseAddresses
        ? [option`if it has \`addresses\`, let it run: it finds its cluster by itself`]
        : []),
      option`${mayUseAddresses ? "otherwise " : ""}add it, with the endpoints of the cluster: ${run("member", "add", id, address)}`,
    ],
  },
  addProcess: {
    when: "a node with many groups was not added",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (id: Id = "ID", address = "HOST:PORT") => [
      option`if it is meant to get replicas, run ${run("member", "add", id, address, "--all-groups")}`,
    ],
  },
  removed: {
    when: "a node was removed from a group",
    see: "operate/nodes-with-ids.md#remove-a-node",
    options: (id: Id = "ID") => [
      option`if it has other groups, keep it running`,
      option`otherwise ${stop([id], "stop it")}: its machine can only return as a new node, so move its data folder away before you start it again, and give it either \`addresses\` that list the current members, or an id that was never used`,
    ],
  },
  leftGroup0: {
    when: "a command would return a node to group 0",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (id: Id = "ID", address = "HOST:PORT") => [
      option`to use it for other groups, run ${run("member", "add", id, address, "--all-groups")}`,
      option`for group 0, ${NEW_NODE}, and name that node instead`,
    ],
  },
  removeFromGroup0: {
    when: "a node was added to group 0 after it had left it",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (id: Id = "ID") => [
      option`run ${run("member", "remove", id, "--group", "0")}; the node keeps its other groups`,
    ],
  },
  updateAddress: {
    when: "a node runs at another address than its groups name",
    see: "operate/members.md#move-a-node",
    // The other nodes cannot lead the command to a sole voter that has moved.
    options: (id: Id = "ID", address = "HOST:PORT", isSoleVoter = false) => [
      option`run ${run("member", "update", id, address, ...(isSoleVoter ? ["--endpoints", address] : []))}`,
    ],
  },
  missedMove: {
    when: "a voter has missed the move of another, and the two elect no leader",
    see: "operate/troubleshooting.md#a-node-has-missed-a-move",
    // No step starts a node at another address, so only a person can follow this.
    options: (former = "OLD-ADDRESS", current = "NEW-ADDRESS", outdated = "HOST:PORT") => [
      option`${CHECK_AGAIN}, and start the voters that are down, if you can`,
      option`otherwise restart the moved node with its folder and its former settings at its old address ${former}, wait until ${run("member", "list", "--endpoints", outdated).text} shows ${current}, and then restart it at that new address`,
    ],
  },
  wildcardAddress: {
    when: "a member's address is a wildcard, such as 0.0.0.0",
    see: "operate/members.md#wildcard-addresses",
    // Only a person can choose the address, so the command is no step.
    options: (id: Id = "ID", isSoleVoter = false) => [
      option`keep the wildcard only in listen. Set advertise, and the node's entry in addresses or members, to a HOST:PORT at which the others reach it, restart it, and run ${run("member", "update", id, "HOST:PORT", ...(isSoleVoter ? ["--endpoints", "HOST:PORT"] : [])).text}`,
    ],
  },
  swappedFolders: {
    when: "members run at each other's addresses, as after their volumes were swapped",
    see: "operate/recovery.md#all-nodes-at-new-addresses",
    options: (ids: readonly Id[] = ["IDS"]) => [
      option`delete no folder: ${stop(ids)}, and ${start(ids, "start each folder at the address that the membership names for it")}`,
      option`or keep the folders where they are, and rewrite the addresses (docs/operate/recovery.md, All nodes at new addresses)`,
    ],
  },
  deleteLeftovers: {
    when: "a node still has the data of a removed replica",
    options: () => [option`delete it with ${run("member", "rebalance")}`],
  },
  deleteGroup: {
    when: "a group is no longer needed",
    see: "reference/groups.md#delete-a-group",
    options: (group: Id = "GROUP", clusterId = "CLUSTER-ID") => [
      option`to lose all data of the group on every node, run ${run("group", "delete", group, "--confirm", clusterId)}`,
    ],
  },
  repeat: {
    when: "a command that is safe to repeat was interrupted",
    options: () => [option`${RETRY} to continue`],
  },
  separateZones: {
    when: "voters share a zone",
    see: "library/groups.md#nodes-and-zones",
    options: () => [option`separate them with ${run("member", "rebalance")}`],
  },
  balanceLeaders: {
    when: "one node leads too many groups",
    see: "reference/groups.md#leaders",
    options: () => [
      option`run ${run("leader", "balance")}; nodes do this automatically some time after they start, unless it is disabled`,
    ],
  },
  awaitOperation: {
    when: "an operation, a snapshot transfer or a start is in progress",
    options: () => [option`${WAIT} for it to finish before you stop a node`],
  },
  awaitOpening: {
    when: "a group waits for replicas that are still opening",
    options: (ids: readonly Id[] = ["IDS"]) => [
      option`${WAIT} for them to open`,
      option`if they never do, read the end of the log of ${nodesNamed(ids)}, and fix the cause`,
      option`if a node cannot open them at all, stop it and keep its folder: \`raft-node doctor\` then says how to continue without it`,
    ],
  },
  awaitMembership: {
    when: "a membership change is in progress",
    options: () => [
      option`it should complete automatically: ${CHECK_AGAIN}`,
      option`if it does not, start the voters of the old and the new membership`,
    ],
  },
  resumeOperation: {
    when: "an operation has stopped",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (args: readonly string[] = ["COMMAND"]) => [option`resume it: ${run(...args)}`],
  },
  endDrain: {
    when: "a node is drained",
    options: (id: Id = "ID", address = "HOST:PORT") => [
      option`remove it with ${run("member", "remove", id)}`,
      option`or use it again with ${run("member", "add", id, address, "--all-groups")}`,
    ],
  },
  diagnose: {
    when: "a command finds no leader, or the cluster's state does not allow a change",
    options: () => [option`run ${run("doctor")}, follow its advice, and ${RETRY}`],
  },
} satisfies Record<string, RemedyEntry>;
