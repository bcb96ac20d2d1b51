// No acknowledged write is lost when the process is killed. A real writer process is repeatedly killed at random moments in the
// same folder. Each new process must find every group's log complete, contiguous, and no older than the last acknowledged
// operation. `npm run test:crash -- --kills 5000 --seed 7` runs more kills or repeats a seed.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { beforeAll, expect, test } from "vitest";
import { Random } from "../../../src/testing/time/random.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const KILLS = Number(process.env["CRASH_KILLS"] ?? 200);
const SHOWS_PROGRESS = process.env["CRASH_PROGRESS"] === "1";
const SEED = Number(process.env["CRASH_SEED"] ?? 1);
const delays = new Random(SEED);
const MS_PER_KILL = 1_500;
const PROGRESS_MS = 2_000;
/** A fresh folder is used periodically, so that log creation is interrupted too. */
const KILLS_PER_FOLDER = 10;
/** Folders tested concurrently: one process starts while another writes. */
const WORKERS = 2;
/** Groups in every second folder. The other folders have one group. */
const GROUPS = 4;
const WITHIN_START_MS = 200;
const WITHIN_WRITING_MS = 60;
/** The bundle is inside node_modules, where it can resolve lmdb. It starts several times faster than the separate modules. */
const BUNDLE_DIR = fileURLToPath(new URL("../../../node_modules/.cache/raft-node", import.meta.url));
const WRITER = join(BUNDLE_DIR, `crash-writer-${process.pid}.mjs`);

beforeAll(async () => {
  await mkdir(BUNDLE_DIR, { recursive: true });
  await build({
    entryPoints: [fileURLToPath(new URL("crash-writer.mjs", import.meta.url))],
    outfile: WRITER,
    bundle: true,
    minify: true,
    external: ["lmdb"],
    platform: "node",
    format: "esm",
    target: "node26",
    // tsconfig.json maps lmdb to its type declarations.
    tsconfigRaw: {},
    logLevel: "error",
  });
  return () => rm(WRITER, { force: true });
});

test(
  `acknowledged writes survive ${KILLS} kills (seed ${SEED})`,
  async () => {
    const tally = new Tally();
    let folders = 0;
    const worker = async (): Promise<void> => {
      for (;;) {
        const first = folders * KILLS_PER_FOLDER;
        folders += 1;
        if (first >= KILLS) return;
        await killInFolder(temporaryFolder(), SEED + first, Math.min(KILLS_PER_FOLDER, KILLS - first), tally);
      }
    };
    await Promise.all(Array.from({ length: WORKERS }, worker));
    tally.show();
    expect(tally.kills).toBe(KILLS);
    expect(tally.acknowledged).toBeGreaterThan(0);
    // Kills must also hit processes that are writing, not only those that are still starting.
    expect(tally.opened).toBeGreaterThan(KILLS / 4);
  },
  30_000 + KILLS * MS_PER_KILL,
);

class Tally {
  kills = 0;
  opened = 0;
  acknowledged = 0;
  #shownAt = performance.now();

  count({ opened, acked }: Killed): void {
    this.kills += 1;
    if (opened.size > 0) this.opened += 1;
    for (const [group, number] of acked) this.acknowledged += number - (opened.get(group) ?? number);
    if (SHOWS_PROGRESS && performance.now() - this.#shownAt > PROGRESS_MS) this.show();
  }

  show(): void {
    this.#shownAt = performance.now();
    if (!SHOWS_PROGRESS) return;
    console.log(
      `seed ${SEED}: ${this.kills} of ${KILLS} kills, ${this.opened} of processes that had opened the log, ` +
        `${this.acknowledged} operations acknowledged, none lost`,
    );
  }
}

/** Starts and kills writers in one folder, one after another. */
async function killInFolder(dir: string, seed: number, kills: number, tally: Tally): Promise<void> {
  const groups = (seed / KILLS_PER_FOLDER) % 2 < 1 ? 1 : GROUPS;
  const acked = new Map<string, number>();
  for (let round = 0; round < kills; round += 1) {
    // The first writers are killed before or while they open the folder. Half of the others may first acknowledge a write,
    // which takes long on a busy machine.
    const later = round % 2 === 0 ? "opened" : "acked";
    const killed = await writeUntilKilled(dir, seed, groups, round < 3 ? "starting" : later);
    const context = `seed ${seed}, round ${round}: ${killed.errorOutput}`;
    expect(killed.errorOutput, context).toBe("");
    for (const [group, number] of killed.opened) {
      expect(number, `${context}, group ${group}`).toBeGreaterThanOrEqual(acked.get(group) ?? 0);
    }
    for (const [group, number] of killed.acked) acked.set(group, number);
    tally.count(killed);
  }
}

interface Killed {
  /** Per group, the operation at which its log was found, and the last acknowledged operation. */
  readonly opened: ReadonlyMap<string, number>;
  readonly acked: ReadonlyMap<string, number>;
  /** Any output other than progress lines. */
  readonly errorOutput: string;
}

async function writeUntilKilled(
  dir: string,
  seed: number,
  groups: number,
  when: "starting" | "opened" | "acked",
): Promise<Killed> {
  const args = [WRITER, dir, String(seed), "Infinity", String(groups)];
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "pipe"] });
  const closed = once(child, "close");
  let errorOutput = "";
  child.stderr.on("data", (chunk) => {
    errorOutput += String(chunk);
  });
  const opened = new Map<string, number>();
  const acked = new Map<string, number>();
  const kill = (withinMs: number): void => {
    setTimeout(() => child.kill("SIGKILL"), delays.float() * withinMs);
  };
  if (when === "starting") kill(WITHIN_START_MS);
  for await (const line of createInterface({ input: child.stdout })) {
    const [word, number, group = ""] = line.split(" ");
    if (word === when && (word === "opened" ? opened : acked).size === 0) kill(WITHIN_WRITING_MS);
    if (word === "opened") opened.set(group, Number(number));
    else if (word === "acked") acked.set(group, Number(number));
    else errorOutput += line;
  }
  const [code] = await closed;
  if (code !== null) errorOutput += ` exited unexpectedly with ${code}`;
  return { opened, acked, errorOutput };
}
