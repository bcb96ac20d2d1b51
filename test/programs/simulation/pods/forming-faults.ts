// Faults at the moment when the first cluster forms, which lasts too briefly for random faults to hit it.

import type { Deployment } from "./deployment.js";
import { JOIN_MS, startAll } from "./faults.js";
import { FLUSH_MS, hasData, type Pod } from "./pod.js";

/** A majority elects a leader within this time, also after several split votes. */
const ELECTION_MS = 15_000;

/** Returns the founder at the moment when it has formed a new cluster, before any other node knows of it. */
async function nextFounder(deployment: Deployment): Promise<Pod | undefined> {
  const { judge, world } = deployment;
  const known = judge.clusters.size;
  await startAll(deployment);
  await world.time.advanceUntil(() => judge.clusters.size > known, JOIN_MS);
  if (judge.clusters.size === known) return undefined;
  return deployment.runs.find(({ node }) => node.membership.voters.length > 0)?.pod;
}

/** The founder loses its volume as it forms the cluster. As it forms the next one, some pods stop. Later the sides swap. */
async function returningFounder(deployment: Deployment): Promise<void> {
  const founder = await nextFounder(deployment);
  if (founder === undefined) return;
  const { folder } = founder;
  founder.mount();
  await nextFounder(deployment);
  const late = deployment.deployed.filter((pod) => pod !== founder && deployment.random.chance(0.5));
  for (const pod of late) pod.stop();
  await deployment.pause(JOIN_MS);
  if (!deployment.mayLose(founder)) return;
  deployment.stopAll();
  founder.mount(folder);
  for (const pod of [founder, ...late]) await deployment.start(pod);
  deployment.judge.count("founder returned");
  await deployment.pause(2 * JOIN_MS);
}

function storedCommit({ folder }: Pod): number {
  return Number(folder.process?.log.storage.initialState().hardState.commit);
}

/** All pods stop at once when `use` has ended. Only the majority that knows least returns, and must elect a leader. */
async function powerCut(deployment: Deployment, use: () => Promise<unknown>): Promise<void> {
  const { judge, world, deployed } = deployment;
  const hasLeader = (): boolean => deployment.runs.some(({ node }) => node.isLeader);
  deployment.isWriting = false;
  await startAll(deployment);
  await world.time.advanceUntil(hasLeader, ELECTION_MS);
  await use();
  deployment.stopAll();
  const byCommit = deployed.toSorted((one, other) => storedCommit(one) - storedCommit(other));
  for (const pod of byCommit.slice(0, Math.floor(deployed.length / 2) + 1)) await deployment.start(pod);
  await world.time.advanceUntil(hasLeader, ELECTION_MS);
  const waits = deployment.runs.flatMap(({ node }) => node.internals.waitingFor ?? []);
  judge.require(hasLeader(), "a majority serves after a power cut", waits.join("; "));
  judge.count("power cut");
  deployment.isWriting = true;
}

function powerCutAfterFirstWrite(deployment: Deployment): Promise<void> {
  return powerCut(deployment, () => {
    const leaders = deployment.runs.filter(({ node }) => node.isLeader);
    return deployment.world.run(Promise.all(leaders.map((leader) => deployment.write(leader))));
  });
}

function powerCutOfUnusedCluster(deployment: Deployment): Promise<void> {
  return powerCut(deployment, async () => {
    await deployment.world.time.advanceUntil(() => deployment.runs.every(hasData), JOIN_MS);
    await deployment.pause(FLUSH_MS);
  });
}

export const FORMING_FAULTS = [
  returningFounder,
  returningFounder,
  powerCutAfterFirstWrite,
  powerCutOfUnusedCluster,
];
