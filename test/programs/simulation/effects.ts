// Records what has really happened in a run of the store. Nodes tolerate most failures, so no invariant would notice if a fault no
// longer reached them, or if an operation always failed.

import type { Fault } from "./swarm.js";

/** What each fault must cause when it is the only one. Lying disks must cause a violation, which has a test of its own. */
const EFFECTS_OF_FAULTS = {
  partition: ["blocked message"],
  isolatedLeader: ["blocked message"],
  oneWayCut: ["message blocked one way"],
  rejectingFirewall: ["refused connection"],
  loss: ["lost message"],
  duplication: ["repeated message"],
  slowNetwork: ["slow message"],
  slowLink: ["message on a slow link"],
  crash: ["crash"],
  crashInMidCall: ["crash in a call"],
  stop: ["graceful stop"],
  freeze: ["frozen process"],
  clockSkew: ["skewed clock"],
  clockStop: ["stopped clock"],
  slowDisk: ["slow write"],
  failingDisk: ["failed write"],
  hangingDisk: ["hanging write"],
  fullDisk: ["write to a full disk"],
  damagedDisk: ["flipped bit", "rejected log"],
  tornBatch: ["torn batch", "rejected log"],
  lostDisk: ["detected data loss"],
  lostState: ["restored state"],
  oldState: ["outdated state"],
  lostStateAndSnapshot: ["start without a state", "restored state"],
  transfer: ["transfer"],
  membership: ["addLearner", "addVoter", "promote", "demote", "remove", "updateAddress", "joint change"],
  requestSnapshot: ["requested snapshot", "snapshot on demand", "compaction on demand"],
  // Replicas also move in these runs.
  split: ["split", "moved", "returned"],
  transferUnseen: ["blocked message"],
  isolatedVoter: ["blocked message"],
  partitionInJoint: ["blocked message"],
  // The leader must refuse the second change, so the partition that would follow it is not required.
  twoChanges: ["addVoter"],
  lateResponses: ["message on a slow link"],
  snapshotAgain: ["lost acknowledgement"],
  lateLog: ["late write"],
  lateState: ["late write"],
} as const satisfies Record<Exclude<Fault, "lyingDisks">, readonly string[]>;

/** What nodes, clients and the operator must complete in some run. */
const OPERATIONS = [
  ...(["compacted log", "compacted log file", "compacted history", "newest format"] as const),
  ...(["read", "write", "compareAndSet", "transaction", "pages", "flood ok"] as const),
  ...([
    "lock held",
    "lock held by a program",
    "watched change",
    "watch restarted",
    "subscription left",
  ] as const),
  ...(["backup", "restored"] as const),
] as const;

type Effect =
  (typeof EFFECTS_OF_FAULTS)[keyof typeof EFFECTS_OF_FAULTS][number] | (typeof OPERATIONS)[number];

/** Each theme, with the effects that its runs must have. */
export const EFFECTS_OF_THEMES: readonly (readonly [theme: string, effects: readonly Effect[]])[] = [
  ["all operations", OPERATIONS],
  ...Object.entries(EFFECTS_OF_FAULTS).map(([fault, effects]) => [`only ${fault}`, effects] as const),
];

/** Any change of the product shifts what a seed does, so no effect is tied to one seed. */
const MAX_SEEDS = 30;

let counts = new Map<string, number>();

/** Begins a run, and returns the map in which its effects are counted. The clients count theirs in their history. */
export function recordEffects(): ReadonlyMap<string, number> {
  counts = new Map();
  return counts;
}

export function tookEffect(effect: Effect): void {
  counts.set(effect, (counts.get(effect) ?? 0) + 1);
}

/** Runs the seeds from 1 on until each effect has occurred, and returns those that never have. */
export async function missingEffects(
  effects: readonly string[],
  run: (seed: number) => Promise<{ readonly outcomes: ReadonlyMap<string, number> }>,
  maxSeeds: number = MAX_SEEDS,
): Promise<readonly string[]> {
  let missing = effects;
  for (let seed = 1; seed <= maxSeeds && missing.length > 0; seed += 1) {
    const { outcomes } = await run(seed);
    missing = missing.filter((effect) => !outcomes.has(effect));
  }
  return missing;
}
