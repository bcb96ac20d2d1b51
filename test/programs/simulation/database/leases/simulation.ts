// One seed of a database with leases: holders compete for a few rows, under the faults of the simulator for users and their own.

import { isMember } from "../../../../../src/raft/runtime/membership/membership.js";
import { TestCluster } from "../../../../../src/testing/cluster/test-cluster.js";
import type { TestNode } from "../../../../../src/testing/cluster/test-node.js";
import { Faults } from "../../../../../src/testing/simulator/faults.js";
import { Mistakes } from "../../../../../src/testing/simulator/mistakes.js";
import { delay } from "../../../../../src/util/delay.js";
import { Violated } from "../history.js";
import { ObservedWorld } from "../observed-world.js";
import {
  type DatabaseOutcome,
  outcomeOf,
  requireSoundMembers,
  runUnderFaults,
  violationOf,
} from "../simulation.js";
import { LeaseFaults } from "./faults.js";
import { Holder, MAX_TTL_MS } from "./holder.js";
import { Judge } from "./judge.js";
import { type LeaseParts, MAX_DELAY_MS } from "./link.js";
import { Nodes } from "./nodes.js";
import { registry } from "./registry.js";

export const LEASES_THEME = "leases";

export const LEASE_EFFECTS = [
  ...["lease granted", "lease revoked", "lease expired", "lease released", "lease release completed"],
  ...["lease lost", "lease held again", "lease not found", "shared renewal", "failed end", "needless expiry"],
  ...["resumed former leader", "stopped clock", "skewed clock", "frozen holder", "suspended holder"],
  ...["crash", "partition", "wrong clock", "installed snapshot", "removed voter", "transfer"],
].map((effect) => `database ${effect}`);

const HOLDERS = 3;
/** A row is gone a second after its TTL. The rest is for a renewal in flight, and for the network's latency. */
const EXPIRY_MS = MAX_TTL_MS + 2_000;
const MAX_BACKOFF_MS = 30_000;

export async function simulateLeases(seed: number, tailLines = 60): Promise<DatabaseOutcome> {
  const world = new ObservedWorld(seed);
  const judge = new Judge(world);
  const parts = { world, judge, random: world.random.fork("leases"), nodes: new Nodes(world, judge) };
  const violation = await violationOf(run(parts).finally(() => judge.requireNoViolation()));
  const summary = `${world.counts.get("database lease granted") ?? 0} leases`;
  return outcomeOf(world, violation, { theme: LEASES_THEME, tailLines, summary });
}

async function run(parts: LeaseParts): Promise<void> {
  const { world, random, nodes, judge } = parts;
  const maxLatencyMs = random.pick([2, 40, 150]);
  world.network.latencyMs = () => random.skewed(0.1, maxLatencyMs);
  let failureShare = random.pick([0, 0.1, 0.3]);
  const machine = registry(() => {
    if (!random.chance(failureShare)) return "result";
    world.count("failed end");
    judge.hasEndFailed = true;
    return random.pick(["rejection", "exception"]);
  });
  const settings = {
    size: random.pick([3, 3, 5]),
    logger: world.logger,
    limits: { maxPendingProposals: random.pick([4, 1_000, 1_000]) },
  };
  const mistakes = new Mistakes(world, random);
  const cluster = await TestCluster.start(mistakes.wrap({ next: nodes.driver(machine) }), settings, world);
  try {
    const holders = Array.from({ length: HOLDERS }, (_, at) => new Holder(`holder ${at + 1}`, parts));
    await holdUnderFaults(cluster, new Faults(cluster, random, mistakes, false), holders, parts);
    failureShare = 0;
    await checkRecovery(cluster, holders, parts);
    await requireSoundMembers(cluster, world);
  } finally {
    await cluster.close();
  }
}

function holdUnderFaults(
  cluster: TestCluster<TestNode>,
  common: Faults,
  holders: readonly Holder[],
  parts: LeaseParts,
): Promise<void> {
  const faults = new LeaseFaults(parts);
  const [processFaults = [], networkFaults = []] = common.lanes;
  const lanes = [processFaults, [...networkFaults, ...faults.ofNetwork]];
  const steps = [
    () => faults.skewClock(),
    () => faults.forwardExpiry(),
    // With two leases at a time, a holder has renewals to batch.
    ...holders.flatMap((holder) => [() => holder.step(), () => holder.step(), () => faults.disturb(holder)]),
  ];
  return runUnderFaults(
    cluster,
    { lanes, run: (lane, isOver) => common.run(lane, isOver) },
    steps.map((step) => () => cluster.run(step())),
  );
}

/** @throws Violated */
async function checkRecovery(
  cluster: TestCluster<TestNode>,
  holders: readonly Holder[],
  { world, judge, nodes }: LeaseParts,
): Promise<void> {
  const requireNoRowsWithin = async (limitMs: number): Promise<void> => {
    if (await world.time.advanceUntil(() => judge.live.length === 0, limitMs)) return;
    throw new Violated(
      "abandoned rows expire",
      `${judge.live.map(({ key }) => key)} remained for ${limitMs} ms`,
    );
  };
  await cluster.run(delay(world.clock, MAX_DELAY_MS));
  const { membership } = (await cluster.leader()).raft;
  for (const { id } of cluster.nodes) if (!isMember(membership, id)) cluster.crash(id);
  await requireNoRowsWithin(EXPIRY_MS + (judge.hasEndFailed ? MAX_BACKOFF_MS : 0));
  await cluster.run(Promise.all(holders.map((holder) => holder.holdWithoutFaults())));
  await requireNoRowsWithin(EXPIRY_MS);
  await cluster.tick(10);
  const owners = [
    ...nodes.running.filter(({ timers }) => timers.size > 0).map(({ process }) => process.name),
    ...holders.filter(({ machine }) => machine.timerCount > 0).map(({ name }) => name),
  ];
  if (owners.length > 0) throw new Violated("no timer is left", `there is one on ${owners.join(" and ")}`);
}
