// One run of the search: forms a cluster, plays random actions while a client writes, and then follows the advice.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NodeId } from "../../../src/raft/core/types.js";
import { Random } from "../../../src/testing/time/random.js";
import type { Logger } from "../../../src/util/logger.js";
import { Actions } from "./actions.js";
import { Cluster, Violation } from "./cluster.js";
import { seedRandomness, sleep } from "./idle-time.js";
import { Ledger } from "./ledger.js";
import { Operator } from "./operator.js";

export interface RunOptions {
  /** With an even seed, the groups run a database. */
  readonly seed: number;
  readonly steps: number;
  readonly ports: readonly number[];
  /** Receives each line of the story at once, and the logs of the nodes. */
  readonly trace: ((line: string) => void) | undefined;
}

export interface RunReport {
  /** Why the run has failed. */
  readonly failure: string | undefined;
  readonly story: readonly string[];
  readonly steps: number;
  readonly acknowledged: number;
  readonly counts: Operator["counts"];
}

const WRITE_INTERVAL_MS = 1_500;
/** The sizes of clusters that cannot spare a node, by the last digit of the seed. */
const SMALL_CLUSTERS: ReadonlyMap<number, number> = new Map([
  [8, 1],
  [9, 1],
  [0, 2],
]);

export async function runOnce({ seed, steps, ports, trace }: RunOptions): Promise<RunReport> {
  // The first draws of small seeds are similar.
  const random = new Random(seed).fork("run");
  seedRandomness(random.fork("nodes"));
  const dir = mkdtempSync(join(tmpdir(), "raft-node-operator-"));
  const story: string[] = [];
  const startMs = performance.now();
  const stamped = (line: string): string =>
    `${((performance.now() - startMs) / 1_000).toFixed(1).padStart(6)} ${line.replaceAll(`${dir}/`, "")}`;
  const note = (line: string): void => {
    story.push(stamped(line));
    trace?.(stamped(line));
  };
  const loggerOf = (id: NodeId): Logger | undefined =>
    trace && loggerTo((line) => trace(stamped(`    node ${id}: ${line}`)));
  const isDatabase = seed % 2 === 0;
  const isSingleGroup = random.chance(isDatabase ? 0.4 : 0.15);
  const cluster = new Cluster({ dir, ports, random, note, loggerOf, isSingleGroup, isDatabase });
  const ledger = new Ledger(cluster, random.fork("writes"));
  const operator = new Operator(cluster, ledger, random, note);
  const actions = new Actions(operator, dir);
  let writer: NodeJS.Timeout | undefined;
  let failure: string | undefined;
  let step = 0;
  try {
    await form(operator, SMALL_CLUSTERS.get(seed % 10) ?? random.pick([3, 3, 4, 5]));
    for (; step < steps; step += 1) {
      clearInterval(writer);
      // Without writes, groups fall asleep.
      if (random.chance(0.7)) writer = setInterval(() => void ledger.write(), WRITE_INTERVAL_MS);
      await actions.next();
      await sleep(random.skewed(0, 20_000));
    }
    await actions.check();
  } catch (error) {
    failure = error instanceof Violation ? error.message : `${error instanceof Error ? error.stack : error}`;
    for (const line of cluster.describe()) note(line);
  }
  clearInterval(writer);
  await Promise.all(cluster.machines.map((machine) => cluster.giveUp(machine)));
  rmSync(dir, { recursive: true, force: true });
  return { failure, story, steps: step, acknowledged: ledger.acknowledged, counts: operator.counts };
}

/** Starts the nodes, with one group or several, and with or without a group 0. */
async function form({ cluster, ledger, random, note, replicas }: Operator, size: number): Promise<void> {
  const machines = Array.from({ length: size }, () => cluster.add());
  const members = machines.map(({ id, address }) => ({ id, address }));
  for (const machine of machines) {
    machine.isEndpoint = true;
    await machine.start(members);
  }
  const groups = cluster.isSingleGroup ? [] : random.pick([[1n, 2n, 3n], [0n, 1n, 2n], [0n, 1n], [0n]]);
  for (const id of groups) {
    const chosen = random.shuffled(machines).slice(0, 3);
    const initial = members.filter((member) => chosen.some((machine) => machine.id === member.id));
    await Promise.all(chosen.map(({ host }) => host?.createGroup({ id, members: initial })));
    replicas.set(id, initial.length);
  }
  await Promise.all(ledger.writable().map((replica) => ledger.write(replica)));
  note(cluster.isSingleGroup ? "nodes with a single group" : "nodes with many groups");
  if (cluster.isDatabase) note("each group runs a database");
  for (const line of cluster.describe()) note(line);
}

function loggerTo(write: (line: string) => void): Logger {
  const log = (fields: object, message: string): void =>
    write(
      `${message} ${JSON.stringify(fields, (_, value) => (typeof value === "bigint" || value instanceof Error ? `${value}` : value))}`,
    );
  return { debug: () => {}, info: log, warn: log, error: log };
}
