// Operations that can be in progress in a group while an event happens. A new runtime feature that is added here is automatically
// tested with all others.

import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { addressOf } from "../../../support/node-harness.js";
import type { Play } from "./play.js";

export interface Feature {
  begin(play: Play): Promise<void>;
  /** Returns whether the feature is in progress after it alone was started. */
  isInProgress(play: Play): boolean;
}

const LEARNER = 4n;

function isHeld(type: MessageType): Feature["isInProgress"] {
  return ({ late }) => late.some(({ msgType }) => msgType === type);
}

async function addLearner(play: Play): Promise<void> {
  if (!play.group.stations.some(({ id }) => id === LEARNER)) await play.group.add(LEARNER);
  play.callers.ask(play.leader.node.addLearner(LEARNER, addressOf(LEARNER)));
  await play.group.clock.settle();
}

export const FEATURES: Readonly<Record<string, Feature>> = {
  "a read whose round is not confirmed": {
    begin: async (play) => {
      play.holdType(MessageType.MsgHeartbeatResponse);
      play.callers.read(play.leader, { deadlineMs: 5_000 });
      await play.group.clock.settle();
    },
    isInProgress: isHeld(MessageType.MsgHeartbeatResponse),
  },
  "a follower's read whose response is delayed": {
    begin: async (play) => {
      play.holdType(MessageType.MsgReadIndexResp);
      for (const follower of play.followers) play.callers.read(follower, { deadlineMs: 5_000 });
      await play.group.clock.settle();
    },
    isInProgress: isHeld(MessageType.MsgReadIndexResp),
  },
  "commands that only the leader has": {
    begin: async (play) => {
      const { id } = play.leader;
      play.hold(({ from, msgType }) => from === id && msgType === MessageType.MsgAppend);
      await play.write(3);
    },
    isInProgress: isHeld(MessageType.MsgAppend),
  },
  "unacknowledged commands": {
    begin: async (play) => {
      play.holdType(MessageType.MsgAppendResponse);
      await play.write(3);
    },
    isInProgress: isHeld(MessageType.MsgAppendResponse),
  },
  "a slow disk on the leader": {
    begin: async (play) => {
      play.holdDisk(play.leader);
      await play.write(3);
    },
    isInProgress: ({ leader }) => leader.log.waiting.length > 0,
  },
  "a slow disk on a follower": {
    begin: async (play) => {
      play.holdDisk(play.followers[0]);
      await play.write(3);
    },
    isInProgress: ({ followers }) => followers[0].log.waiting.length > 0,
  },
  "a blocked state machine": {
    begin: async (play) => {
      play.holdMachine(play.leader);
      await play.write(12);
    },
    isInProgress: ({ leader }) => leader.node.status().applied < leader.node.status().commit,
  },
  "a state that is not on disk": {
    begin: async (play) => {
      for (const { machine } of play.group.stations) machine.lazy = true;
      await play.write(12);
    },
    isInProgress: ({ leader }) => leader.machine.durableIndex < leader.machine.appliedIndex,
  },
  "a learner that has received nothing": {
    begin: async (play) => {
      play.hold(({ to }) => to === LEARNER);
      await addLearner(play);
    },
    isInProgress: ({ leader }) => leader.node.membership.learners.includes(LEARNER),
  },
  "a membership change that is not committed": {
    begin: async (play) => {
      play.holdType(MessageType.MsgAppendResponse);
      await addLearner(play);
    },
    isInProgress: ({ leader }) => leader.node.status().commit < leader.node.status().lastIndex,
  },
  "a transfer whose MsgTimeoutNow is delayed": {
    begin: async (play) => {
      play.holdType(MessageType.MsgTimeoutNow);
      play.callers.ask(play.leader.node.transferLeadership(play.followers[0].id));
      await play.group.clock.settle();
    },
    isInProgress: isHeld(MessageType.MsgTimeoutNow),
  },
  "a follower that needs a snapshot": {
    begin: async (play) => {
      const [, behind] = play.followers;
      play.isolate(behind);
      for (let batch = 0; batch < 4; batch += 1) {
        await play.write(6);
        await play.pass(1);
      }
      play.holdType(MessageType.MsgSnapshot);
      play.reconnect();
      await play.pass(3);
    },
    isInProgress: isHeld(MessageType.MsgSnapshot),
  },
};
