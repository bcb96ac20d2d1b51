// The remedies for nodes with `addresses`. They join and replace members by themselves, so nobody chooses an id or adds a member.

import { WITHOUT_SURVIVORS } from "./last-copy.js";
import { nodesNamed } from "./nodes-named.js";
import {
  CHECK_AGAIN,
  type Id,
  option,
  type RemedyEntry,
  run,
  runOn,
  start,
  startEmpty,
  stop,
} from "./steps.js";

export interface LostMembers {
  /** The voters whose return would restore the majority. */
  readonly awaited: readonly Id[];
  /** The members at whose addresses no survivor runs. */
  readonly rejoining: readonly Id[];
}

export const ADDRESS_REMEDIES = {
  awaitForming: {
    when: "new nodes belong to no cluster yet, or wait for all of their members",
    see: "operate/members.md#while-a-node-waits",
    options: () => [
      option`start every listed node with the same list and cluster id, and ${CHECK_AGAIN}`,
      option`if this persists, remove the cause that the nodes report`,
    ],
  },
  awaitJoining: {
    when: "a node with `addresses` is not a voter yet",
    see: "operate/members.md#while-a-node-waits",
    options: () => [
      option`it becomes a voter by itself: ${CHECK_AGAIN}`,
      option`if this persists, remove the cause that it reports`,
    ],
  },
  awaitReplacement: {
    when: "an empty node with `addresses` runs at the address of a member",
    see: "operate/members.md",
    options: () => [
      option`the leader replaces the member by that node: ${CHECK_AGAIN}`,
      option`if this persists, remove the cause that the empty node reports`,
    ],
  },
  restoreMajority: {
    when: "a node with `addresses` waits for a majority",
    see: "operate/recovery.md#lost-quorum",
    options: () => [
      option`nodes cannot join or be replaced without a majority: follow the advice on the quorum`,
    ],
  },
  startListed: {
    when: "a node with `addresses` does not respond",
    see: "operate/members.md",
    options: (id: Id = "ID") => [
      option`read the end of its log, and ${start([id])}`,
      option`if its folder is lost, damaged or an old copy, ${startEmpty([id], "move it away and start the node again")}, and it joins as a new member`,
      option`or continue without it: run ${run("member", "remove", id)}, and take its address off the list`,
    ],
  },
  copiedVoter: {
    when: "a sole voter lists other nodes, and its folder records another address",
    see: "operate/members.md#a-copied-folder",
    options: (id: Id = "ID", address = "HOST:PORT") => [
      option`if its folder is a copy, as when a developer's folder was deployed with the program, end the rollout, ${stop([id], "stop the node")}, and give it the folder that it had before, or an empty one if it is new. Keep the copy: the cluster will lack the writes that only it has`,
      option`only if this is the cluster's real data, and the node has moved, run ${run("member", "update", id, address, "--endpoints", address)}: the nodes that join then get this data`,
    ],
  },
  sharedAddress: {
    when: "the address of a member with `addresses` leads to another member",
    see: "operate/members.md#limits-of-addresses",
    options: (id: Id = "ID") => [
      option`keep the folder of the node that runs there. If it has taken this member's place, run ${run("member", "remove", id)}, and write its address in the same way in every list`,
      option`otherwise make the address lead to this member again, and start it`,
    ],
  },
  returnedFolder: {
    when: "the folder of a replaced member with `addresses` has returned",
    see: "operate/members.md",
    options: (id: Id = "ID", removed: Id = "REMOVED") => [
      option`if the folder of node ${id} still exists, ${stop([removed])}, and ${start([id], "start the node with that folder")}`,
      option`otherwise ${stop([removed])}, ${startEmpty([removed], "move its folder away and start it again")}, and it joins as a new member`,
    ],
  },
  unlistedVoter: {
    when: "a voter does not respond, and is not in a member's `addresses`",
    see: "operate/members.md#a-voter-that-is-not-listed",
    options: (id: Id = "ID", hasMajority = true) => [
      option`if it should stay a member, ${start([id], "start it or restore its network")}, and add its address to every list`,
      option`if it has moved with its folder, run ${run("member", "update", id, "HOST:PORT")}`,
      option`only if it is gone for good, ${hasMajority ? "" : "restore the majority first, and then "}run ${run("member", "remove", id)}`,
    ],
  },
  startUnjoined: {
    when: "nothing responds at a listed address that no member has",
    see: "operate/members.md",
    options: () => [
      option`if a node belongs there, start it, with its data folder if it has one: an empty node joins by itself`,
      option`otherwise omit it from --endpoints, and take it off the list at the next restart`,
    ],
  },
  listMoreNodes: {
    when: "a cluster with `addresses` has too few voters, or an even number",
    see: "operate/members.md",
    options: () => [
      option`three or five voters are best: start more nodes with empty folders and a list of all addresses, and they join by themselves`,
    ],
  },
  lostListedQuorum: {
    when: "a majority of the voters with `addresses` does not respond, or has lost its folders",
    see: "operate/recovery.md#lost-quorum",
    options: (
      lost: readonly Id[] = ["LOST"],
      survivors: readonly Id[] = ["SURVIVORS"],
      moved = "",
      { awaited, rejoining }: LostMembers = { awaited: lost, rejoining: lost },
    ) => [
      option`nothing can be written until more voters run: ${stop(awaited, "stop all empty nodes that run in their place")}, and then ${start(awaited)} with the former data folders`,
      survivors.length === 0
        ? WITHOUT_SURVIVORS
        : option`only if that is permanently impossible, give up the writes that no survivor has (docs/operate/recovery.md): ${stop([...survivors, ...rejoining], "stop all nodes")} (if that would delete their disks, save backups first), collect the output of ${runOn(survivors, "recover", "FOLDER", "--report")} from ${nodesNamed(survivors)}, run ${runOn(survivors, "recover", "FOLDER", "--lost", lost.join(), ...(moved === "" ? [] : ["--members", moved]), "--new-cluster-id", "NEW-CLUSTER-ID", "--survivors", "REPORTS")} on each survivor, ${start(survivors, "start the survivors with the new cluster id")}, and ${startEmpty(rejoining, "start the other nodes with that id too, after you have moved their folders away")}`,
    ],
  },
} satisfies Record<string, RemedyEntry>;
