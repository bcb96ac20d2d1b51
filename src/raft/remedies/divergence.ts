// The remedies for replicas whose states differ.

import { IF_NO_MAJORITY } from "./last-copy.js";
import { type Id, NEW_NODE, option, type RemedyEntry, run, startEmpty, stop } from "./steps.js";

function inGroup(group: Id | undefined): readonly Id[] {
  return group === undefined ? [] : ["--group", group];
}

export const DIVERGENCE_REMEDIES = {
  diverged: {
    when: "a replica's state differs from that of the majority",
    see: "operate/diverged-replicas.md",
    options: (id: Id = "ID", group: Id | undefined = undefined) => [
      option`see what differs with ${run("state", "diff", ...inGroup(group))}, make sure that the node runs the same program as the others, then run ${run("state", "rebuild", id, ...inGroup(group))}`,
      option`but if only this node has an acknowledged write, keep its state instead (docs/operate/diverged-replicas.md, If the majority is wrong)`,
    ],
  },
  forked: {
    when: "a replica has committed other entries than its leader",
    see: "operate/diverged-replicas.md#two-histories",
    options: (id: Id = "ID") => [
      IF_NO_MAJORITY,
      option`in any case keep its folder, which may have the only copy of some writes (docs/operate/diverged-replicas.md, Two histories). If it runs with \`addresses\`, ${stop([id])}, move the folder away, and ${startEmpty([id], "start the node again")}`,
      option`otherwise ${stop([id])}, ${NEW_NODE}, then run ${run("member", "replace", id, "--with", "NEW-ID=HOST:PORT")}. Either way, the cluster continues without those writes`,
    ],
  },
  disputed: {
    when: "states differ, and no majority agrees",
    see: "operate/diverged-replicas.md#without-a-majority",
    options: (group: Id | undefined = undefined) => [
      option`start any node that is down, and see what differs with ${run("state", "diff", ...inGroup(group))}`,
      option`if no majority results, choose the state to keep, and give up the others (docs/operate/diverged-replicas.md, Without a majority)`,
    ],
  },
  compareLonger: {
    when: "`doctor` could not compare the states",
    see: "operate/diverged-replicas.md",
    options: () => [
      option`a large state takes longer: give a higher --deadline-ms, or run ${run("state", "diff")}`,
    ],
  },
} satisfies Record<string, RemedyEntry>;
