// The faults and the operator's calls that the search chooses from. Each acts on one running member.

import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import type { Member, Parts } from "./member.js";
import { FALLIBLE_STEPS, type Step } from "./run.js";

export interface Target extends Parts {
  readonly member: Member;
  readonly members: readonly Member[];
  readonly node: RaftNode;
}

/** It may return a promise, which counts as an effect if it resolves. A rejection is ignored, because a node may refuse any call. */
type Fault = (target: Target) => unknown;

export function addressOf(id: bigint): string {
  return `node-${id}:7000`;
}

/** Makes the next such step fail, or crashes or stops the node during it, or both. */
export function setTrap(member: Member, { run, machine }: Parts, step: Step): void {
  const stop = (): void => void member.stop();
  const stopAndFail = (): void => {
    stop();
    run.clock.soon(() => machine.failInBackground());
  };
  const trap = run.random.pick([
    { fails: true },
    { fails: true, interrupt: stop },
    { fails: false, interrupt: stop },
    { fails: false, interrupt: stopAndFail },
    { fails: false, interrupt: () => member.crash() },
  ]);
  run.traps.set(step, trap);
}

const trap: Fault = (target) => setTrap(target.member, target, target.run.random.pick(FALLIBLE_STEPS));

/** A random trap rarely meets the last call before the final snapshot. */
const failDuringStop: Fault = ({ member, run }) => {
  const step = run.random.pick(["apply", "apply", "extendApply"] as const);
  run.traps.set(step, { fails: true, interrupt: () => void member.stop() });
};

const interruptSnapshot: Fault = (target) => {
  const { member, run, node } = target;
  setTrap(member, target, run.random.pick(["snapshot", "write", "create"] as const));
  return node.takeSnapshot();
};

const interruptTransfer: Fault = (target) => {
  setTrap(target.member, target, "receive");
  return target.node.requestSnapshot();
};

const prolongApply: Fault = ({ machine }) => {
  machine.isNextApplyLong = true;
};

/** The leader's snapshot may be installed while the node's own, older one is still being written. */
const overtakeSnapshot: Fault = ({ run, node }) => {
  const interrupt = (): void => void run.clock.after(200, () => node.requestSnapshot().catch(() => {}));
  run.traps.set("create", { fails: false, interrupt, delayMs: 1_000 });
  return node.takeSnapshot();
};

const delayFinalSnapshot: Fault = ({ member, run }) => {
  run.traps.set(run.random.pick(["snapshot", "write"] as const), { fails: false, delayMs: 1_500 });
  void member.stop();
};

const compactLog: Fault = (target) => {
  const { member, run, node } = target;
  if (run.random.chance(0.5)) setTrap(member, target, "compactFile");
  return node.compact({ file: run.random.chance(0.7) });
};

const isolate: Fault = ({ member, members, run }) => {
  const { network, scheduler } = run.world;
  network.partition(
    [member],
    members.filter((other) => other !== member),
  );
  scheduler.after(run.random.between(200, 4_000), undefined, () => network.heal());
};

const fillDisk: Fault = ({ run, log }) => {
  log.setSpace(run.random.pick(["full", "exhausted"]));
  run.clock.after(run.random.between(100, 2_000), () => log.setSpace("ok"));
};

/** A removed node is never added again, and keeps running. Two voters remain, because a removed leader may crash. */
const changeMembers: Fault = async ({ members, run }) => {
  const leader = members.find(({ node }) => node?.isLeader)?.node;
  if (leader === undefined) throw new Error("there is no leader");
  const { voters, learners } = leader.membership;
  const [learner] = learners;
  const spare = members.find(({ wasAdded }) => !wasAdded);
  if (learner !== undefined) return leader.promote(learner);
  if (voters.length > 2 && run.random.chance(0.5)) return leader.removeNode(run.random.pick(voters));
  if (spare === undefined) throw new Error("there is no spare node");
  spare.wasAdded = true;
  return leader.addLearner(spare.id, addressOf(spare.id));
};

export const FAULTS: readonly (readonly [name: string, weight: number, inject: Fault])[] = [
  ["trap", 12, trap],
  ["failure during a stop", 4, failDuringStop],
  ["interrupted snapshot", 2, interruptSnapshot],
  ["interrupted transfer", 2, interruptTransfer],
  ["deleted snapshot", 1, ({ store }) => store.deleteLatest()],
  ["prolonged apply", 1, prolongApply],
  ["overtaken snapshot", 2, overtakeSnapshot],
  ["slow final snapshot", 2, delayFinalSnapshot],
  ["crash", 1, ({ member }) => member.crash()],
  ["stop", 2, ({ member }) => void member.stop()],
  ["power cut", 1, ({ members }) => members.map((member) => member.crash())],
  ["failed state", 1, ({ machine }) => machine.failInBackground()],
  ["isolation", 2, isolate],
  ["full disk", 2, fillDisk],
  ["changeMembership", 2, changeMembers],
  ["transferLeadership", 1, ({ node }) => node.transferLeadership(node.id)],
  ["requestSnapshot", 3, ({ node }) => node.requestSnapshot()],
  ["rebuildState", 2, ({ node }) => node.rebuildState({ force: true })],
  ["compareStates", 1, ({ node }) => node.compareStates()],
  ["takeSnapshot", 1, ({ node }) => node.takeSnapshot()],
  ["compactLog", 2, compactLog],
];
