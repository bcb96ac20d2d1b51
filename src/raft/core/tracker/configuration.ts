// A group's members and their roles, and the progress changes between one membership and the next.

import { create } from "@bufbuild/protobuf";
import { type ConfState, ConfStateSchema } from "../../../gen/eraftpb_pb.js";
import { JointConfig } from "../quorum/joint.js";
import { NodeIdSet } from "../quorum/node-id-set.js";
import type { NodeId } from "../types.js";

/** A deeply immutable membership. raft-rs: `tracker::Configuration`. */
export interface Configuration {
  readonly voters: JointConfig;
  /** A learner is never a voter in either half. */
  readonly learners: NodeIdSet;
  /** Voters of the outgoing half that become learners when the joint configuration is left. They vote until then. */
  readonly learnersNext: NodeIdSet;
  /** Whether raft leaves the joint configuration automatically, as soon as it can. */
  readonly autoLeave: boolean;
}

export const EMPTY_CONFIGURATION: Configuration = Object.freeze({
  voters: new JointConfig(),
  learners: new NodeIdSet(),
  learnersNext: new NodeIdSet(),
  autoLeave: false,
});

/**
 * A progress to add or remove. Order matters: removing and then adding an id in one change resets its progress. raft-rs:
 * `MapChange`.
 */
export interface ProgressChange {
  readonly id: NodeId;
  readonly kind: "add" | "remove";
}

/** Returns a new `ConfState` with every list in id order, so that equal memberships encode to equal bytes. */
export function toConfState(conf: Configuration): ConfState {
  return create(ConfStateSchema, {
    voters: [...conf.voters.incoming],
    votersOutgoing: [...conf.voters.outgoing],
    learners: [...conf.learners],
    learnersNext: [...conf.learnersNext],
    autoLeave: conf.autoLeave,
  });
}
