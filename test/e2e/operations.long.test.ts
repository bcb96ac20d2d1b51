// Runs the commands of docs/operations.md from top to bottom, and then the examples of other pages that continue them, in one shell
// and an empty folder, with real processes. Only the ports are replaced, with free ones.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readText } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { binFolder, blocksOf, freeDecade, runScript } from "./script.js";

const DOCUMENT = readText("docs/operations.md");
const CONTINUED: readonly (readonly [page: string, section: string])[] = [
  ["docs/backups.md", "Save and verify"],
  ["docs/backups.md", "Restore"],
  ["docs/recovery.md", "Lost quorum"],
  ["docs/recovery.md", "All nodes at new addresses"],
];
const PORTS_IN_DOCUMENT = "710";
const TIMEOUT_MS = 600_000;

test(
  "the commands of docs/operations.md succeed in order",
  async () => {
    const folder = temporaryFolder();
    const path = binFolder(folder);
    const decade = await freeDecade();
    const blocks = blocksOf(DOCUMENT);
    expect(blocks.length).toBeGreaterThan(0);
    for (const [page, title] of CONTINUED) {
      const more = blocksOf(readText(page)).filter(({ section }) => section === title);
      expect(more, `${page}: ${title}`).not.toEqual([]);
      blocks.push(...more);
    }
    const script = blocks
      .map(({ commands }) => commands)
      .join("\n")
      .replaceAll(`127.0.0.1:${PORTS_IN_DOCUMENT}`, `127.0.0.1:${decade}`);
    const work = join(folder, "work");
    mkdirSync(work);
    // The script stops at the first command that fails.
    const { status, output } = await runScript(script, {
      cwd: work,
      path,
      timeoutMs: TIMEOUT_MS - 10_000,
    });
    expect(status, output.slice(-8_000)).toBe(0);
  },
  TIMEOUT_MS,
);
