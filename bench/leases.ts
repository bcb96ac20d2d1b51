// Measures the leases of a database: their cost and expiry beside those of etcd, and whether healthy holders keep them.

import { hasEtcd } from "./etcd/cluster.js";
import { measureCpu, measureExpiry } from "./leases/beside-etcd.js";
import { Faults } from "./leases/faults.js";
import type { Sizes } from "./leases/holders.js";
import { type Benchmark, byPosition } from "./report.js";
import { Processes } from "./service/processes.js";
import type { Kind } from "./views/clients.js";

const FAULT_PARTS = ["failures", "overload", "view"] as const;
const PARTS = ["cpu", "expiry", ...FAULT_PARTS] as const;
const SHARED_CLIENTS = 10;

export const leases: Benchmark = {
  title: "holders of leases with a TTL of 10 seconds, on a database and on etcd",
  options: {
    holders: { text: "holders with a client each, or 0 to skip them", default: 1_000 },
    leases: { text: "leases on ten clients, or 0 to skip them", default: 10_000 },
    turns: { text: "measurements of the CPU time, of one TTL each", default: 3 },
    "dead-holders": { text: "holders that die at once", default: 5_000 },
    "command-ms": { text: "duration of a command's handler in the overload", default: 1 },
    "view-rows": { text: "rows of the view that a holder loads", default: 1_000_000 },
  },
  lists: { parts: byPosition(PARTS) },
  async run(report, note, options, lists) {
    const { holders = 0, leases: shared = 0, turns = 0 } = options;
    const { "dead-holders": dead = 0, "command-ms": commandMs = 0, "view-rows": rows = 0 } = options;
    if (Math.min(turns, dead, rows) < 1)
      throw new RangeError("--turns, --dead-holders and --view-rows must be at least 1");
    const parts = PARTS.filter((_, at) => lists["parts"]?.includes(at + 1));
    const kinds: Kind[] = hasEtcd(note) ? ["etcd", "database"] : ["database"];
    if (parts.includes("cpu")) {
      if (holders > 0) await measureCpu(kinds, { clients: holders, leases: holders }, turns, report);
      if (shared > 0) await measureCpu(kinds, onSharedClients(shared), turns, report);
    }
    if (parts.includes("expiry")) await measureExpiry(kinds, onSharedClients(dead), report);
    if (FAULT_PARTS.some((part) => parts.includes(part)))
      await Processes.with(async (processes) => {
        const faults = await Faults.start(processes, report);
        if (parts.includes("failures")) await faults.failNodes();
        if (parts.includes("overload")) await faults.overload(commandMs);
        if (parts.includes("view")) await faults.loadView(rows);
      });
  },
};

function onSharedClients(count: number): Sizes {
  return { clients: Math.min(SHARED_CLIENTS, count), leases: count };
}
