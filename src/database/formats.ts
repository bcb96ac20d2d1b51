// What each format of typed machines enables. A setup entry enables a format once every member supports it, and the commands before
// that entry are applied by the rules of the format before. docs/internals/file-formats.md describes the bytes.

import { DATABASE_VERSION, NEWEST_FORMAT } from "../protocol/machine-version.js";

/** The features that each format adds. A row must not change once it is released. The last is `NEWEST_FORMAT`. */
const FORMATS = [
  {
    format: 2,
    features: [
      // Values are stored exactly, and nothing in the state depends on the runtime.
      "exactValues",
      // A command has a budget of steps and bytes.
      "commandBudget",
      // Results and failure messages have a maximum length, and a repetition does not get the message.
      "boundedOutcomes",
      // A handler gets the fields of a protobuf message in the order of its schema.
      "orderedInput",
      // The history of changes is stored with the state.
      "storedHistory",
      // Setup entries and the header of the state name the format.
      "namedFormat",
      // A setup entry confirms the kind of storage, and records the fields of `initial`.
      "recordedSetup",
      // A command with an idempotency key carries a hash of the caller's input.
      "inputFingerprints",
    ],
  },
  {
    format: 3,
    features: [
      // A command names the definition whose schema has parsed its input.
      "parsedBy",
      // Idempotency keys do not age when the time jumps.
      "keyClock",
      // Handlers can call the methods of a Map from after ES2023, such as `getOrInsert`.
      "newerMapMethods",
      // A stack overflow or a failed allocation is not the outcome of a command.
      "runtimeLimits",
      // A snapshot names the program that its state needs.
      "programRecord",
      // A migration copies only the tables or fields that its entry names.
      "migrationNames",
      // Enabling a later format does not record the fields of `initial` again.
      "lastingFields",
      // No member derives idempotency keys from the order of a call's commands, as one of format 2 may.
      "unnumberedKeys",
    ],
  },
  {
    format: 4,
    features: [
      // A snapshot stores a state in memory as many records of bounded size.
      "splitState",
    ],
  },
  {
    format: 5,
    features: [
      // The state is a database, whose entries carry writes. No other kind of machine enables this format.
      "database",
    ],
  },
  {
    format: 6,
    features: [
      // An index can be unique, or sort nulls first. Only a database that declares such an index enables this format.
      "indexOptions",
    ],
  },
  {
    format: 7,
    features: [
      // An idempotency key outlasts its outcome. Only a machine that replicates commands enables this format, which does not make
      // it a database. If it becomes one later, it keeps the format.
      "displacedKeys",
      // A handler or a migration fails on a mistaken range, instead of selecting the whole table.
      "checkedRanges",
    ],
  },
  {
    format: 8,
    features: [
      // A session keeps the fingerprint of a command, and refuses another one with the same number. A database enables this format
      // too, with its first command from a remote client or with an idempotency key.
      "checkedIds",
      // A handler or a migration fails on a lone tuple bound without a prefix.
      "prefixedBounds",
      // Idempotency keys go on ageing after a clock that was far ahead has been corrected.
      "correctedClock",
      // The outcomes of commands with idempotency keys are stored in log order.
      "orderedOutcomes",
      // The replicas of a database write a receipt when they drop an outcome, and entries carry none.
      "lateReceipts",
    ],
  },
] as const;

export type Feature = (typeof FORMATS)[number]["features"][number];

/** The format that machines which replicate commands enable by themselves. */
export const NEWEST_COMMAND_FORMAT = 8;

/** Returns a version for a sentence. */
export function versionName(version: number): string {
  return version === DATABASE_VERSION ? "the database" : `version ${version}`;
}

/** Like `versionName`, for a sentence that does not mention the machine. */
export function machineVersionName(version: number): string {
  return version === DATABASE_VERSION ? versionName(version) : `${versionName(version)} of the machine`;
}

/** Explains why a command or a query has to wait for a version. */
export function notEnabled(subject: string, version: number, migrationFailure: Error | undefined): string {
  const reason =
    migrationFailure?.message ??
    "every node must be upgraded and reachable first, and any migration must succeed on the leader";
  return `${subject} needs ${machineVersionName(version)}, which is not enabled yet: ${reason}`;
}

const FIRST_FORMAT_WITH = Object.fromEntries(
  FORMATS.flatMap(({ format, features }) => features.map((feature): [Feature, number] => [feature, format])),
) as Readonly<Record<Feature, number>>;

/** Returns the oldest format that has the feature. */
export function formatWith(feature: Feature): number {
  return FIRST_FORMAT_WITH[feature];
}

/** Whether this version can apply the commands of a format. */
export function isSupportedFormat(format: number): boolean {
  return format <= NEWEST_FORMAT;
}

/** Whether only a database enables the format. */
export function isDatabaseFormat(format: number): boolean {
  return format === formatWith("database") || format === formatWith("indexOptions");
}

/** Whether a setup entry with this format has an effect on a database. */
export function appliesToDatabase(format: number): boolean {
  return isDatabaseFormat(format) || hasFeature(format, "checkedIds");
}

/**
 * Returns the format that a machine enables while it replicates commands. A database has receipts, so `displacedKeys` would only
 * prevent its rollback.
 * @param supported the newest format of each other member
 */
export function commonCommandFormat(
  machine: { readonly isDatabase: boolean },
  supported: readonly number[],
): number {
  const common = Math.min(NEWEST_COMMAND_FORMAT, ...supported);
  return machine.isDatabase || isDatabaseFormat(common) ? Math.min(common, formatWith("splitState")) : common;
}

export function hasFeature(format: number, feature: Feature): boolean {
  return format >= FIRST_FORMAT_WITH[feature];
}
