// One seed of a database: random handlers run under the faults of the simulator for users, and the history is checked afterwards.

import { NodeRemoved } from "../../../../src/raft/runtime/errors.js";
import { isMember, memberIds } from "../../../../src/raft/runtime/membership/membership.js";
import { TestCluster } from "../../../../src/testing/cluster/test-cluster.js";
import type { TestNode } from "../../../../src/testing/cluster/test-node.js";
import { TestReplica } from "../../../../src/testing/cluster/test-replica.js";
import { Faults } from "../../../../src/testing/simulator/faults.js";
import { Mistakes } from "../../../../src/testing/simulator/mistakes.js";
import { delay } from "../../../../src/util/delay.js";
import { messageOf } from "../../../../src/util/thrown.js";
import { Callers, scanOf } from "./callers.js";
import { checkHistory } from "./checks.js";
import { History, Violated } from "./history.js";
import { ObservedWorld } from "./observed-world.js";
import { changingReleases, MAX_ENTRY_BYTES } from "./releases.js";
import { Viewers } from "./views/viewers.js";

export const DATABASE_THEME = "databases";
/** The same run with views. Their reads change the schedule, so a seed has one run of each kind. */
export const VIEWS_THEME = "views";

const CLIENTS = 3;
const MAX_PAUSE_MS = 1_500;
const CALM_BURSTS = 15;
const SHORT_QUEUE = 8;

export interface DatabaseOutcome {
  readonly violation: Violated | undefined;
  readonly traceHash: string;
  readonly simulatedMs: number;
  /** How often each effect of a fault, ending of a call, and fate of an entry has occurred. */
  readonly outcomes: ReadonlyMap<string, number>;
  /** One line about the run, and the report of a violation. */
  readonly lines: readonly string[];
}

export async function simulateDatabase(
  seed: number,
  tailLines = 60,
  theme = DATABASE_THEME,
): Promise<DatabaseOutcome> {
  const world = new ObservedWorld(seed);
  const history = new History();
  const viewers = theme === VIEWS_THEME ? new Viewers(world, history) : undefined;
  const violation = await violationOf(run(world, history, viewers));
  countEndings(world, history);
  const summary = `${viewers ? "views, " : ""}${history.operations.length} operations and ${history.runs.length} runs of handlers`;
  return outcomeOf(world, violation, { theme, tailLines, summary });
}

export function violationOf(running: Promise<void>): Promise<Violated | undefined> {
  return running.then(
    () => undefined,
    (error: unknown) =>
      error instanceof Violated ? error : new Violated("the cluster works", messageOf(error)),
  );
}

export function outcomeOf(
  world: ObservedWorld,
  violation: Violated | undefined,
  { theme, tailLines, summary }: { theme: string; tailLines: number; summary: string },
): DatabaseOutcome {
  const { seed } = world;
  const traceHash = world.trace.digest();
  const line = `seed ${seed}: ${violation === undefined ? "ok" : "FAILED"}, hash ${traceHash}, a database with ${summary}`;
  const story = violation && [
    ...world.trace.tail(tailLines),
    `violated: ${violation.invariant}: ${violation.message}`,
    `replay: npm run simulate -- --seed ${seed} --theme ${theme}`,
  ];
  const lines = [line, ...(story ?? [])];
  return { violation, traceHash, simulatedMs: world.time.nowMs, outcomes: world.counts, lines };
}

async function run(world: ObservedWorld, history: History, viewers: Viewers | undefined): Promise<void> {
  const random = world.random.fork("database");
  const maxLatencyMs = random.pick([2, 40, 150]);
  world.network.latencyMs = () => random.skewed(0.1, maxLatencyMs);
  const callers = new Callers(world, history, random);
  const mistakes = new Mistakes(world, random);
  const hasViews = viewers !== undefined;
  const releases = changingReleases({ world, history, random, hasViews, mayCancel: callers.mayCancel });
  const next = viewers?.links.wrap(releases) ?? releases;
  const settings = {
    size: random.pick([3, 3, 5]),
    logger: world.logger,
    comparison: { mode: "report" },
    limits: {
      maxProposalBytes: MAX_ENTRY_BYTES,
      maxPendingProposals: random.pick([SHORT_QUEUE, 1_000, 1_000]),
    },
    raft: { maxSizePerMsg: 1_024, maxUncommittedSize: MAX_ENTRY_BYTES + random.pick([1_024, 2 ** 20]) },
  } as const;
  callers.hasShortQueue = settings.limits.maxPendingProposals === SHORT_QUEUE;
  const cluster = await TestCluster.start(mistakes.wrap({ next }), settings, world);
  try {
    const send = async (): Promise<void> => {
      await cluster.run(delay(world.clock, random.skewed(0, MAX_PAUSE_MS)));
      if (cluster.nodes.length > 0) await callers.sendBurst(replicasOf(cluster));
    };
    await runUnderFaults(cluster, new Faults(cluster, random, mistakes, false), [
      ...Array.from({ length: CLIENTS }, () => send),
      ...(viewers?.steps(() => replicasOf(cluster)) ?? []),
    ]);
    if (hasViews) viewers.links.isCalm = true;
    await cluster.tick(50);
    const { membership } = (await cluster.leader()).raft;
    const members = replicasOf(cluster).filter(({ id }) => isMember(membership, id));
    await viewers?.recover(members);
    callers.isCalm = true;
    for (let burst = 0; burst < CALM_BURSTS; burst += 1) await callers.sendBurst(members);
    // The entries of cancelled calls may still be in flight.
    await cluster.tick(20);
    for (const node of members) history.scans.push({ ...(await scanOf(node)), after: history.acknowledged });
    const receipts: number[] = await Object(random.pick(members).queries).receipts();
    checkHistory(history, receipts);
    await viewers?.check(members, receipts);
    await requireSoundMembers(cluster, world);
  } finally {
    await cluster.close();
  }
}

/** The faults ignore a node that does not start again, and the other checks ask only those that run. @throws Violated */
export async function requireSoundMembers(
  cluster: TestCluster<TestNode>,
  { divergence }: ObservedWorld,
): Promise<void> {
  if (divergence !== undefined) throw new Violated("equal states have equal digests", divergence);
  const { membership } = (await cluster.leader()).raft;
  const down = memberIds(membership).find((id) => cluster.nodes.every((node) => node.id !== id));
  if (down !== undefined) throw new Violated("every member runs", `node ${down} is down after the faults`);
}

/** Each client repeats its step until every fault has occurred once. */
export async function runUnderFaults(
  cluster: TestCluster<TestNode>,
  faults: Pick<Faults, "lanes" | "run">,
  steps: readonly (() => Promise<void>)[],
): Promise<void> {
  let isOver = false;
  const [processFaults = [], networkFaults = []] = faults.lanes;
  // The next leader then gets calls while its index is being built.
  const deployAll = async (): Promise<void> => {
    for (const start of await Promise.allSettled(cluster.nodes.map(({ id }) => cluster.restart(id))))
      if (start.status === "rejected" && !(start.reason instanceof NodeRemoved)) throw start.reason;
  };
  const actors = [
    faults
      .run([...processFaults, deployAll, deployAll], () => true)
      .finally(() => {
        isOver = true;
      }),
    faults.run(networkFaults, () => isOver),
    ...steps.map(async (step) => {
      while (!isOver) await step();
    }),
  ];
  for (const actor of await Promise.allSettled(actors)) if (actor.status === "rejected") throw actor.reason;
}

function replicasOf({ nodes }: TestCluster<TestNode>): TestReplica[] {
  return nodes.filter((node) => node instanceof TestReplica);
}

function countEndings(world: ObservedWorld, { operations, entries }: History): void {
  for (const { endings } of operations) for (const { kind } of endings) world.count(kind);
  for (const { committed } of entries.values())
    if (committed?.isStale !== false) world.count(`entry ${committed === undefined ? "lost" : "stale"}`);
}
