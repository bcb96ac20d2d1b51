// Takes the leader out of a cluster, and measures how soon another node takes over.

import type { TakenOver } from "./calls.js";
import { type BenchCluster, measure } from "./cluster.js";

const LOAD_BEFORE = { inFlight: 64, bytes: 256 };
const LOAD_MS = 100;

/** The times from the signal until another node is elected, and until that node has applied a proposal. */
export interface Failover {
  readonly formerLeader: number;
  readonly electedMs: number;
  readonly appliedMs: number;
}

/** Kills or freezes the leader. A frozen one is killed once another node has taken over. */
export async function failOver(cluster: BenchCluster, signal: "SIGKILL" | "SIGSTOP"): Promise<Failover> {
  const leader = await cluster.leader();
  const survivors = cluster.others(leader);
  await measure(leader, LOAD_BEFORE, LOAD_MS);
  for (const survivor of survivors) await cluster.caughtUp(survivor, leader);
  const waiting = survivors.map((one) => one.call("proposeWhenLeading", {}));
  const startedMs = Date.now();
  leader.signal(signal);
  const { ledAtMs, appliedAtMs } = await Promise.any(waiting.map(async (wait) => taken(await wait)));
  await Promise.all(survivors.map((one) => one.call("stopWaiting", {})));
  await Promise.all([leader.kill(), ...waiting]);
  return { formerLeader: leader.id, electedMs: ledAtMs - startedMs, appliedMs: appliedAtMs - startedMs };
}

function taken(outcome: TakenOver | "cancelled"): TakenOver {
  if (outcome === "cancelled") throw new Error("no node took over before the deadline");
  return outcome;
}
