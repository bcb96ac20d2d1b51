// Runs the commands of the manual's pages on operations in one shell and an empty folder, with real processes.
// Only the ports are replaced, with free ones.

import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { PROJECT_ROOT, readText } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { type Block, binFolder, blocksOf, freeDecade, runScript, saveFiles } from "./script.js";

const DOCUMENT = readText("docs/operate/operations.md");
const CONTINUED: readonly (readonly [page: string, section: string])[] = [
  ["docs/operate/backups.md", "Save and verify"],
  ["docs/operate/backups.md", "Restore"],
  ["docs/operate/recovery.md", "Lost quorum"],
  ["docs/operate/recovery.md", "All nodes at new addresses"],
];
const PORTS_IN_DOCUMENT = "710";
const TIMEOUT_MS = 600_000;

/** Returns the output. The script stops at the first command that fails. */
async function run(blocks: readonly Block[], cwd: string): Promise<string> {
  expect(blocks.length).toBeGreaterThan(0);
  const path = binFolder(temporaryFolder(), {
    npx: '[ "$1" != --no-install ] || shift; shift; exec placement-center "$@"',
  });
  const script = blocks
    .map(({ commands }) => commands)
    .join("\n")
    .replaceAll(`127.0.0.1:${PORTS_IN_DOCUMENT}`, `127.0.0.1:${await freeDecade()}`);
  const { status, output } = await runScript(script, { cwd, path, timeoutMs: TIMEOUT_MS - 10_000 });
  expect(status, output.slice(-8_000)).toBe(0);
  return output;
}

test(
  "the commands of docs/operate/operations.md, and those of the pages that continue it, succeed in order",
  async () => {
    const all = blocksOf(DOCUMENT);
    // The first sections assume a running cluster, which the last part of the page starts.
    const start = all.findIndex(({ commands }) => commands.includes("start_node()"));
    const blocks = [...all.slice(start), ...all.slice(0, start)];
    for (const [page, title] of CONTINUED) {
      const more = blocksOf(readText(page)).filter(({ section }) => section === title);
      expect(more, `${page}: ${title}`).not.toEqual([]);
      blocks.push(...more);
    }
    await run(blocks, temporaryFolder());
  },
  TIMEOUT_MS,
);

test(
  "the commands of docs/database/running.md take the guide's database from one node to a restored cluster",
  async () => {
    const project = temporaryFolder();
    mkdirSync(join(project, "node_modules"));
    symlinkSync(PROJECT_ROOT, join(project, "node_modules/raft-node"));
    symlinkSync(join(PROJECT_ROOT, "node_modules/zod"), join(project, "node_modules/zod"));
    saveFiles("docs/guide.md", project);
    // The timer stands in for the reader's own server, which also keeps the process alive.
    saveFiles("docs/database/running.md", project, (code) => `setInterval(() => {}, 60_000);\n${code}`);

    const fromVolumes = blocksOf(readText("docs/operate/backups.md")).filter(
      ({ section }) => section === "Restore from volume snapshots",
    );
    expect(fromVolumes).not.toEqual([]);
    const output = await run([...blocksOf(readText("docs/database/running.md")), ...fromVolumes], project);
    expect(output.trimEnd().split("\n").at(-1)).toBe('{"name":"Ada"}');
  },
  TIMEOUT_MS,
);
