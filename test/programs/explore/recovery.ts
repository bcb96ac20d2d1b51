// A group that is stuck violates no safety property. So the faults of an end state are lifted, and its nodes only tick: they must
// elect a leader, finish any joint change or jump, and apply that leader's whole log.

import { randomIntOf } from "../../../src/web/playground/story/arguments.js";
import { Violation } from "./guarantees.js";
import { isMessage } from "./node-state.js";
import type { Input, Replica, Work } from "./replica.js";
import { requireEnd } from "./schedule.js";
import type { World } from "./world.js";

const MAX_TICKS = 1000;

/** Delayed messages are lost. @throws Violation */
export function checkRecovery(world: World): void {
  const replicas = world.nodes.map(({ rebuild }) => rebuild());
  const randomInt = randomIntOf(1);
  for (const replica of replicas) {
    replica.randomInt = randomInt;
    // Otherwise a leader never learns of a later term from a node that cannot campaign.
    replica.node.setCheckQuorum(true);
  }
  const queue: { readonly to: number; readonly work: Work }[] = [...world.queue];
  const handle = (id: number, input: Input): void => {
    for (const work of replicas[id - 1]?.handle(input).work ?? []) {
      queue.push({ to: isMessage(work) ? Number(work.to) : id, work });
    }
  };
  for (let tick = 0; tick < MAX_TICKS; tick++) {
    for (const { id } of replicas) handle(id, ({ node }) => node.tick());
    if (world.states.scenario.jumps) for (const { id } of replicas) handle(id, continueJump);
    for (const { to, work } of queue) {
      handle(to, (replica) => replica.perform(work));
      requireEnd(queue.length);
    }
    queue.length = 0;
    if (replicas.some((replica) => leadsAll(replica, replicas))) return;
  }
  throw new Violation("recovery", `the members do not agree after ${MAX_TICKS} ticks without faults`);
}

/** A snapshot that is still unanswered after a tick was lost. */
function continueJump(replica: Replica): void {
  const { node } = replica;
  for (const id of node.raft.tracker.ids()) node.reportSnapshot(id, "failure");
  replica.jump();
}

function leadsAll(leader: Replica, replicas: readonly Replica[]): boolean {
  const { role, term, log, tracker } = leader.node.raft;
  if (role.kind !== "leader" || leader.mustJump || tracker.conf.voters.isJoint()) return false;
  return replicas
    .map(({ node }) => node.raft)
    .filter(({ id }) => tracker.get(id) !== undefined)
    .every((member) => member.term === term && member.log.applied === log.lastIndex());
}
