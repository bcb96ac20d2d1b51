// Events that can happen to a group at any time, whichever features are in progress.

import { addressOf, TICK_MS } from "../../../support/node-harness.js";
import type { Play } from "./play.js";

/** The other nodes elect a leader and write, and then the old leader reconnects. */
async function depose(play: Play): Promise<void> {
  const old = play.leader;
  play.isolate(old);
  await play.write(1, old);
  await play.electAnother();
  await play.write();
  play.callers.read(old, { deadlineMs: 2_000, lease: true });
  await play.group.clock.settle();
  play.reconnect();
}

/** Delayed responses reach a partitioned leader, which then serves a lease read. */
async function deliverLateResponses(play: Play): Promise<void> {
  const { leader } = play;
  play.isolate(leader);
  await play.pass(8);
  await play.release(false);
  play.callers.read(leader, { deadlineMs: 500 });
  await play.electAnother();
  await play.write(2);
  play.callers.read(leader, { deadlineMs: 500, lease: true });
  await play.group.clock.settle();
  play.reconnect();
}

/** Restarts the leader gracefully, as for an upgrade. Parts that hang time out, and then the process ends. */
async function restartGracefully(play: Play): Promise<void> {
  const { leader } = play;
  await play.write();
  const stopping = leader.node.stop({ closeMs: 500 }).catch(() => undefined);
  await play.write(1, leader);
  await play.group.settled(stopping);
  play.crash(leader);
  await play.restart();
}

/** Compacts right after a restart, which must not rely on state that the node has not loaded yet. */
async function compactAtStart(play: Play): Promise<void> {
  for (let round = 0; round < 2; round += 1) {
    for (const station of play.group.stations) play.crash(station);
    await play.restart();
    for (const { node } of play.group.stations) play.callers.ask(node.compact({ deadlineMs: 1_000 }));
    await play.group.clock.settle();
  }
}

/** The leader of two gives up its vote, and is slow to apply that. The other restarts as the only voter, and elects itself at once. */
async function leaveOneVoter(play: Play, type: "remove" | "demote"): Promise<void> {
  const { leader } = play;
  const [staying, gone] = play.followers;
  play.callers.ask(leader.node.removeNode(gone.id, { force: true }));
  await play.pass(2);
  play.callers.read(leader, { deadlineMs: 500 });
  await play.group.clock.settle();
  play.holdMachine(leader);
  await play.write();
  play.callers.ask(leader.node.changeMembership([{ type, id: leader.id }], { force: true }));
  await play.pass(1);
  play.isolate(leader);
  play.crash(staying);
  await play.restart();
  await play.pass(1);
  await play.write();
  play.callers.read(leader, { deadlineMs: 500, lease: true });
  await play.unblock();
  play.reconnect();
}

export const EVENTS: Readonly<Record<string, (play: Play) => Promise<void>>> = {
  "time passes": (play) => play.pass(4),
  "all nodes stall for an election timeout": (play) => play.group.clock.stall(12 * TICK_MS),
  "another leader is elected": depose,
  "leadership moves away and back": async (play) => {
    const { id } = play.leader;
    await depose(play);
    await play.pass(2);
    play.callers.ask(play.leader.node.transferLeadership(id, { deadlineMs: 1_000 }));
    await play.pass(2);
  },
  "the leader crashes": async (play) => {
    play.crash(play.leader);
    await play.electAnother();
    await play.write(2);
    await play.restart();
  },
  "the leader is stopped and started again": restartGracefully,
  "a follower crashes and restarts at once": async (play) => {
    play.crash(play.followers[0]);
    await play.restart();
  },
  "all nodes crash": async (play) => {
    for (const station of play.group.stations) play.crash(station);
    await play.restart();
    await play.pass(20);
  },
  "all nodes crash and compact their logs at once, twice": compactAtStart,
  "delayed responses reach a partitioned leader": deliverLateResponses,
  "a transfer begins": async (play) => {
    const [, target] = play.followers;
    play.callers.ask(play.leader.node.transferLeadership(target.id, { deadlineMs: 1_000 }));
    await play.write();
  },
  "a voter is removed": async (play) => {
    play.callers.ask(play.leader.node.removeNode(play.followers[1].id));
    await play.pass(1);
  },
  "the leader is removed": async (play) => {
    const { id, node } = play.leader;
    play.callers.ask(node.removeNode(id, { force: true }));
    await play.pass(20);
  },
  "the leader of two removes itself, and the other restarts": (play) => leaveOneVoter(play, "remove"),
  "the leader of two demotes itself, and the other restarts": (play) => leaveOneVoter(play, "demote"),
  "a voter is replaced": async (play) => {
    const [, gone] = play.followers;
    if (!play.group.stations.some(({ id }) => id === 5n)) await play.group.add(5n);
    const change = [
      { type: "addVoter", id: 5n, address: addressOf(5n) },
      { type: "remove", id: gone.id },
    ] as const;
    play.callers.ask(play.leader.node.changeMembership(change, { force: true }));
    await play.pass(2);
  },
  "a snapshot is requested": async (play) => {
    play.callers.ask(play.followers[0].node.requestSnapshot());
    await play.pass(2);
  },
  "the log is compacted": async (play) => {
    play.callers.ask(play.leader.node.compact({ deadlineMs: 1_000 }));
    await play.write(10);
  },
  "only one disk write completes": async (play) => {
    for (const { log } of play.group.stations) log.release(1);
    await play.group.clock.settle();
  },
};
