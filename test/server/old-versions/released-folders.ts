// Data folders and backups, as released versions wrote them: node 1 of the cluster "typed", with a clock in 2200.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gunzipSync } from "node:zlib";
import { temporaryFolder } from "../../support/temporary-folder.js";

export type Release = "0.13.0" | "0.14.0" | "0.15.0";

/** Returns a copy of a folder that this version wrote, or the last version with this machine format. */
export function releasedFolder(release: 1 | 2 | 3 | 4 | 5 | Release, name: string): string {
  const root = temporaryFolder();
  const file = typeof release === "number" ? `typed-format-${release}` : `version-${release}`;
  const archive = readFileSync(new URL(`${file}.json.gz`, import.meta.url));
  for (const [path, content] of Object.entries<string>(JSON.parse(String(gunzipSync(archive))))) {
    if (!path.startsWith(name)) continue;
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), content, "base64");
  }
  return join(root, name);
}
