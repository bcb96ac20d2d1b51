// Finds the package's own files. This module must stay one folder below src/, because the bundles rely on that.

import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

export interface OwnPackage {
  readonly folder: string;
  readonly version: string;
}

/** Returns undefined if this code was bundled into another program. */
export function ownPackage(): OwnPackage | undefined {
  try {
    // Bundlers would take `new URL(path, import.meta.url)` for a reference to assets, and copy them.
    const folder = join(dirname(fileURLToPath(import.meta.url)), "..", "..");
    const manifest: Record<string, unknown> = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
    return manifest["name"] === "raft-node" ? { folder, version: String(manifest["version"]) } : undefined;
  } catch {
    return undefined;
  }
}

/** The version of code that was bundled into another program. */
export const BUNDLED_VERSION = "unknown";

export function packageVersion(): string {
  return ownPackage()?.version ?? BUNDLED_VERSION;
}
