// The code to mutate, and the tests that must detect the mutants. Mutation testing suits code whose tests need no sockets,
// processes or real time, because thousands of runs then take only minutes.

/**
 * - `notMutated`, `notRun`: files and folders to exclude from `sources` and `tests`.
 * - `env`: shortens long tests, because a surviving mutant runs every test that covers it.
 * - `minScore`: the share of mutants that tests must detect. Without it, every survivor must be explained in survivors.md.
 */
export const PARTS = [
  {
    sources: ["src/raft/core"],
    // This file checks the core from outside in every test, so its bugs are not bugs of the core.
    notMutated: ["src/raft/core/raft/invariants.ts"],
    tests: ["test/raft/core", "test/raft/scenarios"],
    // Starts processes, and does not test the core.
    notRun: ["test/raft/core/datadriven.integration.test.ts"],
    env: { STORM_SEEDS: "8", PROPERTY_RUNS: "200" },
  },
  {
    sources: ["src/raft/runtime"],
    notMutated: [],
    tests: ["test/raft/runtime"],
    // It covers all code, so it would slow down every survivor.
    notRun: ["test/raft/runtime/storm.costly.test.ts"],
    minScore: 0.87,
  },
  {
    sources: ["src/client", "src/database/client", "src/store/client"],
    // It needs real connections.
    notMutated: ["src/client/client-dialer.ts"],
    tests: [
      "test/client",
      "test/database/client",
      "test/store/client",
      "test/database/protocol/values/library-limits.test.ts",
    ],
    notRun: [],
    env: { PROPERTY_RUNS: "20" },
    minScore: 0.76,
  },
  {
    sources: ["src/store/kv"],
    // A mutant of the first two could delete files. The tests for the others are in another folder, or are not run here.
    notMutated: [
      "src/store/kv/disk",
      "src/store/kv/tables",
      "src/store/kv/kv-state-machine.ts",
      "src/store/kv/commands/kv-etcd-check.ts",
      "src/store/kv/commands/kv-etcd-range.ts",
      "src/store/kv/commands/kv-etcd-txn.ts",
      "src/store/kv/commands/command-caller.ts",
      "src/store/kv/commands/permissions.ts",
      "src/store/kv/history/value-arena.ts",
      "src/store/kv/metadata/auth.ts",
      "src/store/kv/metadata/kv-metadata.ts",
      "src/store/kv/kv-write-behind.ts",
      "src/store/kv/kv-key-uses.ts",
      "src/store/kv/service/kv-service.ts",
    ],
    tests: ["test/store/kv"],
    // The first starts processes, and the second needs many runs.
    notRun: ["test/store/kv/disk", "test/store/kv/tables/kv-wire.test.ts"],
    env: { PROPERTY_RUNS: "15" },
    minScore: 0.86,
  },
  {
    sources: ["src/database/engine"],
    // The tests of the first reload modules, and those of the others need real nodes.
    notMutated: [
      "src/database/engine/requests/local-proposal.ts",
      "src/database/engine/operator",
      "src/database/engine/requests/operator-command.ts",
    ],
    tests: [
      "test/database/feed/changes.integration.test.ts",
      "test/database/commands.costly.test.ts",
      "test/database/engine/database.costly.test.ts",
      "test/database/engine/indexes/database-indexes.costly.test.ts",
      "test/database/engine/database-protobuf.costly.test.ts",
      "test/database/engine/database-recipes.costly.test.ts",
      "test/database/engine/upkeep/database-upkeep.costly.test.ts",
      "test/database/move-in/move-in.test.ts",
      "test/database/ledger/retries.costly.test.ts",
      "test/database/rows.integration.test.ts",
      "test/database/shared-time.costly.test.ts",
    ],
    notRun: [],
    env: { PROPERTY_RUNS: "3" },
    minScore: 0.7,
  },
];
