// SqliteStateMachine loses nothing to `kill -9` or a power cut. POWER_CUTS=1000 tries more moments, and POWER_CUT_SEED=7 others.

import { type ChildProcess, fork, spawnSync } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import type { SqliteStateMachine } from "../../src/sqlite.js";
import { Random } from "../../src/testing/time/random.js";
import { CachedDisk } from "../raft/storage/models/cached-disk.js";
import { buildShim, NO_SHIM, readJournal, shimEnvironment } from "../raft/storage/power-cut.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { bodyOf } from "./support.js";

const CUTS = Number(process.env["POWER_CUTS"] ?? 20);
const SEED = Number(process.env["POWER_CUT_SEED"] ?? 1);
const MIGRATION_INDEX = 21;
const LAST_INDEX = 112;

const pathOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url));

async function expectWholeState(dir: string, durable: number, context: string): Promise<void> {
  const { openLedger }: { openLedger(dir: string): SqliteStateMachine } = await import(pathOf("ledger.mjs"));
  await using machine = openLedger(dir);
  const applied = Number(machine.appliedIndex);
  expect(applied, context).toBeGreaterThanOrEqual(durable);
  const hasMigrated = applied >= MIGRATION_INDEX;
  const count = applied - Number(hasMigrated);
  const state = `SELECT count, (SELECT count(*) FROM ledger) AS rows,
    (SELECT count(*) FROM sqlite_schema WHERE name = 'ledger_by_token') AS indexes FROM total`;
  expect(machine.db.prepare(state).get(), context).toEqual({
    count,
    rows: count,
    indexes: Number(hasMigrated),
  });
  // A snapshot checks the structure of the whole file.
  await bodyOf(machine.snapshot());
}

test(`a power cut leaves a whole state with all durable commands, and the main thread never flushes (seed ${SEED})`, async ({
  skip,
}) => {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return skip(NO_SHIM);
  const [dir, journal, image] = [join(folder, "written"), join(folder, "journal"), join(folder, "image")];
  const env = shimEnvironment(library, dir, { SHIM_JOURNAL: journal, SHIM_NO_MAIN_FLUSH: "1" });
  const { status, stderr } = spawnSync(process.execPath, [pathOf("power-cut-writer.mjs"), dir], {
    env,
    encoding: "utf8",
  });
  expect(status, stderr).toBe(0);
  expect(stderr).toMatch(/a flush on the main thread\nserving\nclosing\n$/);

  const records = readJournal(journal);
  const disk = new CachedDisk(dir);
  const random = new Random(SEED);
  let durable = 0;
  for (const record of records) {
    disk.take(record);
    const claimed =
      record.kind === "printed" ? Number(/durable (\d+)/.exec(record.bytes.toString())?.[1] ?? 0) : 0;
    const isClaim = claimed > durable;
    durable = Math.max(durable, claimed);
    const isStep = ["flush", "rename", "truncate"].includes(record.kind);
    if (!isClaim && !isStep && random.float() >= CUTS / records.length) continue;
    const survival = isClaim ? "nothing" : random.pick(["nothing", "chance", "chance"] as const);
    disk.cut(image, survival, random);
    await expectWholeState(
      image,
      durable,
      `after record ${record.number} (${record.kind}), ${survival} kept`,
    );
  }
  expect(durable).toBe(LAST_INDEX);
});

interface Message {
  readonly id?: string;
  readonly failure?: string;
  readonly answer?: unknown;
}

test("three processes lose and repeat nothing when one or all of them are killed", async () => {
  const addresses = (await addressesFor(3)).map(({ address }) => address);
  const folder = temporaryFolder();
  const nodes = new Map<string, ChildProcess>();
  const answers = new EventEmitter();
  const acknowledged: string[] = [];
  const failures: string[] = [];

  function start(address: string): void {
    const args = [address, addresses.join(), join(folder, `${addresses.indexOf(address)}`)];
    const child = fork(pathOf("crashing-node.mjs"), args, { execArgv: [] });
    nodes.set(address, child);
    child.on("message", ({ id, failure, answer }: Message) => {
      if (id !== undefined) acknowledged.push(id);
      else if (failure !== undefined) failures.push(failure);
      else answers.emit(address, answer);
    });
    child.on("exit", (status) => status === null || failures.push(`${address} has exited with ${status}`));
  }

  async function kill(address: string): Promise<void> {
    const child = nodes.get(address);
    nodes.delete(address);
    if (child?.kill("SIGKILL") === true) await once(child, "exit");
  }

  async function afterWrites(count: number): Promise<void> {
    const goal = acknowledged.length + count;
    await expect
      .poll(() => failures.length > 0 || acknowledged.length >= goal, { timeout: 120_000 })
      .toBe(true);
    expect(failures).toEqual([]);
  }

  async function ask(address: string, message: string) {
    nodes.get(address)?.send(message);
    const [answer] = await once(answers, address);
    return answer;
  }

  onTestFinished(async () => void (await Promise.all(addresses.map(kill))));
  for (const address of addresses) start(address);
  for (const victims of [addresses.slice(0, 1), addresses]) {
    await afterWrites(300);
    await Promise.all(victims.map(kill));
    if (victims.length === 1) await afterWrites(600);
    for (const address of victims) start(address);
  }
  const writersOf = (ids: readonly string[]): number => new Set(ids.map((id) => id.split("-")[0])).size;
  const restartedAt = acknowledged.length;
  await expect.poll(() => writersOf(acknowledged.slice(restartedAt + 100)), { timeout: 120_000 }).toBe(3);

  await Promise.all(addresses.map((address) => ask(address, "rest")));
  const states: { rows: { id: string }[]; count: number }[] = await Promise.all(
    addresses.map((address) => ask(address, "report")),
  );
  for (const state of states) {
    expect([...new Set(acknowledged).difference(new Set(state.rows.map(({ id }) => id)))]).toEqual([]);
    expect(state.count).toBe(state.rows.length);
    expect(state).toEqual(states[0]);
  }
  expect(failures).toEqual([]);
});
