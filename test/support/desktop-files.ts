// Imitates the files that desktops and archivers leave in folders.

import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

/** Adds them to the folder and to all folders in it. */
export function addDesktopFiles(folder: string): void {
  const entries = readdirSync(folder, { withFileTypes: true });
  for (const entry of entries) if (entry.isDirectory()) addDesktopFiles(join(folder, entry.name));
  for (const name of [".DS_Store", "Thumbs.db", "desktop.ini", ...entries.map(({ name }) => `._${name}`)])
    writeFileSync(join(folder, name), "metadata");
}
