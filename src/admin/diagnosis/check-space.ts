// Diagnoses a node whose log or disk is full.

import { remedy } from "../../raft/remedies/remedy.js";
import { countOf, type Finding, problem, warning } from "./finding.js";

export interface FullNode {
  readonly id: bigint;
  /** How many groups it leads. They all share its log file. */
  readonly led: number;
  readonly hasManyGroups: boolean;
  /** A voter that has space, and could take over. */
  readonly successor?: bigint | undefined;
}

/** A full leader blocks all writes. Any other full node is a problem only once it becomes a leader. */
export function fullNodeFinding({ id, led, hasManyGroups, successor }: FullNode): Finding {
  if (led === 0) {
    const says = "as the leader it would refuse every write: its log or its disk is full";
    return warning("space", `node ${id}`, says, remedy("freeSpace"));
  }
  const says = hasManyGroups
    ? `its disk or log is full: it refuses every write to the ${countOf(led, "group")} that it leads`
    : "it leads and refuses every write: its log or its disk is full";
  const fix = successor === undefined ? remedy("freeSpace") : remedy("leaveFullLeader", successor);
  return problem("space", `node ${id}`, says, fix);
}
