// The time from SIGKILL of the leader's process to the next acknowledged write, as a client sees it.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PlacementClient } from "../src/store/client/client.js";
import { BenchProcess } from "./bench-process.js";
import type { FailoverCalls, FailoverSettings } from "./failover/child.js";
import { freeAddresses, sleep, until } from "./node/cluster.js";
import { leaderOf, requireBuild, withServers } from "./placement/nodes.js";
import { type Benchmark, median, type Params, type Report } from "./report.js";

const PROCESSES = 3;
const WARM_UP_WRITES = 20;
/** A restarted process gets this long to rejoin before the next kill. */
const REST_MS = 2_000;
const PATIENT = { deadlineMs: 30_000 };

type Member = BenchProcess<FailoverCalls>;

export const failover: Benchmark = {
  title: "time from SIGKILL of the leader to the next write: the store, embedded nodes and many groups",
  options: {
    failovers: { text: "number of leaders to kill in each case", default: 7 },
    groups: { text: "number of groups per process", default: 1_000 },
  },
  async run(report, note, { failovers: kills = 0, groups = 0 }) {
    note("the store, through its client");
    reportTimes(report, "store", await storeFailovers(kills), { kills });
    note("embedded nodes, through a survivor");
    await withMembers(0, async (killLeader) => {
      const times = await repeat(kills, () => killLeader(1));
      reportTimes(report, "embedded", times.flat(), { kills });
    });
    note(`${groups} groups, through a survivor`);
    await withMembers(groups, async (killLeader) => {
      const one = await repeat(kills, () => killLeader(1));
      reportTimes(report, "groups-one-written", one.flat(), { kills, groups });
      const all = await repeat(kills, () => killLeader(groups));
      reportTimes(report, "groups-all-written", all.flat(), { kills, groups });
    });
  },
};

function reportTimes(report: Report, name: string, timesMs: readonly number[], params: Params): void {
  report(`${name}-p50`, median(timesMs), "ms", params);
  report(`${name}-max`, Math.max(...timesMs), "ms", params);
}

async function repeat<T>(times: number, run: () => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  while (results.length < times) results.push(await run());
  return results;
}

function storeFailovers(kills: number): Promise<number[]> {
  requireBuild();
  return withServers(PROCESSES, {}, async (servers) => {
    await using client = new PlacementClient({ endpoints: servers.map(({ endpoint }) => endpoint) });
    return await repeat(kills, async () => {
      await sleep(REST_MS);
      await repeat(WARM_UP_WRITES, () => client.set("k", "before", PATIENT));
      const leader = await leaderOf(servers);
      const killedMs = performance.now();
      leader.kill("SIGKILL");
      await leader.stop();
      await client.set("k", "after", PATIENT);
      const tookMs = performance.now() - killedMs;
      await leader.start();
      return tookMs;
    });
  });
}

/** Kills the process that leads most groups, writes to at most `written` of these, and returns the time until each was acknowledged. */
type KillLeader = (written: number) => Promise<number[]>;

async function withMembers(groups: number, work: (killLeader: KillLeader) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "raft-node-bench-"));
  const addresses = await freeAddresses(PROCESSES);
  const members = addresses.map((address, at) => ({ id: at + 1, address }));
  const running = new Map<number, Member>();
  const start = async (id: number): Promise<void> => {
    const port = Number(addresses[id - 1]?.split(":")[1]);
    const settings: FailoverSettings = { id, port, members, groups, dataDir: join(dir, `${id}`) };
    running.set(id, await BenchProcess.start<FailoverCalls>("runFailoverProcess", settings));
  };
  let kills = 0;
  const killLeader: KillLeader = async (written) => {
    const all = [...running.values()];
    const leaders = await settle(all, groups);
    const ledBy = ({ id }: Member): number[] => leaders.flatMap((leader, at) => (leader === id ? at : []));
    const [victim, ...survivors] = all.toSorted((a, b) => ledBy(b).length - ledBy(a).length);
    kills += 1;
    const writer = survivors[kills % survivors.length];
    if (victim === undefined || writer === undefined) throw new Error("at least two processes are required");
    const led = ledBy(victim);
    // Picks different groups each time, because a process does not notify all its groups at once.
    const from = (kills * 101) % led.length;
    const positions = [...led.slice(from), ...led.slice(0, from)].slice(0, written);
    const killedMs = Date.now();
    await victim.kill();
    const acknowledgedMs = await writer.call("write", { positions });
    await start(victim.id);
    return acknowledgedMs.map((ms) => ms - killedMs);
  };
  try {
    await Promise.all(members.map(({ id }) => start(id)));
    await work(killLeader);
  } finally {
    await Promise.all([...running.values()].map((member) => member.kill()));
    await rm(dir, { recursive: true, force: true });
  }
}

/** Waits until every process has written and knows all leaders, and hosted groups sleep. Returns the leaders. */
async function settle(members: readonly Member[], groups: number): Promise<readonly number[]> {
  let leaders: readonly number[] = [];
  for (const member of members) {
    await repeat(WARM_UP_WRITES, () => member.call("write", { positions: [0] }));
  }
  await sleep(REST_MS);
  for (const member of members) {
    await until("all groups to elect a leader and sleep", async () => {
      leaders = await member.call("leaders", {});
      return !leaders.includes(0) && (groups === 0 || (await member.call("awake", {})) === 0);
    });
  }
  return leaders;
}
