// The versions and formats that members report to each other, whichever kind of state machine they run.

/**
 * Every release of a database has this version, which is above that of any machine that it can follow. So the steps that enable a
 * version also make a state a database.
 */
export const DATABASE_VERSION = 0xffff;

/** Returns a version for a table or a log record. The number of a database means nothing to people. */
export function versionLabel(version: number): number | "database" {
  return version === DATABASE_VERSION ? "database" : version;
}

/** The newest format of typed machines that this version supports. */
export const NEWEST_FORMAT = 8;

/** What another member of the group reports about itself. */
export interface MemberReport {
  /** The time on its clock, in milliseconds since 1970. */
  readonly wallClockMs: number;
  /** The newest format of typed machines that its version of raft-node supports. */
  readonly format: number;
}
