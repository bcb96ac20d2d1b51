// Operations that can be in progress in a group while something else happens. Each starts on a group with a leader and lasts
// until the play releases what it holds back. Add each new feature of the core here: it is combined with all others
// automatically.

import { ConfChangeTransition, MessageType } from "../../../../src/raft/core/index.js";
import { change } from "../../../support/conf-changes.js";
import { ELECTION_TICKS, type Play } from "./play.js";

export interface Feature {
  begin(play: Play): void;
  /** Whether the feature is in progress, assuming that no other one was started. */
  isActive(play: Play): boolean;
}

function isHeld(...types: readonly MessageType[]): Feature["isActive"] {
  return ({ late }) => types.every((type) => late.some(({ msgType }) => msgType === type));
}

/** Keeps the leader from learning that entries were appended. */
function holdAcknowledgements(play: Play): void {
  play.holdType(MessageType.MsgAppendResponse);
}

/** Lets the other voters receive new entries, but not the news of their commit. */
function keepCommitsSecret(play: Play): void {
  const secret = play.leader.node.raft.log.committed + 1n;
  const { term } = play.leader.node.raft;
  const others = play.followers.map(({ id }) => id);
  play.hold((message) => message.term === term && message.commit >= secret && others.includes(message.to));
}

export const FEATURES: Readonly<Record<string, Feature>> = {
  "a read whose heartbeats have no response": {
    begin: (play) => {
      play.holdType(MessageType.MsgHeartbeatResponse);
      // Reads need no heartbeat round until the lease has expired.
      play.tick(2);
      play.read();
    },
    isActive: isHeld(MessageType.MsgHeartbeatResponse),
  },
  "a follower's read whose response is delayed": {
    begin: (play) => {
      play.holdType(MessageType.MsgReadIndexResp);
      for (const follower of play.followers) play.read(follower);
    },
    isActive: isHeld(MessageType.MsgReadIndexResp),
  },
  "a joint configuration": {
    begin: (play) => {
      const [, second] = play.followers;
      play.change(change(`v4 v5 r${second.id}`, ConfChangeTransition.Explicit));
    },
    isActive: ({ leader }) => leader.node.status().confState.votersOutgoing.length > 0,
  },
  "a joint configuration that only the leader has applied": {
    begin: (play) => {
      const [, second] = play.followers;
      keepCommitsSecret(play);
      play.change(change(`v4 v5 r${second.id}`, ConfChangeTransition.Explicit));
    },
    isActive: ({ leader, followers }) =>
      leader.node.status().confState.votersOutgoing.length > 0 &&
      followers[0].node.status().confState.votersOutgoing.length === 0,
  },
  "a commit index that only the leader knows": {
    begin: (play) => {
      keepCommitsSecret(play);
      play.propose();
    },
    isActive: ({ leader, followers }) =>
      followers[0].node.raft.log.committed < leader.node.raft.log.committed,
  },
  "a membership change that is not committed": {
    begin: (play) => {
      holdAcknowledgements(play);
      play.change(change(`r${play.followers[0].id}`));
    },
    isActive: ({ leader }) => leader.node.status().confState.voters.length === 3 && hasUncommitted(leader),
  },
  "a transfer to a follower that lags": {
    begin: (play) => {
      const [target] = play.followers;
      play.hold(({ to, msgType }) => to === target.id && msgType === MessageType.MsgAppend);
      play.propose();
      play.act(play.leader, ({ node }) => node.transferLeader(target.id));
    },
    isActive: ({ leader }) => leader.node.raft.role.kind === "leader" && isTransferring(leader),
  },
  "a transfer whose MsgTimeoutNow is delayed": {
    begin: (play) => {
      play.holdType(MessageType.MsgTimeoutNow);
      play.act(play.leader, ({ node }) => node.transferLeader(play.followers[0].id));
    },
    isActive: isHeld(MessageType.MsgTimeoutNow),
  },
  "entries that only the leader has": {
    begin: (play) => {
      const { leader } = play;
      play.hold(({ from, msgType }) => from === leader.id && msgType === MessageType.MsgAppend);
      for (let count = 0; count < 3; count += 1) play.propose(leader);
    },
    isActive: ({ leader }) => hasUncommitted(leader),
  },
  "a follower's slow disk": {
    begin: (play) => {
      play.slowDisks.add(play.followers[0].id);
      for (let count = 0; count < 3; count += 1) play.propose();
    },
    isActive: ({ followers }) => followers[0].inProgress.length > 0,
  },
  "the leader's slow disk": {
    begin: (play) => {
      play.slowDisks.add(play.leader.id);
      for (let count = 0; count < 3; count += 1) play.propose();
    },
    isActive: ({ leader }) => leader.inProgress.length > 0,
  },
  "a slow state machine": {
    begin: (play) => {
      for (const { id } of [play.leader, play.followers[0]]) play.slowMachines.add(id);
      for (let count = 0; count < 3; count += 1) play.propose();
    },
    isActive: ({ leader }) => leader.toApply.length > 0,
  },
  "a snapshot in flight": {
    begin: (play) => {
      const [, behind] = play.followers;
      play.isolate(behind);
      for (let count = 0; count < 3; count += 1) play.propose();
      for (const node of play.group.nodes.values()) play.group.compact(node);
      play.holdType(MessageType.MsgSnapshot);
      play.reconnect();
      play.tick(2);
    },
    isActive: isHeld(MessageType.MsgSnapshot),
  },
  "a requested snapshot": {
    begin: (play) => {
      holdAcknowledgements(play);
      play.act(play.followers[0], ({ node }) => node.requestSnapshot());
      play.tick();
    },
    isActive: isHeld(MessageType.MsgAppendResponse),
  },
  "a deposed leader that has not noticed": {
    begin: (play) => {
      const old = play.leader;
      play.isolate(old);
      play.tick(1);
      play.propose(old);
      electAnother(play);
      play.reconnect();
      play.hold(({ from, to }) => to === old.id || from === old.id);
    },
    isActive: ({ leader, group }) =>
      leader.isLeader && leader.node.raft.term > 1n && group.blocked.size === 0,
  },
  "an election whose votes are delayed": {
    begin: (play) => {
      play.isolate(play.leader);
      play.holdType(MessageType.MsgRequestVoteResponse, MessageType.MsgRequestPreVoteResponse);
      play.tick(2 * ELECTION_TICKS);
      play.reconnect();
    },
    isActive: ({ late }) =>
      late.some(({ msgType }) =>
        [MessageType.MsgRequestVoteResponse, MessageType.MsgRequestPreVoteResponse].includes(msgType),
      ),
  },
};

/** Ticks until another node is elected, for at most eight election timeouts. */
export function electAnother(play: Play): void {
  const { leader } = play;
  for (let ticks = 0; ticks < 8 * ELECTION_TICKS && play.leader === leader; ticks += 1) play.tick();
}

function hasUncommitted({ node }: Play["leader"]): boolean {
  return node.raft.log.lastIndex() > node.raft.log.committed;
}

function isTransferring({ node }: Play["leader"]): boolean {
  const { role } = node.raft;
  return role.kind === "leader" && role.transferTarget !== undefined;
}
