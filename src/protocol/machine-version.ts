// The version that a database reports in place of the version of a typed machine.

/**
 * Every release of a database has this version, which is above that of any machine that it can follow. So the steps that enable a
 * version also make a state a database.
 */
export const DATABASE_VERSION = 0xffff;

/** Returns a version for a table or a log record. The number of a database means nothing to people. */
export function versionLabel(version: number): number | "database" {
  return version === DATABASE_VERSION ? "database" : version;
}
