// Pins the lmdb behaviour that the log relies on: when a batch is committed, what is visible before that, and how a failed flush
// is handled. An upgrade that changes any of it fails here. The child process uses lmdb directly, with a node's environment
// options, on a slow or failing disk.

import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { LogEnvironment } from "../../../../src/raft/storage/log/environment.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { buildShim, NO_SHIM, readJournal, shimEnvironment, stepsOf } from "../power-cut.js";

/** Before raising this, read lmdb's changes and run `npm run test:faults` and `npm run test:crash`. */
const PINNED_VERSION = "3.5.12";

const OPTIONS_MODULE = new URL("../../../../dist/raft/storage/lmdb/environment-options.js", import.meta.url)
  .href;
const OPENING = `
  import { open } from "lmdb";
  import { writeSync } from "node:fs";
  const { environmentOptions } = await import(process.argv[2]);
  const path = process.argv[1] + "/pinned.mdb";
  const noMetaSync = process.env.NO_META_SYNC === "1";
  const root = open({ ...environmentOptions(path), mapSize: 1024 ** 3, pageSize: 4096, noMetaSync });
  const key = Buffer.from("key");
  const batch = (value) => root.batch(() => root.put(key, Buffer.from(value)));
  const seen = () => root.get(key)?.toString() ?? "nothing";
  const print = (line) => writeSync(1, line + "\\n");
`;
const PROLOGUE = `${OPENING} await batch("first");`;

interface Pinned {
  readonly output: readonly string[];
  /** Disk operations and output lines, in order. */
  readonly steps: readonly string[];
}

async function runPinned(script: string, settings: Record<string, string>): Promise<Pinned | undefined> {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return undefined;
  const journal = `${folder}/journal`;
  const args = ["--input-type=module", "-e", PROLOGUE + script, folder, OPTIONS_MODULE];
  const child = spawnSync(process.execPath, args, {
    env: shimEnvironment(library, folder, {
      SHIM_JOURNAL: journal,
      SHIM_ARM: `${folder}/armed`,
      SHIM_HOLD: `${folder}/held`,
      ...settings,
    }),
    encoding: "utf8",
    timeout: 60_000,
  });
  // lmdb prints its own messages about failures.
  expect(child.status, child.stderr).toBe(0);
  const steps = stepsOf(readJournal(journal));
  return { output: child.stdout.trim().split("\n"), steps };
}

test("lmdb is the version whose durability was verified", () => {
  const version = (file: string): unknown => JSON.parse(readFileSync(new URL(file, import.meta.url), "utf8"));
  expect(version("../../../../node_modules/lmdb/package.json")).toMatchObject({ version: PINNED_VERSION });
  expect(version("../../../../package.json")).toMatchObject({ dependencies: { lmdb: PINNED_VERSION } });
});

test("lmdb creates the data format that the file check expects", async () => {
  const file = `${temporaryFolder()}/raft.mdb`;
  const environment = await LogEnvironment.create(file);
  await environment.close();
  const opened = LmdbFile.open(file);
  opened.close();
  expect(opened.meta.pageBytes).toBe(4096);
});

describe.each([
  { file: "a state file", noMetaSync: "0", order: /^(write )+flush syncedWrite$/ },
  { file: "the log", noMetaSync: "1", order: /^(write )+flush meta$/ },
])("lmdb with the options of $file", ({ noMetaSync, order }) => {
  const run = (script: string, settings: Record<string, string>) =>
    runPinned(script, { ...settings, NO_META_SYNC: noMetaSync });

  test("a batch writes its pages, flushes once, writes its meta page, and then resolves", async ({
    skip,
  }) => {
    const pinned = await run(
      'print("begin"); await batch("second"); print("resolved"); await root.close();',
      {},
    );
    if (pinned === undefined) return skip(NO_SHIM);
    const { steps } = pinned;
    const during = steps.slice(steps.indexOf("begin") + 1, steps.indexOf("resolved"));
    expect(during.join(" ")).toMatch(order);
  });

  test("a batch is neither visible nor acknowledged before it is on disk", async ({ skip }) => {
    const pinned = await run(
      `
        import { rmSync, statSync, writeFileSync } from "node:fs";
        const { SHIM_HOLD, SHIM_JOURNAL } = process.env;
        writeFileSync(SHIM_HOLD, "");
        let resolved = false;
        const { size } = statSync(SHIM_JOURNAL);
        const written = batch("second").then((taken) => { resolved = taken; });
        while (statSync(SHIM_JOURNAL).size === size) await new Promise((resolve) => setTimeout(resolve, 1));
        print(seen() + " " + resolved);
        rmSync(SHIM_HOLD);
        await written;
        print(seen() + " " + resolved);
        await root.close();
      `,
      {},
    );
    if (pinned === undefined) return skip(NO_SHIM);
    expect(pinned.output).toEqual(["first false", "second true"]);
  });

  const FAILING = `
    import { writeFileSync } from "node:fs";
    writeFileSync(process.env.SHIM_ARM, "");
    const outcome = await batch("second").then(String, async (error) => {
      // A promise that rejects: nobody else watches it.
      await Promise.resolve(error.commitError).catch(() => {});
      return "rejected";
    });
    print(outcome);
  `;

  test("a batch whose flush fails is rejected and stays invisible", async ({ skip }) => {
    const pinned = await run(`${FAILING} print(seen()); process.exit(0);`, { SHIM_FAIL: "flush:1" });
    if (pinned === undefined) return skip(NO_SHIM);
    expect(pinned.output).toEqual(["rejected", "first"]);
  });

  test("lmdb accepts writes after a failed flush, so the log has to stop them", async ({ skip }) => {
    const script = `${FAILING} print(String(await batch("third"))); process.exit(0);`;
    const pinned = await run(script, { SHIM_FAIL: "flush:1" });
    if (pinned === undefined) return skip(NO_SHIM);
    expect(pinned.output).toEqual(["rejected", "true"]);
  });

  test("a batch whose meta page cannot be written is rejected", async ({ skip }) => {
    const pinned = await run(`${FAILING} process.exit(0);`, { SHIM_FAIL: "meta:1" });
    if (pinned === undefined) return skip(NO_SHIM);
    expect(pinned.output).toEqual(["rejected"]);
  });

  test("a batch is rejected and stays invisible when the disk is full", async ({ skip }) => {
    const pinned = await run(`${FAILING} print(seen()); process.exit(0);`, { SHIM_FAIL: "write:1" });
    if (pinned === undefined) return skip(NO_SHIM);
    expect(pinned.output).toEqual(["rejected", "first"]);
  });
});

// lmdb 3.5.6 wrote the text of this error past the end of its buffer, if the position and the sizes in it were large.
test.skipIf(process.platform === "win32")("failed writes leave the heap intact", () => {
  const folder = temporaryFolder();
  const countRejected = (batches: number, fileLimit: string): string => {
    const script = `
        let rejected = 0;
        for (let at = 0; at < ${batches}; at += 1) {
          const fill = () => { for (const name of "abcd") root.put(Buffer.from(name + at), Buffer.alloc(3_000_000)); };
          await root.batch(fill).catch((error) => {
            rejected += 1;
            return Promise.resolve(error.commitError).catch(() => {});
          });
        }
        print(rejected);
        await root.close();
      `;
    const node = [process.execPath, "--input-type=module", "-e", OPENING + script, folder, OPTIONS_MODULE];
    const args = ["-c", `ulimit -c 0 -f ${fileLimit}; exec "$@"`, "bash", ...node];
    const child = spawnSync("bash", args, { encoding: "utf8" });
    expect(child.status, child.stderr.slice(-500)).toBe(0);
    return child.stdout.trim();
  };
  // The file is then larger than the limit, so each write fails as a whole.
  expect([countRejected(1, "hard"), countRejected(100, "1000")]).toEqual(["0", "100"]);
});
