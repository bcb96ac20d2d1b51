// One seed of pods that nobody looks after. They are wiped, stopped, started and cut off at random, from before their cluster forms,
// with stale lists, wrong names, fewer replicas and new addresses. Then all faults end, and the pods must sort themselves out.

import type { NodeId } from "../../../../src/raft/core/types.js";
import { DEFAULT_TICK_INTERVAL_MS } from "../../../../src/raft/runtime/options.js";
import { World } from "../../../../src/testing/cluster/world.js";
import { messageOf } from "../../../../src/util/thrown.js";
import type { DatabaseOutcome } from "../database/simulation.js";
import { Deployment } from "./deployment.js";
import { FAULTS } from "./faults.js";
import { FORMING_FAULTS } from "./forming-faults.js";
import { Judge } from "./judge.js";

export const PODS_THEME = "pods";

/** A fault is counted if it changes the deployment. The other names are counted where they take effect. */
export const PODS_EFFECTS = [
  ...new Set(FAULTS.map(([name]) => name)),
  ...[
    "formed",
    "founder returned",
    "power cut",
    "added",
    "replaced",
    "removed",
    "shrunk",
    "rescheduled",
    "write",
    "read",
    "unlisted voter",
    "settled",
  ],
  ...["dropped MsgAppend", "dropped MsgSnapshot", "blocked call", "misdirected call"],
].map((effect) => `pods ${effect}`);

const FAULTS_PER_SEED = 30;
const SETTLE_SECONDS = 40;
const CALL_EVERY_MS = 200;

export async function simulatePods(seed: number, tailLines = 60): Promise<DatabaseOutcome> {
  const world = new World(seed, DEFAULT_TICK_INTERVAL_MS);
  const judge = new Judge(world);
  const deployment = new Deployment(world, judge);
  await play(deployment).catch((error: unknown) => judge.require(false, "the pods run", messageOf(error)));
  const { violation, counts } = judge;
  const traceHash = world.trace.digest();
  const line = `seed ${seed}: ${violation === undefined ? "ok" : "FAILED"}, hash ${traceHash}, pods with ${counts.get("pods write") ?? 0} writes`;
  const story = violation && [
    ...world.trace.tail(tailLines),
    `violated: ${violation.invariant}: ${violation.message}`,
    `replay: npm run simulate -- --seed ${seed} --theme ${PODS_THEME}`,
  ];
  deployment.stopAll();
  return {
    violation,
    traceHash,
    simulatedMs: world.time.nowMs,
    outcomes: counts,
    lines: [line, ...(story ?? [])],
  };
}

async function play(deployment: Deployment): Promise<void> {
  const { world, judge, random } = deployment;
  world.clock.every(CALL_EVERY_MS, () => deployment.call());
  world.clock.every(CALL_EVERY_MS, () => judge.checkUnlistedVoters(deployment.runs));
  // Short pauses put faults in the middle of forming and joining.
  const maxPauseMs = random.pick([1_500, 6_000, 6_000]);
  if (random.chance(0.5)) await random.pick(FORMING_FAULTS)(deployment);
  await deployment.startSome();
  for (let count = 0; count < FAULTS_PER_SEED && judge.violation === undefined; count += 1) {
    await deployment.pause(random.between(0, maxPauseMs) * random.float());
    const [[name, inject], pod] = [random.pick(FAULTS), random.pick(deployment.deployed)];
    world.note("fault", `${name} (${pod.address})`);
    const before = deployment.describe();
    await inject(deployment, pod);
    if (deployment.describe() !== before) judge.count(name);
  }
  if (judge.violation === undefined) await settle(deployment);
}

/** Ends all faults. An operator only does what the nodes advise: give up removed and foreign folders, start awaited members, and remove voters that are gone. */
async function settle(deployment: Deployment): Promise<void> {
  const { world, judge } = deployment;
  world.note("fault", "all faults end");
  deployment.changeNetwork((network) => network.heal());
  deployment.stopAll();
  for (let seconds = 0; seconds < SETTLE_SECONDS && !areVoters(deployment); seconds += 1) {
    if (seconds >= SETTLE_SECONDS / 2) redeployAwaitedMembers(deployment);
    const { deployed } = deployment;
    for (const pod of deployed) {
      const isForeign = pod.run?.node.internals.waitingFor?.includes("move this folder away") === true;
      if (isForeign || judge.removed.has(pod.folder.id)) pod.mount();
      await deployment.start(pod, deployed);
    }
    removeReportedVoter(deployment);
    await deployment.pause(1_000);
  }
  const ending = areVoters(deployment) ? "settled" : excuseOf(deployment);
  const waits = deployment.runs.map(
    ({ pod, node }) => `${pod.address}: ${node.internals.waitingFor ?? node.status().role}`,
  );
  judge.require(ending !== undefined, "with a majority, all pods end as voters", waits.join("; "));
  judge.count(ending ?? "stuck");
  // The callers read from the final members too.
  await deployment.pause(2_000);
}

function redeployAwaitedMembers(deployment: Deployment): void {
  for (const { node } of deployment.runs) {
    const [, awaited = ""] =
      /it waits for (.+): start those nodes/.exec(node.internals.waitingFor ?? "") ?? [];
    for (const [address] of awaited.matchAll(/[\w-]+:7001/g)) deployment.redeploy(address);
  }
}

function removeReportedVoter({ judge, deployed, runs }: Deployment): void {
  const leader = runs.find(({ node }) => node.isLeader)?.node;
  const isGone = (id: NodeId): boolean => deployed.every(({ folder }) => folder.id !== id);
  const gone = leader?.membership.voters.find((id) => judge.reported.has(id) && isGone(id));
  if (gone === undefined) return;
  judge.dismissed.add(gone);
  leader?.removeNode(gone).catch(() => {});
}

function areVoters({ deployed }: Deployment): boolean {
  const ids = deployed.map(({ folder }) => folder.id).sort((one, other) => Number(one - other));
  return deployed.every(
    ({ run }) => run?.node.leaderId !== undefined && run.node.membership.voters.join() === ids.join(),
  );
}

/** Returns why the pods need a person, if they do. */
function excuseOf(deployment: Deployment): string | undefined {
  const { runs, judge } = deployment;
  const clusters = new Set(runs.flatMap(({ node }) => node.membership.bootstrapId ?? []));
  // The judge has checked how each cluster has come to commit.
  if ([...clusters].filter((id) => judge.clusters.get(id)?.hasCommitted).length > 1) return "in two clusters";
  if (clusters.size === 0 && runs.some(({ folder }) => folder.joinRecord)) return "without data";
  return deployment.hasMajority() ? undefined : "without majority";
}
