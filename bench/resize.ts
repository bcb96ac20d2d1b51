// Measures how long it takes to grow, repair and shrink a cluster of many groups, and what that does to writes.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freeAddresses } from "./node/cluster.js";
import { projectRoot, requireBuild } from "./placement/nodes.js";
import type { Benchmark } from "./report.js";
import { runScenario, type StepResult } from "./resize/scenario.js";

export const resize: Benchmark = {
  title:
    "three processes with many groups grow to five, replace a lost one, and shrink to three, under writes",
  options: {
    groups: { text: "number of groups", default: 1_000 },
    parallel: { text: "number of groups to move concurrently", default: 64 },
  },
  async run(report, _note, { groups = 0, parallel = 0 }) {
    requireBuild();
    const root = projectRoot();
    const folder = await mkdtemp(join(tmpdir(), "raft-node-bench-"));
    const params = { groups, parallel };
    const onStep = ({ name, seconds, replicas, writesMs }: StepResult): void => {
      report(name, seconds, "s", params);
      const p99 = writesMs.toSorted((a, b) => a - b)[Math.floor(writesMs.length * 0.99)];
      if (p99 !== undefined) report(`${name}-write-p99`, p99, "ms", params);
      if (name !== "rebalance") return;
      const counts = Object.values(replicas);
      report("rebalance-most-to-even", Math.max(...counts) / ((3 * groups) / counts.length), "x", params);
    };
    try {
      const addresses = await freeAddresses(6);
      const { acknowledged, lost } = await runScenario({ root, folder, addresses, groups, parallel, onStep });
      report("writes-acknowledged", acknowledged, "", params);
      report("writes-lost", lost.length, "", params);
    } finally {
      await rm(folder, { recursive: true, force: true });
    }
  },
};
