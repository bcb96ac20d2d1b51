// Reads the demo's input. The default is the project's own package-lock.json, real data that every clone has.

import { readTextFileSync } from "../../server/files/text-file.js";
import { messageOf } from "../../util/thrown.js";
import { usage } from "../exit-status.js";

export interface DemoRecord {
  readonly key: string;
  readonly value: Uint8Array;
}

/** Returns one record per package in a lock file. The key is the package's path in the tree, and the value is its entry as JSON. */
export function readLockFile(path: string | URL): DemoRecord[] {
  let lock: unknown;
  try {
    lock = JSON.parse(readTextFileSync(path));
  } catch (error) {
    throw usage(`the input cannot be read as a package-lock.json: ${messageOf(error)}`);
  }
  const packages =
    typeof lock === "object" && lock !== null && "packages" in lock ? lock.packages : undefined;
  if (typeof packages !== "object" || packages === null) {
    throw usage("the input has no packages: name a package-lock.json of npm 7 or later");
  }
  const encoder = new TextEncoder();
  return Object.entries(packages).map(([name, locked]) => ({
    // The project itself has the empty name, which is not a valid key.
    key: name === "" ? "(this project)" : name,
    value: encoder.encode(JSON.stringify(locked)),
  }));
}
