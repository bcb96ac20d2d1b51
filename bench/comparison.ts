// The comparison of states: what a scan of a large state costs, how soon a changed handler is found, and what writes lose. The three
// nodes of a cluster share this process, and times are CPU times where the machine's other work would distort them.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { findFreePorts } from "../src/cli/processes/ports.js";
import { defineDurableMachine, defineMachine, table } from "../src/database/index.js";
import type { ComparisonOptions } from "../src/raft/runtime/options.js";
import type { RaftNode } from "../src/raft/runtime/raft-node.js";
import { embedRaftNode } from "../src/start/embed-raft-node.js";
import { startPlacementCenter } from "../src/store/server.js";
import { hash32 } from "../src/util/hash32.js";
import { type Benchmark, median, type Report } from "./report.js";
import { commandsOf, watchTurns } from "./store/child.js";

const HOST = "127.0.0.1";
const LONG = { deadlineMs: 600_000 };
const VALUE = "v".repeat(256);
const KEYS_PER_FILL = 100;
const WRITERS = 64;
/** Covers one comparison at the default interval. */
const TURN_MS = 5_000;
const SETTLE_MS = 3_000;
const PROBE_MS = 100;
const SMALL_KEYS = 10_000;

interface Member {
  readonly node: RaftNode;
  /** Writes `count` keys in one command, if this node leads. */
  write(first: number, count: number): Promise<unknown>;
  /** Makes this node's handler store other values. The store has no handlers. */
  changeHandler?(): void;
  close(): Promise<void>;
}

interface MemberOptions {
  readonly id: number;
  readonly clusterId: string;
  readonly dataDir: string;
  readonly listen: string;
  readonly members: readonly { readonly id: number; readonly address: string }[];
  readonly comparison: ComparisonOptions;
  readonly tickIntervalMs: number;
}

type Start = (options: MemberOptions) => Promise<Member>;
const KEYS = z.tuple([z.number(), z.number()]);

const startStore: Start = async (options) => {
  const { node, close } = await startPlacementCenter(options);
  const write = (from: number, perRevision: number): Promise<unknown> => {
    const [command = new Uint8Array()] = commandsOf({
      from,
      to: from + perRevision,
      keys: Number.POSITIVE_INFINITY,
      perRevision,
      lease: 0,
    });
    return node.propose(command, LONG);
  };
  return { node, write, close };
};

function startTyped(isDurable: boolean): Start {
  return async (options) => {
    let value = VALUE;
    const fill = ([first, count]: z.infer<typeof KEYS>, put: (key: string, value: string) => void): void => {
      for (let at = first; at < first + count; at += 1) put(`key/${String(at).padStart(12, "0")}`, value);
    };
    const { node, commands, close } = isDurable
      ? await embedRaftNode({
          ...options,
          machine: defineDurableMachine({
            tables: { rows: table<string, string>() },
            commands: {
              write: {
                input: KEYS,
                apply: ({ rows }, keys) => fill(keys, (key, text) => rows.put(key, text)),
              },
            },
          }),
        })
      : await embedRaftNode({
          ...options,
          compaction: { afterEntries: 1e9 },
          machine: defineMachine({
            initial: { rows: new Map<string, string>() },
            commands: {
              write: {
                input: KEYS,
                apply: ({ rows }, keys) => fill(keys, (key, text) => rows.set(key, text)),
              },
            },
          }),
        });
    const changeHandler = (): void => {
      value = "changed";
    };
    return { node, write: (first, count) => commands.write([first, count], LONG), changeHandler, close };
  };
}

const KINDS: readonly (readonly [string, Start])[] = [
  ["store", startStore],
  ["durable", startTyped(true)],
  ["memory", startTyped(false)],
];

export const comparison: Benchmark = {
  title:
    "the comparison of states: scans of a large state, the time to find a changed handler, and the cost for writes",
  options: {
    "compared-keys": { text: "number of keys in the large state; 0 skips it", default: 1_000_000 },
    "compared-nodes": { text: "number of nodes with that state; a changed handler needs 3", default: 3 },
    "compared-turns": { text: "turns of writing with and without the comparison; 0 skips them", default: 4 },
  },
  lists: {
    "compared-kinds": {
      text: "0 is the store, 1 a durable machine, 2 a machine in memory",
      default: [0, 1, 2],
    },
  },
  async run(
    report,
    _,
    { "compared-keys": keys = 0, "compared-nodes": size = 0, "compared-turns": turns = 0 },
    { "compared-kinds": chosen = [] },
  ) {
    measureHash(report);
    for (const [kind, start] of KINDS.filter((_kind, at) => chosen.includes(at))) {
      const ofKind: Report = (name, value, unit, params) => report(name, value, unit, { kind, ...params });
      if (keys > 0)
        await withCluster(start, { mode: "quarantine", keys, size }, (members) =>
          measureScans(members, keys, ofKind),
        );
      if (turns === 0) continue;
      await withCluster(start, { mode: "quarantine", keys: SMALL_KEYS, size: 3 }, (on) =>
        withCluster(start, { mode: "off", keys: SMALL_KEYS, size: 3 }, (off) =>
          measureWrites(on, off, turns, ofKind),
        ),
      );
    }
  },
};

/** An incremental digest would pay this twice for every write, and the checksum of a durable machine pays it once. */
function measureHash(report: Report): void {
  const count = 200_000;
  let hash = 0;
  const startedMs = cpuMs();
  for (let at = 0; at < count; at += 1) hash = hash32(VALUE, hash32("key/000000000000", hash));
  report("hash of one record", (1_000 * (cpuMs() - startedMs)) / count, "µs");
}

async function measureScans(members: readonly Member[], keys: number, report: Report): Promise<void> {
  const leader = await leaderOf(members);
  const scans = (): number => members.reduce((sum, { node }) => sum + node.metrics.counters.comparisons, 0);
  // Lets the state reach the disk, which the first scan would otherwise pay for.
  await sleep(SETTLE_MS);
  const takeLongestTurn = watchTurns(() => {});
  const [startedMs, scansBefore] = [cpuMs(), scans()];
  const compared = leader.node.compareStates(LONG);
  let longestWriteMs = 0;
  do {
    const sentMs = performance.now();
    await leader.write(0, 1);
    longestWriteMs = Math.max(longestWriteMs, performance.now() - sentMs);
    await sleep(PROBE_MS);
  } while (scans() < scansBefore + members.length);
  await compared;
  report("scan, CPU time of one node", (cpuMs() - startedMs) / members.length, "ms", { keys });
  report("scan, longest turn", takeLongestTurn().cpuMs, "ms", { keys });
  report("scan, longest write", longestWriteMs, "ms", { keys });
  const changed = members.find((member) => member !== leader);
  if (changed?.changeHandler === undefined) return;
  changed.changeHandler();
  await leader.write(0, 1);
  const writtenMs = performance.now();
  while (!changed.node.isQuarantined) await sleep(10);
  report("changed handler is found after", (performance.now() - writtenMs) / 1_000, "s", { keys });
}

async function measureWrites(
  on: readonly Member[],
  off: readonly Member[],
  turns: number,
  report: Report,
): Promise<void> {
  const cpuPerWrite = async (members: readonly Member[]): Promise<number> => {
    const leader = await leaderOf(members);
    const [startedMs, untilMs] = [cpuMs(), performance.now() + TURN_MS];
    let writes = 0;
    await inParallel(async () => {
      while (performance.now() < untilMs) await leader.write(writes++ % SMALL_KEYS, 1);
    });
    return (1_000 * (cpuMs() - startedMs)) / writes;
  };
  const costs = { on: [await cpuPerWrite(on)], off: [await cpuPerWrite(off)] };
  for (let turn = 0; turn < turns; turn += 1) {
    costs.on[turn] = await cpuPerWrite(on);
    costs.off[turn] = await cpuPerWrite(off);
  }
  for (const [comparison, values] of Object.entries(costs))
    report("CPU time of a write", median(values), "µs", { comparison });
}

async function withCluster(
  start: Start,
  { mode, keys, size }: ComparisonOptions & { readonly keys: number; readonly size: number },
  work: (members: readonly Member[]) => Promise<void>,
): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "comparison-bench-"));
  const members = (await findFreePorts(HOST, size)).map((port, at) => ({
    id: at + 1,
    address: `${HOST}:${port}`,
  }));
  // Long ticks keep the leader while the three nodes fill their states on one thread.
  const common = { clusterId: "bench", members, comparison: { mode }, tickIntervalMs: 300 };
  const started = await Promise.all(
    members.map(({ id, address }) =>
      start({ ...common, id, listen: address, dataDir: join(dir, String(id)) }),
    ),
  );
  try {
    const leader = await leaderOf(started);
    let filled = 0;
    await inParallel(async () => {
      for (let first = filled; first < keys; first = filled) {
        filled += KEYS_PER_FILL;
        await leader.write(first, KEYS_PER_FILL);
      }
    });
    await work(started);
  } finally {
    await Promise.all(started.map((member) => member.close()));
    await rm(dir, { recursive: true, force: true });
  }
}

async function leaderOf(members: readonly Member[]): Promise<Member> {
  for (; ; await sleep(100)) {
    const leader = members.find(({ node }) => node.isLeader);
    if (leader !== undefined) return leader;
  }
}

async function inParallel(work: () => Promise<void>): Promise<void> {
  await Promise.all(Array.from({ length: WRITERS }, work));
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}
