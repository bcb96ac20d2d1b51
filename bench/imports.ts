// Measures the CPU time of importing each entry point in a new process. RAFT_NODE_BASELINE may name a built checkout of another
// version, whose `raft-node` the ratios then refer to.

import { execFileSync } from "node:child_process";
import { projectRoot, requireBuild } from "./placement/nodes.js";
import { type Benchmark, median } from "./report.js";

interface Subject {
  readonly name: string;
  readonly folder: string;
  readonly modules: readonly string[];
  readonly timesMs: number[];
}

const ENTRY_POINTS = ["raft-node", "raft-node/runtime", "raft-node/client", "raft-node/core"];
/** Any program that stores in LMDB and serves Connect loads these. */
const DEPENDENCIES = ["lmdb", "@bufbuild/protobuf", "@connectrpc/connect", "@connectrpc/connect-node"];

const PROGRAM = `
const before = process.cpuUsage();
await Promise.all(process.argv.slice(1).map((module) => import(module)));
const { user, system } = process.cpuUsage(before);
process.stdout.write(String((user + system) / 1000));
`;

export const imports: Benchmark = {
  title: "CPU time of importing each entry point",
  options: { turns: { text: "number of imports of each entry point", default: 15 } },
  run(report, _note, { turns = 0 }) {
    requireBuild();
    const baseline = process.env["RAFT_NODE_BASELINE"];
    const subjects = [
      ...(baseline ? [subject("baseline", ["raft-node"], baseline)] : []),
      ...ENTRY_POINTS.map((name) => subject(name, [name])),
      subject("dependencies", DEPENDENCIES),
    ];
    // The subjects take turns, so that a change in the machine's load affects all alike.
    for (let turn = 0; turn < turns; turn += 1) {
      for (const each of subjects) each.timesMs.push(importCpuMs(each));
    }
    const referenceMs = median(subjects[0]?.timesMs ?? []);
    for (const { name, timesMs } of subjects) {
      report("cpu", median(timesMs), "ms", { import: name });
      report("cpu ratio", median(timesMs) / referenceMs, "x", { import: name });
    }
  },
};

function subject(name: string, modules: readonly string[], folder: string = projectRoot()): Subject {
  return { name, folder, modules, timesMs: [] };
}

function importCpuMs({ folder, modules }: Subject): number {
  const args = ["--input-type=module", "--eval", PROGRAM, ...modules];
  return Number(execFileSync(process.execPath, args, { cwd: folder, encoding: "utf8" }));
}
