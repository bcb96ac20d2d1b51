// A leader that hears from no quorum steps down, so that its clients look for another (thesis §6.2).

import { NO_NODE } from "../../types.js";
import { becomeFollower } from "../roles.js";
import { emitTrace, type RaftState } from "../state.js";

export function checkQuorum(raft: RaftState): void {
  if (raft.tracker.quorumRecentlyActive(raft.id)) return;
  emitTrace(raft, { type: "quorumLost", term: raft.term });
  becomeFollower(raft, raft.term, NO_NODE);
}
