// A truncated or corrupted file is either rejected before lmdb sees it or holds the right data. Files that pass the checks are
// opened in a child process, so that a crash can be detected.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { copyFile, rm, truncate } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { describe, expect, test } from "vitest";
import type { Entry } from "../../../src/gen/eraftpb_pb.js";
import type { GroupLog } from "../../../src/raft/storage/group-log.js";
import { type LoadedFile, loadLogFile } from "../../../src/raft/storage/log/loading/load-log.js";
import type { LoadedLog } from "../../../src/raft/storage/log/loading/loaded-log.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { generator } from "./random-writer.js";
import { entriesOf, openGroup, openGroups, singly, usedFolder, writeOf } from "./support.js";

const IDENTITY = { clusterId: "test-cluster", nodeId: 1n };
const MUTATIONS = Number(process.env["CORRUPTION_MUTATIONS"] ?? 300);
const TIMEOUT_MS = 240_000 + 200 * MUTATIONS;
const SEED = Number(process.env["CORRUPTION_SEED"] ?? 1);

const FORMATS = [
  { format: "runs", shape: undefined },
  { format: "single entries", shape: singly },
];

test.each(FORMATS)(
  "a log of $format that is truncated at any page is rejected or loses nothing",
  async ({ shape }) => {
    const dir = await usedFolder(shape);
    const file = join(dir, "raft.mdb");
    const whole = `${file}.whole`;
    await copyFile(file, whole);
    const pages = statSync(file).size / 4096;
    for (let keep = 0; keep < pages; keep += 7) {
      await copyFile(whole, file);
      await truncate(file, keep * 4096 + (keep % 2) * 100);
      const outcome = await outcomeOf(file);
      // Only pages after the last one in use may be missing.
      if (outcome instanceof StorageFault) expect(["truncated", "corrupt"]).toContain(outcome.code);
      else expect(summaries(outcome)).toEqual(summaries(await loadLogFile(whole, IDENTITY)));
    }
    await truncate(file, 40 * 4096);
    expect(await outcomeOf(file)).toMatchObject({ code: "truncated" });
  },
);

/** Creates the same history for groups 0 to 2, with their entries interleaved. */
async function sharedFolder(shape = (entries: Entry[]) => entries): Promise<string> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const groups = await Promise.all([0n, 1n, 2n].map((groupId) => openGroup(logs, groupId)));
  const all = (run: (log: GroupLog) => Promise<void>) => Promise.all(groups.map(run));
  for (let batch = 0; batch < 20; batch += 1) {
    const first = 2 + batch * 20;
    await all((log) =>
      log.append(writeOf(shape(entriesOf(first, first + 19, 1, batch % 5 === 0 ? 6000 : 200)), first)),
    );
  }
  await all((log) => log.append(writeOf(shape(entriesOf(395, 410, 3)), 400, 3)));
  await all((log) => log.compact(150n));
  await logs.close();
  return dir;
}

describe.each(
  [
    { name: "one group", folder: usedFolder, mutations: MUTATIONS },
    // Each mutation takes several times as long here.
    { name: "several groups", folder: sharedFolder, mutations: Math.ceil(MUTATIONS / 3) },
  ].flatMap((kind) => FORMATS.map((format) => ({ ...kind, ...format }))),
)(`mutated files with $name and $format (seed ${SEED})`, ({ folder, mutations, shape }) => {
  test(
    `${mutations} mutations never yield wrong data or crash lmdb`,
    async () => {
      const dir = await folder(shape);
      const pristine = readFileSync(join(dir, "raft.mdb"));
      const expected = summaries(await loadLogFile(join(dir, "raft.mdb"), IDENTITY));
      const file = join(dir, "mutated.mdb");
      const random = generator(SEED);
      const opener = new Opener();
      let passed = 0;
      for (let round = 0; round < mutations; round += 1) {
        const mutated = Buffer.from(pristine);
        const what = mutate(mutated, random);
        await rm(`${file}-lock`, { force: true });
        writeFileSync(file, mutated);
        const outcome = await outcomeOf(file);
        if (outcome instanceof StorageFault) continue;
        const found = summaries(outcome);
        for (const [groupId, summary] of expected) {
          const unnoticed = `round ${round}: ${what} changed group ${groupId} unnoticed`;
          expect(["refused", summary], unnoticed).toContain(found.get(groupId));
        }
        if (![...found.values()].includes("refused")) passed += 1;
        expect(await opener.open(file), `round ${round}: ${what} crashed lmdb`).toBe("opened");
      }
      opener.end();
      expect(passed).toBeGreaterThan(0);
      expect(passed).toBeLessThan(mutations);
    },
    TIMEOUT_MS,
  );
});

/** Opens mutated files with lmdb in a child process, which may crash. It reads everything, then writes until pages are reused. */
class Opener {
  readonly #child = spawn(process.execPath, ["--input-type=module", "-e", OPENER], {
    stdio: ["pipe", "pipe", "inherit"],
    env: {
      ...process.env,
      ENVIRONMENT_MODULE: new URL("../../../dist/raft/storage/log/environment.js", import.meta.url).href,
      LOADER_MODULE: new URL("../../../dist/raft/storage/log/loading/load-log.js", import.meta.url).href,
    },
  });
  readonly #lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();

  async open(file: string): Promise<string> {
    this.#child.stdin.write(`${file}\n`);
    const response = await this.#lines.next();
    if (response.done !== true) return response.value;
    const [code, signal] = await once(this.#child, "close");
    return `ended with ${code ?? signal}`;
  }

  end(): void {
    this.#child.stdin.end();
  }
}

const OPENER = `
  import { createInterface } from "node:readline";
  const { LogEnvironment } = await import(process.env.ENVIRONMENT_MODULE);
  const { loadLogFile } = await import(process.env.LOADER_MODULE);
  const entry = (index) => ({
    entryType: 0, term: 3n, index, data: new Uint8Array(3000), context: new Uint8Array(0), syncLog: false,
  });
  const hardState = { term: 3n, vote: 0n, commit: 400n };
  for await (const file of createInterface({ input: process.stdin })) {
    const { groups, shared, format, metaBytes } = await loadLogFile(file);
    const environment = await LogEnvironment.open(file, { format, metaBytes, shared });
    const intact = [...groups].filter(([, loaded]) => !(loaded instanceof Error)).map(([groupId]) => groupId);
    for (const groupId of intact) {
      for (let index = 151n; index <= 410n; index += 1n) environment.readEntries(groupId, index, index + 1n, 0);
    }
    for (let batch = 0n; batch < 3n; batch += 1n) {
      const entries = Array.from({ length: 20 }, (_, at) => entry(411n + batch * 20n + BigInt(at)));
      const cut = 150n + batch * 60n;
      const garbage = { from: cut + 1n, to: cut + 60n };
      const extent = { boundary: { index: cut + 60n, term: 1n }, last: entries.at(-1).index };
      shared.collectAll();
      await environment.write(
        intact.map((groupId) => ({ groupId, records: new Map(), entries, garbage, extent, hardState, hasNewState: true })),
        1000,
      );
    }
    await environment.close();
    console.log("opened");
  }
`;

async function outcomeOf(file: string): Promise<LoadedFile | StorageFault> {
  try {
    return await loadLogFile(file, IDENTITY);
  } catch (error) {
    if (error instanceof StorageFault) return error;
    throw error;
  }
}

/** Returns a summary of each group's log, or "refused". */
function summaries({ groups }: LoadedFile): Map<bigint, string> {
  return new Map(
    [...groups].map(([groupId, log]) => [groupId, log instanceof StorageFault ? "refused" : summary(log)]),
  );
}

function summary({ extent, hardState, membership, terms }: LoadedLog): string {
  const termList: bigint[] = [];
  for (let index = extent.boundary.index + 1n; index <= extent.last; index += 1n) {
    termList.push(terms.at(index) ?? 0n);
  }
  return [
    extent.boundary.index,
    extent.boundary.term,
    extent.last,
    hardState.commit,
    membership.index,
    ...termList,
  ].join();
}

/** Applies one kind of damage at a random position, and returns its description. */
function mutate(bytes: Buffer, random: (bound: number) => number): string {
  const pages = bytes.length / 4096;
  // Half of the mutations target the file's structure: meta pages and page headers.
  const at = random(2) === 0 ? random(bytes.length) : random(pages) * 4096 + random(160);
  switch (random(5)) {
    case 0:
      bytes[at] = random(256);
      return `byte ${at} set`;
    case 1:
      bytes.fill(random(256), at, Math.min(bytes.length, at + 1 + random(64)));
      return `bytes from ${at} filled`;
    case 2: {
      const from = random(pages);
      const to = random(pages);
      bytes.copy(bytes, to * 4096, from * 4096, from * 4096 + 4096);
      return `page ${from} copied over page ${to}`;
    }
    default:
      bytes[at] = (bytes[at] ?? 0) ^ (1 << random(8));
      return `a bit of byte ${at} flipped`;
  }
}
