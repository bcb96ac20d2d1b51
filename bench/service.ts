// Measures a placement center that embeds a node: its calls beside the same service on etcd and PostgreSQL, and what a large state does to it.

import { spawnSync } from "node:child_process";
import { type Benchmark, byPosition } from "./report.js";
import { compareCalls } from "./service/calls.js";
import { measureExample } from "./service/example.js";
import { measureLargeState, measureScan, STEPS } from "./service/large-state.js";
import type { Kind, MachineKind, Peer } from "./service/model.js";
import { POSTGRES_PROGRAMS } from "./service/postgres-cluster.js";
import { Processes } from "./service/processes.js";
import { measureReshaping } from "./service/reshape.js";

const PARTS = ["calls", "scan", ...STEPS, "example", "reshape"] as const;
const KINDS: readonly MachineKind[] = ["memory", "tables", "database"];
const PEERS = [
  { peer: "etcd", programs: ["etcd"], source: "Debian's package etcd-server has it" },
  {
    peer: "postgres",
    programs: POSTGRES_PROGRAMS,
    source: "install postgresql from conda-forge, or from Debian and add /usr/lib/postgresql/VERSION/bin",
  },
] as const;

export const service: Benchmark = {
  title:
    "a placement center as a database and as its remote client, on a machine in memory, on tables, on etcd and on PostgreSQL",
  options: {
    partitions: { text: "size of the large state; calls and scans use a tenth of it", default: 1_000_000 },
    seconds: { text: "duration of each turn of calls", default: 2 },
    alone: { text: "1: skip etcd and PostgreSQL", default: 0 },
  },
  lists: { parts: byPosition(PARTS), machines: byPosition(KINDS) },
  async run(report, note, { partitions = 0, seconds = 0, alone }, lists) {
    const parts = PARTS.filter((_, at) => lists["parts"]?.includes(at + 1));
    const machines = KINDS.filter((_, at) => lists["machines"]?.includes(at + 1));
    const steps = STEPS.filter((step) => parts.includes(step));
    const tenth = Math.ceil(partitions / 10);
    const run = (title: string, work: (processes: Processes) => Promise<void>): Promise<void> => {
      note(title);
      return Processes.with(work);
    };

    if (parts.includes("calls")) {
      const kinds: Kind[] = [...(alone === 1 ? [] : findPeers(note)), ...machines];
      if (machines.includes("database")) kinds.push("remote");
      await run(`calls: ${kinds.join(", ")}`, (processes) =>
        compareCalls(processes, kinds, tenth, seconds, report),
      );
    }
    const migrationMs = new Map<MachineKind, number | undefined>();
    for (const kind of machines) {
      // A database has no migrations.
      const ownSteps = steps.filter((step) => kind !== "database" || step !== "migration");
      if (parts.includes("scan"))
        await run(`scan: ${kind}`, (processes) => measureScan(processes, kind, tenth, report));
      if (ownSteps.length > 0)
        await run(`large state: ${kind}`, async (processes) => {
          migrationMs.set(kind, await measureLargeState(processes, kind, partitions, ownSteps, report));
        });
    }
    if (parts.includes("reshape"))
      await run("new releases of a database", (processes) =>
        measureReshaping(processes, partitions, migrationMs.get("tables"), report),
      );
    if (parts.includes("example"))
      await run("the example", (processes) => measureExample(processes, partitions, report));
  },
};

/** Notes the version of each peer, or why it is left out. */
function findPeers(note: (text: string) => void): Peer[] {
  const peers: Peer[] = [];
  for (const { peer, programs, source } of PEERS) {
    const results = programs.map((program) => spawnSync(program, ["--version"], { encoding: "utf8" }));
    const missing = programs.filter((_, at) => results[at]?.status !== 0);
    if (missing.length > 0) {
      note(`${peer} is left out, because the PATH lacks ${missing.join(", ")}: ${source}`);
    } else {
      note(results[0]?.stdout.split("\n")[0] ?? peer);
      peers.push(peer);
    }
  }
  return peers;
}
