// Events that can happen at any time, regardless of the features in progress.

import { ConfChangeTransition, type NodeId } from "../../../../src/raft/core/index.js";
import { change, leaveJoint } from "../../../support/conf-changes.js";
import { electAnother } from "./features.js";
import { ELECTION_TICKS, type Play } from "./play.js";

/** Isolates the leader until a new one is elected and has committed an entry, then reconnects it. */
function depose(play: Play): void {
  const old = play.leader;
  play.isolate(old);
  electAnother(play);
  play.propose();
  play.read(old);
  play.reconnect();
}

/** Partitions the group long enough for an election. All nodes keep reading and proposing. */
function part(play: Play, isOnOneSide: (id: NodeId) => boolean): void {
  const ids = [...play.group.nodes.keys()];
  for (const one of ids)
    for (const other of ids)
      if (isOnOneSide(one) !== isOnOneSide(other)) play.group.blocked.add(`${one}>${other}`);
  electAnother(play);
  play.useAll();
  play.reconnect();
}

/** One follower loses contact with the leader and campaigns. The other, which has heard from the leader, restarts and votes. */
function electLonely(play: Play): void {
  const { leader } = play;
  const [witness, isolated] = play.followers;
  play.group.blocked.add(`${leader.id}>${isolated.id}`);
  play.tick(ELECTION_TICKS);
  play.isolate(leader);
  play.group.crash(witness);
  play.act(isolated, ({ node }) => node.campaign());
  play.useAll();
  play.reconnect();
}

/** Releases the held messages while the leader receives nothing, so it cannot know their effect. */
function releaseBehindLeader(play: Play): void {
  const { leader } = play;
  for (const id of play.group.nodes.keys()) play.group.blocked.add(`${id}>${leader.id}`);
  play.release("as sent");
  play.useAll();
  play.reconnect();
}

export const EVENTS: Readonly<Record<string, (play: Play) => void>> = {
  "every node reads and proposes": (play) => play.useAll(),
  "time passes": (play) => play.tick(3),
  "the leader is unreachable for an election timeout": (play) => {
    play.isolate(play.leader);
    play.tick(ELECTION_TICKS);
    play.reconnect();
  },
  "another leader is elected": depose,
  "the leader and the new members are partitioned from the other voters": (play) => {
    const { id: leader } = play.leader;
    part(play, (id) => id === leader || id > 3n);
  },
  "the leader and one follower are partitioned from the others": (play) => {
    const sides = [play.leader.id, play.followers[1].id];
    part(play, (id) => sides.includes(id));
  },
  "a follower that lost the leader is elected by one that has restarted": electLonely,
  "delayed messages arrive at all nodes except the leader": releaseBehindLeader,
  "leadership is transferred and transferred back": (play) => {
    const { leader } = play;
    depose(play);
    play.act(play.leader, ({ node }) => node.transferLeader(leader.id));
  },
  "the leader crashes": (play) => {
    play.group.crash(play.leader);
    play.settle();
  },
  "a follower crashes": (play) => {
    play.group.crash(play.followers[0]);
    play.tick();
  },
  "all nodes crash": (play) => {
    for (const node of play.group.nodes.values()) play.group.crash(node);
    electAnother(play);
  },
  "a transfer begins": (play) =>
    play.act(play.leader, ({ node }) => node.transferLeader(play.followers[1].id)),
  "a voter is removed": (play) => play.change(change(`r${play.followers[1].id}`)),
  "the leader is removed": (play) => play.change(change(`r${play.leader.id}`)),
  "a voter is demoted": (play) => play.change(change(`l${play.followers[0].id}`)),
  "two voters are replaced": (play) =>
    play.change(
      change(`v4 v5 r${play.followers[0].id} r${play.followers[1].id}`, ConfChangeTransition.Implicit),
    ),
  "the joint configuration is left": (play) => play.change(leaveJoint()),
  "all logs are compacted": (play) => {
    for (const node of play.group.nodes.values()) play.group.compact(node);
    play.propose();
  },
  "a snapshot is requested": (play) => play.act(play.followers[1], ({ node }) => node.requestSnapshot()),
  "a follower campaigns": (play) => play.act(play.followers[0], ({ node }) => node.campaign()),
  "a follower forgets its leader": (play) => play.act(play.followers[0], ({ node }) => node.forgetLeader()),
  "exactly one disk write completes": (play) => {
    for (const node of play.group.nodes.values()) play.group.persist(node, 1);
    play.settle();
  },
};
