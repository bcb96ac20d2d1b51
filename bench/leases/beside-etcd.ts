// Measures what renewals cost the nodes, and how soon the rows of dead holders are gone.

import { setTimeout as sleep } from "node:timers/promises";
import type { BenchProcess } from "../bench-process.js";
import { median, type Report } from "../report.js";
import { durationOf } from "../service/load.js";
import { Processes } from "../service/processes.js";
import type { Kind } from "../views/clients.js";
import { cpuMsOf, type Server, startServers } from "../views/servers.js";
import type { ClientSettings } from "./clients.js";
import type { HolderCalls, Sizes } from "./holders.js";
import { TTL_MS } from "./node.js";

interface Contender {
  readonly kind: Kind;
  readonly servers: readonly Server[];
  readonly holders: BenchProcess<HolderCalls>;
}

const ONE_HOLDER: Sizes = { clients: 1, leases: 1 };

/** The speed of a machine drifts, so both products are measured at the same time. */
export function measureCpu(
  kinds: readonly Kind[],
  sizes: Sizes,
  turns: number,
  report: Report,
): Promise<void> {
  return withContenders(kinds, async (all) => {
    for (const { holders } of all) await holders.call("hold", sizes);
    // The renewals drift apart, and the compiler warms up.
    await sleep(TTL_MS);
    const [etcd, database] = await Promise.all(
      all.map(async ({ kind, servers, holders }) => {
        const [percent, ofClients] = await Promise.all([
          medianOf(turns, () => cpuPercentOf(servers)),
          medianOf(turns, () => cpuPercentOf([holders])),
        ]);
        report("expired", sizes.leases - (await holders.call("count", {})), "count", { kind, ...sizes });
        report("cpu-of-clients", ofClients, "% of a core", { kind, ...sizes });
        report("cpu", percent, "% of a core", { kind, ...sizes });
        return percent;
      }),
    );
    if (etcd !== undefined && database !== undefined)
      report("cpu-ratio", database / etcd, "of etcd's", sizes);
  });
}

/** The holders die as soon as the last one has its lease, so its TTL counts from then. */
export function measureExpiry(kinds: readonly Kind[], sizes: Sizes, report: Report): Promise<void> {
  const expire = async ({ kind, holders }: Contender, dying: Sizes): Promise<void> => {
    await holders.call("hold", dying);
    report("expired", dying.leases - (await holders.call("count", {})), "count", { kind, ...dying });
    report("gone-after-ttl", await holders.call("die", {}), "ms", { kind, ...dying });
  };
  return withContenders(kinds, async (all) => {
    // Many expiries keep the machine busy, so the products take turns.
    for (const contender of all) await expire(contender, sizes);
    await Promise.all(all.map((contender) => expire(contender, ONE_HOLDER)));
  });
}

function withContenders(
  kinds: readonly Kind[],
  work: (all: readonly Contender[]) => Promise<void>,
): Promise<void> {
  return Processes.with(async (processes) => {
    const all: Contender[] = [];
    for (const kind of kinds) {
      const servers = await startServers(processes, kind, "runLeasesNode");
      const settings: ClientSettings = {
        id: 0,
        port: 0,
        kind,
        endpoints: servers.map(({ address }) => address),
      };
      all.push({ kind, servers, holders: await processes.child("runLeaseHolders", settings) });
    }
    await work(all);
  });
}

async function cpuPercentOf(processes: readonly Pick<Server, "pid">[]): Promise<number> {
  const cpuMs = cpuMsOf(processes);
  const elapsedMs = await durationOf(() => sleep(TTL_MS));
  return (100 * (cpuMsOf(processes) - cpuMs)) / elapsedMs;
}

async function medianOf(turns: number, measure: () => Promise<number>): Promise<number> {
  const samples: number[] = [];
  while (samples.length < turns) samples.push(await measure());
  return median(samples);
}
