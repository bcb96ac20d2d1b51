// The remedies for operations on whole processes that are refused.

import { replacing } from "./members.js";
import {
  ANOTHER_NEW_NODE,
  type Id,
  NEW_NODE,
  option,
  RETRY,
  type RemedyEntry,
  run,
  start,
  WAIT,
} from "./steps.js";

export interface SpareNodes {
  /** Nodes that could take replicas if they ran. */
  readonly down: readonly Id[];
  /** The arguments of the command that drops the replicas instead, if that is possible. */
  readonly shrinking: readonly string[] | undefined;
}

export const OPERATION_REMEDIES = {
  makeRoom: {
    when: "no node can take a replica",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (
      { down, shrinking }: SpareNodes = { down: ["IDS"], shrinking: ["member", "remove", "ID", "--shrink"] },
    ) => [
      ...(down.length === 0 ? [] : [option`if you can, ${start(down)} and ${RETRY}`]),
      option`add a node first: ${NEW_NODE}, run ${run("member", "add", "NEW-ID", "HOST:PORT")}, and ${RETRY}`,
      ...(shrinking === undefined
        ? []
        : [option`or leave these groups with fewer replicas by ${run(...shrinking)}`]),
    ],
  },
  tooFewNodes: {
    when: "a group that is to be restored needs more nodes than can take replicas",
    see: "operate/backups.md#restore-one-group-into-a-running-cluster",
    options: () => [
      option`lower --replicas, or end the drain of a node, or free space on a full one`,
      option`or ${NEW_NODE}, run ${run("member", "add", "NEW-ID", "HOST:PORT", "--all-groups")}, and ${RETRY}`,
    ],
  },
  needNode: {
    when: "an operation needs a node that does not respond",
    see: "library/groups.md#add-drain-and-remove-nodes",
    options: (id: Id = "ID", namesNewNode = false) => [
      option`${start([id])}, and ${RETRY}`,
      replacing("if it is permanently lost, ", id, namesNewNode ? ANOTHER_NEW_NODE : NEW_NODE),
    ],
  },
  nameScope: {
    when: "a command cannot tell which groups it applies to",
    see: "reference/groups.md#what-a-command-applies-to",
    options: (ids: readonly Id[] = ["IDS"]) => [
      option`${start(ids)}, and ${RETRY}`,
      option`or name the groups with --all-groups or --group`,
    ],
  },
  startNewcomer: {
    when: "a node is not at the address that a command names",
    options: (id: Id = "ID") => [
      option`check the address, ${start([id], "start it there first")}, and ${RETRY}`,
    ],
  },
  otherOperation: {
    when: "another operation is in progress",
    options: () => [option`${WAIT} until it has ended, or for 15 seconds if it was killed, and ${RETRY}`],
  },
  awaitLearner: {
    when: "a learner has not caught up, or another membership change is pending",
    options: () => [option`${WAIT}, and ${RETRY}`],
  },
  listMembers: {
    when: "a command names a node that is not a member, or omits one that is",
    options: () => [option`check the ids with ${run("member", "list", "--all-groups")}`],
  },
  takeOverAddress: {
    when: "a new node has the address of a member",
    options: (id: Id = "ID", successor = "NEW-ID=HOST:PORT") => [
      option`if that node is gone, run ${run("member", "replace", id, "--with", successor)}`,
    ],
  },
} satisfies Record<string, RemedyEntry>;
