// Measures the durable log with many groups: the cost of spreading writes over them, and the cost of an idle group.

import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { MembershipRecordSchema } from "../src/gen/records/raft_pb.js";
import { newConfState, newHardState, newNormalEntry } from "../src/raft/core/messages.js";
import type { GroupLog } from "../src/raft/storage/group-log.js";
import { GroupLogs } from "../src/raft/storage/group-logs.js";
import { SnapshotFiles } from "../src/raft/storage/snapshots/snapshot-files.js";
import { median, type Report } from "./report.js";

const BYTES = 256;
const IN_FLIGHT = 100;
const QUIET_GROUPS = 1_000;
/** Rounds of writes per turn. The two cases alternate, so that both see the same noise. */
const TURN = 20;
const WARM_UP_TURNS = 20;
const MEMBERS = create(MembershipRecordSchema, {
  confState: newConfState({ voters: [1n, 2n, 3n] }),
  index: 1n,
  addresses: [1n, 2n, 3n].map((id) => ({ id, address: `node-${id}.example:7001` })),
});

interface Opened {
  readonly logs: GroupLogs;
  readonly groups: readonly GroupLog[];
}

async function open(dir: string, groups: number): Promise<Opened> {
  const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
  const logs = await GroupLogs.open({ dir, clusterId: "bench", nodeId: 1n });
  const ids = Array.from({ length: groups }, (_, at) => BigInt(at + 1));
  const opened = ids.map((groupId) => logs.openGroup(groupId, { snapshots, bootstrap: MEMBERS }));
  return { logs, groups: await Promise.all(opened) };
}

/** Issues `IN_FLIGHT` single-entry writes and waits until all are on disk. */
async function round(groups: readonly GroupLog[]): Promise<void> {
  const writes = Array.from({ length: IN_FLIGHT }, (_, at) => {
    const log = groups[at % groups.length];
    if (log === undefined) throw new Error("at least one group is required");
    const index = log.storage.lastIndex() + 1n;
    const entries = [newNormalEntry(1n, index, new Uint8Array(BYTES))];
    return log.append({
      snapshot: undefined,
      entries,
      hardState: newHardState(1n, 1n, index - 1n),
      mustSync: true,
    });
  });
  await Promise.all(writes);
}

async function turn(groups: readonly GroupLog[]): Promise<{ readonly us: number; readonly cpuUs: number }> {
  globalThis.gc?.();
  const before = process.cpuUsage();
  const startedAt = performance.now();
  for (let nth = 0; nth < TURN; nth += 1) await round(groups);
  const writes = TURN * IN_FLIGHT;
  const us = ((performance.now() - startedAt) * 1_000) / writes;
  const { user, system } = process.cpuUsage(before);
  return { us, cpuUs: (user + system) / writes };
}

/** Compares the same number of concurrent writes to one group and to one group each. */
export async function spreadWrites(report: Report, dir: string, turns: number): Promise<void> {
  const one = await open(join(dir, "one"), 1);
  const many = await open(join(dir, "many"), IN_FLIGHT);
  const costs: { readonly alone: number; readonly spread: number; readonly rate: number }[] = [];
  for (let nth = 0; nth < turns + WARM_UP_TURNS; nth += 1) {
    const first = await turn(nth % 2 === 0 ? one.groups : many.groups);
    const second = await turn(nth % 2 === 0 ? many.groups : one.groups);
    const [alone, spread] = nth % 2 === 0 ? [first, second] : [second, first];
    costs.push({ alone: alone.cpuUs, spread: spread.cpuUs, rate: alone.us / spread.us });
  }
  costs.splice(0, WARM_UP_TURNS);
  await one.logs.close();
  await many.logs.close();
  const params = { inFlight: IN_FLIGHT, bytes: BYTES };
  report("write-cpu-us", median(costs.map(({ alone }) => alone)), "us", { ...params, groups: 1 });
  report("write-cpu-us", median(costs.map(({ spread }) => spread)), "us", { ...params, groups: IN_FLIGHT });
  report("spread-cpu-of-one-group", median(costs.map(({ alone, spread }) => spread / alone)), "x", params);
  report("spread-rate-of-one-group", median(costs.map(({ rate }) => rate)), "x", params);
}

function memoryBytes(): number {
  // The memory of buffers is released in the background, and counted as free only after the next collection.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

async function writeShortLogs(dir: string): Promise<void> {
  const { logs, groups } = await open(dir, QUIET_GROUPS);
  for (let nth = 0; nth < 5; nth += 1) {
    for (let at = 0; at < QUIET_GROUPS; at += IN_FLIGHT) await round(groups.slice(at, at + IN_FLIGHT));
  }
  await logs.close();
}

/** Measures the time and memory needed to reopen groups with short logs. */
export async function quietGroups(report: Report, dir: string): Promise<void> {
  await writeShortLogs(dir);
  const bytes = memoryBytes();
  const startedAt = performance.now();
  const { logs } = await open(dir, QUIET_GROUPS);
  const params = { groups: QUIET_GROUPS };
  report("open-groups-ms", performance.now() - startedAt, "ms", params);
  report("quiet-group-kib", (memoryBytes() - bytes) / 1_024 / QUIET_GROUPS, "KiB", params);
  await logs.close();
}
