// What each command format enables. Every new command, field or limit needs a new format, because the last release would treat it
// differently and its state would diverge. The leader enables a format once every member supports it.

import { type CommandLimits, MAX_KEY_BYTES, MAX_LEASE_TTL_MS, MAX_LEASES } from "./kv-limits.js";

const MIB = 1024 * 1024;

/** Format 1 has single keys, transactions, sessions and leases. */
const FIRST_LIMITS: CommandLimits = {
  maxKeyBytes: 1_024,
  maxLeasedValueBytes: 16 * 1024,
  maxTtlMs: 24 * 60 * 60 * 1_000,
  maxLeases: 10_000,
  boundsDeletions: true,
  countsKeys: true,
  maxEtcdResultBytes: 4 * MIB,
  measuresWholeResult: false,
  maxTxnParts: Number.POSITIVE_INFINITY,
  maxReadBytes: Number.POSITIVE_INFINITY,
};

/** The features that each format adds, and the limits that it changes. A row must not change once it is released. */
const FORMATS = [
  { format: 2, features: ["rangeDeletions", "changeLog"], limits: {} },
  { format: 3, features: ["etcdTransactions", "compactions", "authChanges"], limits: {} },
  // Sessions record the revision up to which earlier sessions were forgotten.
  { format: 4, features: ["linkedSessions"], limits: {} },
  {
    format: 5,
    // `multiVersion`: revisions on disk. `checkedCallers`: permissions are checked when a command is applied.
    features: ["multiVersion", "binaryKeys", "leaseCheckpoints", "checkedCallers"],
    limits: {
      maxKeyBytes: MAX_KEY_BYTES,
      maxLeasedValueBytes: Number.POSITIVE_INFINITY,
      maxTtlMs: MAX_LEASE_TTL_MS,
      maxLeases: MAX_LEASES,
      boundsDeletions: false,
      maxEtcdResultBytes: 12 * MIB,
      measuresWholeResult: true,
    },
  },
  { format: 6, features: ["memberRecords"], limits: { countsKeys: false } },
  // `dryRuns`: a transaction is measured with its own writes in effect.
  {
    format: 7,
    features: ["dryRuns", "spaceAlarms", "revisionTimes"],
    limits: { maxTxnParts: 25_000, maxReadBytes: 256 * MIB },
  },
  // Sessions record a checksum of each write, and refuse another write with the same number.
  { format: 8, features: ["checkedIds"], limits: {} },
] as const satisfies readonly Format[];

interface Format {
  readonly format: number;
  readonly features: readonly string[];
  readonly limits: Partial<CommandLimits>;
}

export type Feature = (typeof FORMATS)[number]["features"][number];

export const NEWEST_COMMAND_FORMAT = Math.max(...FORMATS.map(({ format }) => format));

const FIRST_FORMAT_WITH = new Map<string, number>();
const LIMITS_BY_FORMAT = new Map<number, CommandLimits>();
for (const { format, features, limits } of FORMATS) {
  for (const feature of features) FIRST_FORMAT_WITH.set(feature, format);
  LIMITS_BY_FORMAT.set(format, { ...limitsOf(format - 1), ...limits });
}

/** The limits of the newest format. */
export const LIMITS = limitsOf(NEWEST_COMMAND_FORMAT);

/** Returns the oldest format that has the feature. */
export function formatWith(feature: Feature): number {
  return FIRST_FORMAT_WITH.get(feature) ?? 1;
}

export function hasFeature(format: number, feature: Feature): boolean {
  return format >= formatWith(feature);
}

export function limitsOf(format: number): CommandLimits {
  return LIMITS_BY_FORMAT.get(Math.min(format, NEWEST_COMMAND_FORMAT)) ?? FIRST_LIMITS;
}

/** Returns the oldest format in which a lease with this TTL can be granted. */
export function formatForTtl(ttlMs: number): number {
  return ttlMs > FIRST_LIMITS.maxTtlMs ? formatWith("leaseCheckpoints") : 1;
}

/**
 * Returns a clause that says why this version cannot use a store in this command format, or undefined if it can. A node that
 * skipped unknown commands would diverge from the others.
 */
export function commandFormatProblem(format: number): string | undefined {
  if (format <= NEWEST_COMMAND_FORMAT) return undefined;
  return `the cluster uses commands of a newer version of raft-node, of format ${format}; this one reads up to ${NEWEST_COMMAND_FORMAT}`;
}
