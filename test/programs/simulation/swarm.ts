// Chooses a seed's faults and node settings. Every seed draws its own mix, so that each fault is tested with every other fault,
// and sometimes alone.

import type { NodeLimits, RaftOptions } from "../../../src/raft/runtime/options.js";
import type { CompactionOptions } from "../../../src/raft/runtime/snapshots/compaction-options.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { DirectedFault } from "./directed-faults.js";

const FAULTS = [
  "partition",
  "isolatedLeader",
  "oneWayCut",
  "loss",
  "duplication",
  "slowNetwork",
  "slowLink",
  "crash",
  "crashInMidCall",
  "freeze",
  "clockSkew",
  "clockStop",
  "slowDisk",
  "failingDisk",
  "hangingDisk",
  "fullDisk",
  "damagedDisk",
  "tornBatch",
  "lostDisk",
  "lostState",
  "oldState",
  "transfer",
  "membership",
  "requestSnapshot",
  "stop",
  "rejectingFirewall",
] as const;

export type Fault = (typeof FAULTS)[number] | DirectedFault | "lostStateAndSnapshot" | "split";

/** A few faults in quick succession. This triggers bugs that need a sequence of faults more often than the full mix does. */
export interface Theme {
  readonly faults: readonly Fault[];
  /** The settings that the theme needs. The others are random. */
  readonly needs?: Partial<Omit<Swarm, "faults" | "raft">>;
  readonly raft?: RaftOptions;
}

const LONG_LOG: CompactionOptions = { afterEntries: 10_000, keepEntries: 5_000, snapshots: "onDemand" };
const SHORT_LOG: CompactionOptions = { afterEntries: 6, keepEntries: 0, snapshots: "onDemand" };

const THEMES: readonly Theme[] = [
  { faults: ["crash", "partition"] },
  { faults: ["crash", "crashInMidCall", "slowDisk", "loss"] },
  { faults: ["partition", "oneWayCut", "transfer"] },
  { faults: ["membership", "crash", "partition"] },
  { faults: ["membership", "transfer", "slowDisk", "loss"] },
  { faults: ["transfer", "freeze", "slowLink", "clockSkew"] },
  { faults: ["crash", "requestSnapshot", "slowNetwork"] },
  // Old leaders with long divergent log tails, whose conflicts are found entry by entry.
  {
    faults: ["isolatedLeader", "crash", "loss"],
    needs: { voters: 3, thinkMs: 40, compaction: LONG_LOG },
    raft: { maxSizePerMsg: 0, maxInflightMsgs: 2, checkQuorum: false, maxUncommittedSize: 1e8 },
  },
  {
    faults: ["isolatedLeader", "partition", "slowNetwork", "duplication"],
    needs: { voters: 5, thinkMs: 40, compaction: LONG_LOG },
    raft: { maxSizePerMsg: 256, maxInflightMsgs: 8, maxUncommittedSize: 1e8 },
  },
  // Deposed leaders that are asked to read.
  {
    faults: ["isolatedLeader", "freeze", "transfer", "crash"],
    needs: { voters: 3, thinkMs: 40, leaseReads: true, watchers: 2 },
    raft: { checkQuorum: true, heartbeatTick: 1 },
  },
  // Responses that arrive after another node has become leader.
  {
    faults: ["transfer", "slowLink", "slowNetwork"],
    needs: { voters: 3, thinkMs: 40, leaseReads: false, watchers: 2 },
    raft: { checkQuorum: false },
  },
  // Peers that constantly need snapshots.
  {
    faults: ["isolatedLeader", "crash", "crashInMidCall", "duplication", "requestSnapshot"],
    needs: { voters: 3, thinkMs: 40, compaction: SHORT_LOG },
  },
  // Back-to-back membership changes under changing leaders.
  {
    faults: ["membership", "isolatedLeader", "partition"],
    needs: { thinkMs: 100 },
    raft: { maxSizePerMsg: 0 },
  },
];

const LONG_LEASES = {
  tickIntervalMs: 100,
  electionTick: 10,
  safetyMs: 40_000,
  leaseReads: true,
  watchers: 4,
};
const LEASES: RaftOptions = { checkQuorum: true, heartbeatTick: 1 };
const LATE_DISKS = { voters: 3, thinkMs: 40, compaction: SHORT_LOG };
const BOOTSTRAP_FAULTS: readonly Fault[] = [
  "crash",
  "crashInMidCall",
  "partition",
  "loss",
  "slowDisk",
  "transfer",
];
const EARLY_FAULTS = { voters: 3, thinkMs: 100, calmMs: 150, safetyMs: 8_000, restores: 0 };
const HOSTED = {
  voters: 3,
  clients: 2,
  thinkMs: 100,
  safetyMs: 15_000,
  restores: 0,
  holders: 0,
  followers: 0,
  watchers: 0,
  applications: 0,
  failsLeadersDisk: false,
};

/**
 * In `SLEEP`, clients work for a while, then pause long enough for their group to fall asleep. Lock holders and watchers never
 * pause.
 */
const AWAKE = { sleeps: false, workMs: Number.POSITIVE_INFINITY, restMs: 0 };
const SLEEP = {
  sleeps: true,
  workMs: 1_500,
  restMs: 6_000,
  holders: 0,
  followers: 0,
  applications: 0,
  restores: 0,
};

/** Scenarios that need several precisely timed faults. Every seventh seed follows one of them. */
const DIRECTED_THEMES = {
  "deposed leaders": {
    faults: ["isolatedLeader"],
    needs: { ...LONG_LEASES, voters: 3, thinkMs: 100, calmMs: 2_000, holders: 3 },
    raft: LEASES,
  },
  // Without check-quorum, a partitioned leader believes that it leads for as long as the partition lasts.
  "stale leaders": {
    faults: ["isolatedLeader"],
    needs: { ...LONG_LEASES, tickIntervalMs: 200, voters: 3, thinkMs: 100, calmMs: 4_000, holders: 3 },
    raft: { checkQuorum: false, heartbeatTick: 1 },
  },
  "unseen transfers": {
    faults: ["transferUnseen"],
    needs: { ...LONG_LEASES, voters: 3, thinkMs: 100, calmMs: 2_000 },
    raft: LEASES,
  },
  // Writes are rare, because an isolated voter that misses one gets no votes.
  "isolated voters": {
    faults: ["isolatedVoter"],
    needs: {
      ...LONG_LEASES,
      tickIntervalMs: 150,
      electionTick: 7,
      voters: 3,
      thinkMs: 1_000,
      clients: 2,
      watchers: 2,
      calmMs: 2_500,
      safetyMs: 90_000,
    },
    raft: LEASES,
  },
  "parted in joint": {
    faults: ["partitionInJoint"],
    needs: { voters: 3, thinkMs: 100, calmMs: 4_000, safetyMs: 40_000, leaseReads: false, electionTick: 5 },
    raft: { skipBcastCommit: true, preVote: false },
  },
  "two changes": {
    faults: ["twoChanges", "membership"],
    needs: { voters: 3, thinkMs: 100, calmMs: 2_000, leaseReads: false, electionTick: 5 },
    raft: { skipBcastCommit: true },
  },
  // Read responses that arrive after the reader has timed out and retried.
  "late responses": {
    faults: ["lateResponses"],
    needs: {
      voters: 3,
      thinkMs: 40,
      leaseReads: false,
      watchers: 4,
      watchFollowers: true,
      inEnvelopes: false,
    },
    raft: { checkQuorum: true, preVote: true },
  },
  "snapshots sent again": {
    faults: ["snapshotAgain"],
    needs: { voters: 3, thinkMs: 40, calmMs: 1_000, compaction: { ...SHORT_LOG, afterEntries: 1 } },
  },
  "emptied disks": {
    faults: ["lostDisk", "crash", "partition", "membership"],
    needs: { thinkMs: 100, calmMs: 400, safetyMs: 40_000 },
  },
  // Groups that constantly fall asleep and wake up, and lose their leaders meanwhile.
  "sleeping groups": {
    faults: ["crash", "isolatedLeader", "partition", "freeze", "loss", "transfer"],
    needs: {
      ...SLEEP,
      voters: 3,
      groups: 3,
      clients: 2,
      watchers: 0,
      thinkMs: 100,
      calmMs: 1_500,
      safetyMs: 40_000,
    },
  },
  "restored backups": {
    faults: ["crash", "requestSnapshot", "transfer"],
    needs: { voters: 3, thinkMs: 100, holders: 3, newestFormat: true, restores: 2, safetyMs: 15_000 },
  },
  // Programs that use the product's client, and constantly lose the node that they are connected to.
  programs: {
    faults: ["crash", "isolatedLeader", "partition", "transfer"],
    needs: { voters: 3, thinkMs: 100, calmMs: 1_000, clients: 2, watchers: 0, keys: 2, applications: 2 },
  },
  // Old leaders whose entries are replaced while their log is copied into a new file.
  "copied logs": {
    faults: ["isolatedLeader", "slowDisk", "crash"],
    needs: { voters: 3, thinkMs: 40, calmMs: 400, compaction: SHORT_LOG, compactFileBytes: 1 },
    raft: { checkQuorum: false },
  },
  // Nodes that are stopped gracefully while many requests are in flight.
  "orderly stops": {
    faults: ["stop", "slowDisk", "slowNetwork"],
    needs: { voters: 3, thinkMs: 40, calmMs: 400 },
  },
  // After all faults are healed, the leader's disk fails once more.
  "leaders with bad disks": {
    faults: ["hangingDisk", "fullDisk"],
    needs: {
      voters: 3,
      priorities: false,
      limits: {},
      calmMs: 1_000,
      safetyMs: 10_000,
      failsLeadersDisk: true,
    },
  },
  // A minority is bootstrapped differently, and crashes while it adopts the group's initial state.
  "missed initial states": {
    faults: BOOTSTRAP_FAULTS,
    needs: { ...EARLY_FAULTS, oddBootstrap: "no state" },
  },
  "other initial members": {
    faults: BOOTSTRAP_FAULTS,
    needs: { ...EARLY_FAULTS, oddBootstrap: "other members" },
  },
  // Leaders that die, and leaders that only look dead to their followers while they serve reads by their lease.
  "fast failovers": {
    faults: ["rejectingFirewall", "crash"],
    needs: { ...LONG_LEASES, voters: 3, thinkMs: 40, calmMs: 1_000, safetyMs: 8_000 },
    raft: { ...LEASES, preVote: true },
  },
  // Members lose their state one after another, and have no snapshot of their own.
  "fetched states": {
    faults: ["lostStateAndSnapshot", "crash", "isolatedLeader", "transfer"],
    needs: { voters: 3, thinkMs: 100, calmMs: 600, compaction: SHORT_LOG, safetyMs: 8_000, restores: 0 },
  },
  // Replicas move between a fixed set of machines, so they soon return to one that has deleted an earlier replica.
  "moving replicas": {
    faults: ["crash", "crashInMidCall", "partition", "isolatedLeader", "slowLink"],
    needs: { ...HOSTED, machines: 4, calmMs: 400 },
  },
  "splitting groups": {
    faults: ["split", "crash", "crashInMidCall", "partition", "slowDisk", "requestSnapshot"],
    needs: { ...HOSTED, machines: 5, groups: 3, calmMs: 500 },
  },
  "queued groups": {
    faults: ["crash", "partition", "freeze"],
    needs: {
      ...SLEEP,
      voters: 3,
      groups: 5,
      maxTurns: 1,
      priorities: false,
      clients: 1,
      watchers: 0,
      thinkMs: 300,
      calmMs: 3_000,
      safetyMs: 10_000,
    },
  },
  "late logs": { faults: ["lateLog"], needs: LATE_DISKS },
  "late states": { faults: ["lateState"], needs: LATE_DISKS },
} satisfies Readonly<Record<string, Theme>>;

export type DirectedTheme = keyof typeof DIRECTED_THEMES;

/** Faults beyond what the product promises to survive. A seed follows one only if it is named, and must then fail. */
const UNSURVIVABLE_THEMES: Readonly<Record<string, Theme>> = {
  "lying disks": { faults: ["lyingDisks"], needs: { voters: 3, thinkMs: 40, calmMs: 2_000 } },
};

const SHORT_RUN = { ...HOSTED, ...AWAKE, thinkMs: 200, calmMs: 400, safetyMs: 5_000, limits: {} };

/** Short runs that show the effects of one fault, or of the operations. A seed follows one only if it is named. */
function shortThemes(): [string, Theme][] {
  const directed: readonly Theme[] = Object.values(DIRECTED_THEMES);
  const plain: Theme = {
    faults: FAULTS,
    needs: { leaseReads: false, compaction: { ...SHORT_LOG, snapshots: "always" } },
  };
  // The later of two equal names counts, so only directed faults keep the settings of their themes.
  const single = [...directed, plain].flatMap((theme) =>
    theme.faults.map((fault): [string, Theme] => [
      `only ${fault}`,
      { ...theme, faults: [fault], needs: { ...theme.needs, ...SHORT_RUN } },
    ]),
  );
  const clients = { holders: 1, followers: 2, applications: 1, transactions: true, overloads: true };
  const upkeep = {
    newestFormat: true,
    keptRevisions: 5,
    compaction: SHORT_LOG,
    compactFileBytes: 1,
    restores: 1,
  };
  return [
    ...single,
    ["all operations", { faults: ["crash"], needs: { ...SHORT_RUN, ...clients, ...upkeep, calmMs: 2_000 } }],
  ];
}

const NAMED_THEMES = new Map<string, Theme>([
  ...Object.entries({ ...DIRECTED_THEMES, ...UNSURVIVABLE_THEMES }),
  ...shortThemes(),
]);
export const THEME_NAMES: readonly string[] = [...NAMED_THEMES.keys()];

export interface Swarm {
  readonly faults: ReadonlySet<Fault>;
  /** The average time between two faults. */
  readonly calmMs: number;
  readonly voters: number;
  /** How the last voter's bootstrap differs from that of the others, if at all. */
  readonly oddBootstrap?: "no state" | "other members";
  readonly safetyMs: number;
  readonly clients: number;
  /** The number of read-only clients. They read from nodes that believe they lead, or from followers. */
  readonly watchers: number;
  readonly watchFollowers: boolean;
  /** Whether clock drift is small enough for leases to last as long as promised. */
  readonly trustsClocks: boolean;
  /** The number of programs that use the product's client. */
  readonly applications: number;
  /** The number of clients that take turns at a lock, each under a lease. */
  readonly holders: number;
  /** The number of clients that keep a copy of the store by watching it. */
  readonly followers: number;
  /** The number of recent revisions that each node keeps for watches. */
  readonly keptRevisions: number;
  /** The members agree to use commands that older versions do not know. */
  readonly newestFormat: boolean;
  readonly keys: number;
  readonly thinkMs: number;
  readonly sessions: boolean;
  /** Whether some calls are multi-key transactions. */
  readonly transactions: boolean;
  readonly tickIntervalMs: number;
  readonly electionTick: number;
  readonly leaseReads: boolean;
  readonly inEnvelopes: boolean;
  readonly raft: RaftOptions;
  readonly priorities: boolean;
  readonly compaction: CompactionOptions;
  /** The log file is rewritten when it has this many free bytes. */
  readonly compactFileBytes: number;
  /** Whether the leader's disk fails at the end, after it has led for more than a minute. */
  readonly failsLeadersDisk: boolean;
  /** The number of times that the cluster is destroyed and restored from a backup. */
  readonly restores: number;
  readonly limits: Partial<NodeLimits>;
  /** The number of groups. Each machine has a node of every group, unless `machines` is set. */
  readonly groups: number;
  /**
   * A fixed number of machines, on which the production host opens and deletes replicas. Only the first group exists at the start;
   * the others are split off.
   */
  readonly machines?: number;
  /** Whether groups sleep while their clients pause. */
  readonly sleeps: boolean;
  /** Limits the queue of each process, so that a few groups wait for their turns as thousands would. */
  readonly maxTurns?: number;
  readonly workMs: number;
  readonly restMs: number;
  /** Whether the leader is sometimes offered more commands than it can apply. */
  readonly overloads: boolean;
}

const DIRECTED_EVERY = 7;
/** Every fourth seed has sleeping groups, unless it follows a directed theme. */
const SLEEP_EVERY = 4;
/** Likewise, every eighth seed overloads its leaders. */
const OVERLOAD_EVERY = 8;
/** The maximum clock skew in a group that uses leases. */
export const MAX_LEASE_SKEW = 0.04;

/** `directed` names a directed or unsurvivable theme that the seed must follow. */
export function drawSwarm(random: Random, seed: number, directed?: string): Swarm {
  const density = random.pick([0.15, 0.4, 0.7, 1]);
  const drawn = random.chance(0.5) ? random.pick(THEMES) : undefined;
  const theme = directedTheme(random, seed, directed) ?? drawn;
  const faults = new Set(theme?.faults ?? FAULTS.filter(() => random.chance(density)));
  // A lost state can only be rebuilt if snapshots are always taken and disk space is not low.
  const losesState = faults.has("lostState") || faults.has("oldState");
  const keepsSnapshots = losesState || random.chance(0.4);
  if (losesState) faults.delete("fullDisk");
  const checkQuorum = theme?.raft?.checkQuorum ?? random.chance(0.8);
  const leaseReads = checkQuorum && (theme?.needs?.leaseReads ?? random.chance(0.4));
  // A stopped clock would keep its lease forever, which is outside the guarantees of leases.
  if (leaseReads) faults.delete("clockStop");
  const trustsClocks = leaseReads || !faults.has("clockSkew");
  const maxSizePerMsg = theme?.raft?.maxSizePerMsg ?? random.pick([0, 256, 4_096, 65_536]);
  const afterEntries = random.pick([6, 20, 60, 10_000]);
  const isDirected = directed !== undefined || seed % DIRECTED_EVERY === 0;
  const sleeps = !isDirected && seed % SLEEP_EVERY === 1;
  return {
    faults,
    calmMs: theme !== undefined ? random.pick([60, 150, 400]) : random.pick([150, 400, 1_200]),
    voters: random.pick([1, 2, 3, 3, 3, 4, 5]),
    safetyMs: random.pick([15_000, 25_000, 40_000]),
    clients: random.int(2, 6),
    keys: random.int(1, 6),
    thinkMs: random.pick([40, 100, 300]),
    sessions: random.chance(0.7),
    tickIntervalMs: random.pick([50, 100]),
    electionTick: random.pick([5, 6, 10]),
    inEnvelopes: random.chance(0.6),
    raft: {
      heartbeatTick: random.pick([1, 2]),
      checkQuorum,
      preVote: random.chance(0.75),
      skipBcastCommit: random.chance(0.3),
      batchAppend: random.chance(0.4),
      maxSizePerMsg,
      maxInflightMsgs: random.pick([1, 2, 8, 256]),
      maxInflightBytes: Math.max(random.pick([512, 65_536, 1e9]), maxSizePerMsg),
      maxUncommittedSize: Math.max(random.pick([2_048, 1e8]), maxSizePerMsg),
      maxCommittedSizePerReady: random.pick([0, 128, 65_536]),
      maxPendingReads: random.pick([2, 1_000]),
      ...theme?.raft,
    },
    priorities: random.chance(0.3),
    compaction: {
      afterEntries,
      keepEntries: random.pick([0, 2, Math.floor(afterEntries / 2)]),
      snapshots: keepsSnapshots ? "always" : "onDemand",
    },
    transactions: random.chance(0.5),
    watchers: random.pick([0, 0, 0, 2]),
    watchFollowers: false,
    limits: {
      maxReadysInFlight: random.pick([1, 2, 5, 128]),
      maxApplyBatchEntries: random.pick([1, 3, 1_024]),
      inboxCapacityMessages: random.pick([4, 64, 8_192]),
      maxPendingProposals: random.pick([3, 100, 16_384]),
      maxPendingReads: random.pick([3, 16_384]),
      proposalBatchBytes: random.pick([1, 200, 1_048_576]),
    },
    trustsClocks,
    holders: trustsClocks ? random.pick([0, 0, 2, 3]) : 0,
    groups: sleeps ? random.pick([1, 2, 3]) : 1,
    followers: random.pick([0, 1, 2]),
    keptRevisions: random.pick([20, 100, 100_000]),
    newestFormat: random.chance(0.8),
    compactFileBytes: random.pick([1, 1, Number.POSITIVE_INFINITY]),
    restores: random.chance(0.2) ? random.int(1, 3) : 0,
    failsLeadersDisk: random.chance(0.15),
    applications: random.pick([0, 0, 1, 2]),
    overloads: !isDirected && seed % OVERLOAD_EVERY === 2,
    ...(sleeps ? SLEEP : AWAKE),
    ...theme?.needs,
    leaseReads,
  };
}

function directedTheme(random: Random, seed: number, name: string | undefined): Theme | undefined {
  if (name !== undefined) return NAMED_THEMES.get(name);
  return seed % DIRECTED_EVERY === 0 ? random.pick(Object.values(DIRECTED_THEMES)) : undefined;
}
