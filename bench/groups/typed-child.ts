// A process whose groups run a typed machine. It writes to random groups at a fixed rate, whether they respond or not.

import { defineMachine } from "../../src/index.js";
import { BOOTSTRAP_TERM } from "../../src/raft/runtime/membership/membership.js";
import { startRaftHost } from "../../src/start/start-raft-host.js";
import { forEachConcurrently } from "../../src/util/for-each-concurrently.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { sleep } from "../node/cluster.js";
import type { HostSettings, TypedHostCalls, WriteOutcomes } from "./calls.js";

const CONCURRENT_GROUPS = 64;
const SEND_INTERVAL_MS = 5;

export async function runTypedGroupHost(): Promise<void> {
  const { dataDir, id, port, members } = ownSettings<HostSettings>();
  const machine = defineMachine({
    initial: () => ({ n: 0 }),
    commands: { add: { apply: (state) => ++state.n } },
  });
  const listen = `127.0.0.1:${port}`;
  const host = await startRaftHost({ dataDir, id, clusterId: "bench", listen, machine, peers: members });
  const write = (group: number): Promise<number> =>
    host.group(group)?.commands.add() ?? Promise.reject(new Error(`group ${group} is not open`));
  let isWriting = false;
  serveCalls<TypedHostCalls>({
    createGroups: ({ count }) => forEachGroup(count, (group) => host.createGroup({ id: group, members })),
    writeToEach: ({ count }) => forEachGroup(count, write),
    write: ({ rate, groups }) => {
      isWriting = true;
      return sendAtRate(
        rate,
        () => isWriting,
        () => write(1 + Math.floor(Math.random() * groups)),
      );
    },
    stopWriting: async () => {
      isWriting = false;
    },
    counts: async () => {
      const { user, system } = process.cpuUsage();
      const groups = host.groups();
      return {
        cpuSeconds: (user + system) / 1e6,
        led: groups.filter(({ isLeader }) => isLeader).length,
        withoutLeader: groups.filter(({ leaderId }) => leaderId === undefined).length,
        terms: groups.reduce((sum, { term }) => sum + Number(term - BOOTSTRAP_TERM), 0),
      };
    },
    close: () => host.close(),
  });
}

function forEachGroup(count: number, work: (id: number) => Promise<unknown>): Promise<void> {
  const ids = Array.from({ length: count }, (_, at) => at + 1);
  return forEachConcurrently(ids, CONCURRENT_GROUPS, async (id) => void (await work(id)));
}

/** A latency counts from the time at which the write was due, so a stall of this process does not hide it. */
async function sendAtRate(
  rate: number,
  goesOn: () => boolean,
  send: () => Promise<unknown>,
): Promise<WriteOutcomes> {
  const writes: Promise<number>[] = [];
  let failed = 0;
  const timed = async (sinceMs: number): Promise<number> => {
    await send().catch(() => failed++);
    return performance.now() - sinceMs;
  };
  for (let dueMs = performance.now(); goesOn(); await sleep(SEND_INTERVAL_MS)) {
    for (const nowMs = performance.now(); dueMs < nowMs; dueMs += 1_000 / rate) writes.push(timed(dueMs));
  }
  const latencies = (await Promise.all(writes)).sort((a, b) => a - b);
  const quantile = (share: number): number => latencies[Math.floor(share * latencies.length)] ?? 0;
  return { sent: writes.length, failed, p50Ms: quantile(0.5), p99Ms: quantile(0.99) };
}
