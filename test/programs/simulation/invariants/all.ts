// The invariants that must hold under any faults.

import type { Invariant } from "../observation.js";
import { boundedMemory } from "./bounded-memory.js";
import { commitRule } from "./commit-rule.js";
import { durability } from "./durability.js";
import { electionSafety } from "./election-safety.js";
import { growingNumbers } from "./growing-numbers.js";
import { leaderAppendOnly } from "./leader-append-only.js";
import { leaderCompleteness } from "./leader-completeness.js";
import { logMatching } from "./log-matching.js";
import { membershipSafety } from "./membership-safety.js";
import { modelResults } from "./model-results.js";
import { monotonic } from "./monotonic.js";
import { noStaleRead } from "./no-stale-read.js";
import { persistedPositions } from "./persisted-positions.js";
import { refusalsAreFinal } from "./refusals-are-final.js";
import { replicationCounted } from "./replication-counted.js";
import { splitMembers } from "./split-members.js";
import { stateMachineSafety } from "./state-machine-safety.js";
import { uniqueValues } from "./unique-values.js";

export const INVARIANTS: Readonly<Record<string, Invariant>> = {
  "state machine safety": stateMachineSafety,
  "election safety": electionSafety,
  "log matching": logMatching,
  "leader completeness": leaderCompleteness,
  "commit rule": commitRule,
  "replication counted": replicationCounted,
  "leader append-only": leaderAppendOnly,
  "monotonic positions": monotonic,
  "persisted positions": persistedPositions,
  durability,
  "no stale read": noStaleRead,
  "membership safety": membershipSafety,
  "members of a split": splitMembers,
  "bounded memory": boundedMemory,
  "results match the model": modelResults,
  "refusals are final": refusalsAreFinal,
  "unique values": uniqueValues,
  "indexes and terms grow across restores": growingNumbers,
};
