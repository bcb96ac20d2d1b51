// Restores a stored membership into an empty tracker, at startup and after a snapshot.

import type { ConfState } from "../../../gen/eraftpb_pb.js";
import { ConfChangeError } from "../errors.js";
import { JointConfig } from "../quorum/joint.js";
import { MajorityConfig } from "../quorum/majority.js";
import { NodeIdSet } from "../quorum/node-id-set.js";
import { type Configuration, toConfState } from "../tracker/configuration.js";
import { ProgressTracker } from "../tracker/progress-tracker.js";
import { type LogIndex, NO_NODE, sortedIds } from "../types.js";
import { checkMembership } from "./changer.js";
import { confStateEquals } from "./conf-change.js";

/** @throws ConfChangeError for a membership that no change can produce, and that no node could start with. */
export function requireMembership(confState: ConfState): void {
  restore(new ProgressTracker(1, 1), 1n, confState);
}

/**
 * Installs the membership and creates a progress for every member. An empty membership means that the node has not joined yet.
 * raft-rs replays the changes that lead to the membership; this function validates and installs it directly.
 * @param tracker must have no members: call `clear()` first.
 * @param nextIdx the initial next index of every member.
 * @throws ConfChangeError for a membership that no change can produce. The tracker is left unchanged.
 */
export function restore(tracker: ProgressTracker, nextIdx: LogIndex, confState: ConfState): void {
  if (tracker.ids().length > 0)
    throw new ConfChangeError("a membership can only be restored into an empty tracker");
  const conf: Configuration = Object.freeze({
    voters: new JointConfig(
      new MajorityConfig(confState.voters),
      new MajorityConfig(confState.votersOutgoing),
    ),
    learners: new NodeIdSet(confState.learners),
    learnersNext: new NodeIdSet(confState.learnersNext),
    autoLeave: confState.autoLeave,
  });
  const members = sortedIds(new Set([...conf.voters.ids(), ...conf.learners]));
  if (members.includes(NO_NODE)) throw new ConfChangeError("a membership cannot contain node 0");
  if (!confStateEquals(toConfState(conf), confState)) {
    throw new ConfChangeError("a membership cannot name a node twice in one list");
  }
  if (members.length > 0 && conf.voters.incoming.size === 0) {
    throw new ConfChangeError("a membership with members needs a voter");
  }
  checkMembership(conf, (id) => members.includes(id));
  tracker.applyConf(
    conf,
    members.map((id) => ({ id, kind: "add" })),
    nextIdx,
  );
}
