// What is mutated, and which tests have to notice it. It pays for code whose tests need no socket, process or real time: thousands of
// runs then take minutes.

/**
 * - `notMutated`, `notRun`: files and folders of `sources` and `tests` that are left out.
 * - `env`: shortens long tests. A mutant that lives takes every test that comes by it.
 * - `minScore`: the share of the mutants that tests must notice. Without it, each of the others must be explained in survivors.md.
 */
export const PARTS = [
  {
    sources: "src/core",
    // Checks the core from outside in every test, so that its own mistakes are not the core's.
    notMutated: ["src/core/raft/invariants.ts"],
    tests: ["test/core", "test/scenarios"],
    // Starts processes, and does not test the core.
    notRun: ["test/core/datadriven.test.ts"],
    env: { STORM_SEEDS: "5", PROPERTY_RUNS: "200" },
  },
  {
    sources: "src/node",
    notMutated: ["src/node/loop/system-clock.ts"],
    tests: ["test/node"],
    // The first needs Vitest's timers. The others pass all code, so each survivor would wait for them.
    notRun: [
      "test/node/loop/system-clock.test.ts",
      "test/node/pairs/pairs.test.ts",
      "test/node/storm.test.ts",
    ],
    minScore: 0.87,
  },
  {
    sources: "src/placement/client",
    // They need real connections.
    notMutated: ["src/placement/client/credentials.ts", "src/placement/client/idle-connections.ts"],
    tests: ["test/placement/client"],
    notRun: [],
    env: { PROPERTY_RUNS: "20" },
    minScore: 0.76,
  },
  {
    sources: "src/placement/kv",
    // A mutant of the first two could delete files. The tests of the others are elsewhere, or not run here.
    notMutated: [
      "src/placement/kv/disk",
      "src/placement/kv/tables",
      "src/placement/kv/kv-state-machine.ts",
      "src/placement/kv/commands/kv-etcd-check.ts",
      "src/placement/kv/commands/kv-etcd-range.ts",
      "src/placement/kv/commands/kv-etcd-txn.ts",
      "src/placement/kv/commands/kv-wire.ts",
      "src/placement/kv/kv-key-uses.ts",
      "src/placement/kv/kv-service.ts",
    ],
    tests: ["test/placement/kv"],
    // The first start processes, the other needs many runs.
    notRun: ["test/placement/kv/disk", "test/placement/kv/commands/kv-wire.test.ts"],
    env: { PROPERTY_RUNS: "15" },
    minScore: 0.86,
  },
];
