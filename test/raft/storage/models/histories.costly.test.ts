// Compares a real log with plain lists through random histories. Each begins in a new folder, or in one that 0.14.0 left when it
// was killed. LOG_FIRST is the first seed, and LOG_SEEDS their number.

import assert from "node:assert/strict";
import { expect, onTestFinished, test } from "vitest";
import { Random } from "../../../../src/testing/time/random.js";
import { releasedFolder } from "../../../server/old-versions/released-folders.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import {
  describeEntry,
  groupIn,
  inspectedEntries,
  type LogState,
  openAll,
  readEntries,
  stateOf,
} from "./log-state.js";
import { randomStyle, Workload } from "./workload.js";

const FIRST = Number(process.env["LOG_FIRST"] ?? 1);
const SEEDS = Array.from({ length: Number(process.env["LOG_SEEDS"] ?? 4) }, (_, at) => FIRST + at);
const STARTS = 6;
const STEPS_PER_START = 30;
/** The records of six groups with the largest snapshots and memberships, and a run of each that holds its boundary. */
const MAX_BYTES_WHEN_EMPTY = 6 * 100_000;

test.each(SEEDS)("the log holds what was written, through the history of seed %d", async (seed) => {
  const random = new Random(seed);
  const hasGroups = seed % 2 === 0;
  const dir =
    seed % 4 < 2 ? temporaryFolder() : releasedFolder("0.14.0", hasGroups ? "killed-groups" : "killed-log");
  let expected: LogState | undefined;
  for (let start = 1; start <= STARTS; start += 1) {
    const open = await openAll({ dir, cacheBytes: random.pick([0, 0, 20_000]) });
    onTestFinished(() => open.logs.close());
    const workload = new Workload(open, random, randomStyle(random, hasGroups));
    if (expected !== undefined) expect(workload.state, `after start ${start}`).toEqual(expected);
    await work(workload, random);
    if (start === STARTS) {
      await workload.empty();
      await open.logs.compactFile();
      expect(open.logs.stats().usedBytes).toBeLessThan(MAX_BYTES_WHEN_EMPTY);
    }
    expected = workload.state;
    expect(stateOf(open), `before stop ${start}`).toEqual(expected);
    await open.logs.close();
    for (const id of open.groups.keys())
      expect(await inspectedEntries(dir, id), `group ${id}`).toBe(groupIn(expected, id).entries.length);
  }
});

/** Reads while writes are in flight and after them, and compacts the file meanwhile. */
async function work(workload: Workload, random: Random): Promise<void> {
  const { logs } = workload.open;
  const background: Promise<unknown>[] = [];
  for (let step = 0; step < STEPS_PER_START; step += 1) {
    if (random.chance(0.06)) background.push(logs.compactFile());
    const written = workload.step();
    readSome(workload, random);
    await written;
    readSome(workload, random);
  }
  await Promise.all(background);
}

function readSome(workload: Workload, random: Random): void {
  for (const [id, log] of workload.open.groups) {
    const { first, entries } = groupIn(workload.state, id);
    if (entries.length === 0) continue;
    const from = random.int(0, entries.length);
    const to = random.int(from, entries.length) + 1;
    const maxBytes = random.pick([Number.POSITIVE_INFINITY, random.int(0, 9_000)]);
    const found = readEntries(log, BigInt(first + from), BigInt(first + to), maxBytes).map(describeEntry);
    const count = Number.isFinite(maxBytes) ? Math.max(found.length, 1) : to - from;
    assert.deepEqual(found, entries.slice(from, to).slice(0, count));
  }
}
