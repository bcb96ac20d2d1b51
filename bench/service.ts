// Measures a placement center that embeds a node: its calls beside the same service on etcd, and what a large state does to it.

import { spawnSync } from "node:child_process";
import type { Benchmark } from "./report.js";
import { compareCalls } from "./service/calls.js";
import { measureExample } from "./service/example.js";
import { measureLargeState, measureScan, STEPS } from "./service/large-state.js";
import type { Kind, MachineKind } from "./service/model.js";
import { Processes } from "./service/processes.js";
import { measureReshaping } from "./service/reshape.js";

const PARTS = ["calls", "scan", ...STEPS, "example", "reshape"] as const;
const KINDS: readonly MachineKind[] = ["memory", "tables", "database"];

export const service: Benchmark = {
  title: "a placement center as a database, on a machine in memory, on tables, and on etcd",
  options: {
    partitions: { text: "size of the large state; calls and scans use a tenth of it", default: 1_000_000 },
    seconds: { text: "duration of each turn of calls", default: 2 },
    alone: { text: "1: skip etcd", default: 0 },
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
      const hasEtcd = spawnSync("etcd", ["--version"]).error === undefined;
      if (!hasEtcd && alone !== 1) note("etcd is left out, because it is not on the PATH");
      const kinds: Kind[] = hasEtcd && alone !== 1 ? ["etcd", ...machines] : machines;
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

function byPosition(names: readonly string[]): { text: string; default: number[] } {
  return {
    text: names.map((name, at) => `${at + 1}: ${name}`).join(", "),
    default: names.map((_, at) => at + 1),
  };
}
