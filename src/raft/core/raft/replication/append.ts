// Appends entries to the leader's own log. They are not durable yet: the leader counts itself for them only after
// `onPersistReady`.

import type { Entry } from "../../../../gen/eraftpb_pb.js";
import { newEntry } from "../../messages.js";
import type { LogIndex } from "../../types.js";
import type { LeaderRole, RaftState } from "../state.js";

/**
 * Assigns a term and index to each entry and appends them. raft-rs: `append_entry`.
 * @returns the last index, or undefined if the uncommitted-size limit rejects the entries, in which case nothing changes.
 */
export function appendToOwnLog(
  raft: RaftState,
  leader: LeaderRole,
  proposals: readonly Entry[],
): LogIndex | undefined {
  if (!leader.uncommitted.tryReserve(proposals)) return undefined;
  let index = raft.log.lastIndex();
  const entries = proposals.map((proposal) => {
    index += 1n;
    return Object.freeze(newEntry(proposal.entryType, raft.term, index, proposal.data, proposal.context));
  });
  return raft.log.append(entries);
}
