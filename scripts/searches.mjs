// The searches among which `npm run search` divides its time. They take turns in rounds of up to a minute or two.

import { propertyTests } from "./vitest-runs.mjs";

const PROPERTY_FILES_PER_ROUND = 10;

/**
 * `share` is a search's weight in the division of time. `command(first, count)` returns the shell command of a round, which tries
 * `count` seeds from `first` on.
 */
export const SEARCHES = {
  simulator: {
    share: 10,
    count: 10,
    command: (first, count) => `npm run simulate -- --from ${first} --seeds ${count}`,
  },
  "own-parts": {
    share: 1,
    count: 60,
    command: (first, count) => `npm run simulate -- --theme own-parts --from ${first} --seeds ${count}`,
  },
  "keyed-writes": {
    share: 1,
    count: 60,
    command: (first, count) => `npm run simulate -- --theme keyed-writes --from ${first} --seeds ${count}`,
  },
  operator: {
    share: 4,
    count: 4,
    command: (first, count) => `npm run test:operator -- --seed ${first} --seeds ${count}`,
  },
  properties: {
    share: 4,
    count: 1,
    command: (seed) => `PROPERTY_SEED=${seed} ${vitest(somePropertyTests(seed).join(" "))}`,
  },
  jepsen: {
    share: 3,
    count: 1,
    // The seed's parity selects the workload, so the size must not follow it.
    command: (seed) => `npm run test:jepsen -- --seed ${seed} --size ${seed % 4 < 2 ? 3 : 5} --minutes 1`,
  },
  fuzzer: { share: 1, count: 1, command: (seed) => `npm run fuzz -- --seed ${seed} --seconds 30` },
  parsers: { share: 1, count: 1, command: (seed) => `npm run fuzz:parsers -- --seed ${seed} --seconds 10` },
  storms: {
    share: 1,
    count: 50,
    command: (first, count) => `STORM_FIRST=${first} STORM_SEEDS=${count} ${vitest("storm.search")}`,
  },
  "ready-loops": {
    share: 1,
    count: 60,
    command: (first, count) => `OWN_LOOP_FIRST=${first} OWN_LOOP_SEEDS=${count} ${vitest("own-loop.costly")}`,
  },
  workloads: {
    share: 1,
    count: 40,
    command: (first, count) =>
      `WORKLOAD_FIRST=${first} WORKLOAD_SEEDS=${count} ${vitest("workloads.search -t seed")}`,
  },
  kills: { share: 1, count: 1, command: (seed) => `npm run test:crash -- --seed ${seed} --kills 100` },
  corruption: {
    share: 1,
    count: 1,
    command: (seed) => `CORRUPTION_SEED=${seed} ${vitest("corruption.long -t seed")}`,
  },
  "power-cuts": {
    share: 1,
    count: 1,
    command: (seed) => `POWER_CUT_SEED=${seed} ${vitest("power-cut.long -t seed")}`,
  },
  "crash-model": {
    share: 2,
    count: 10,
    command: (first, count) =>
      `CRASH_MODEL_FIRST=${first} CRASH_MODEL_SEEDS=${count} ${vitest("crashes.search -t seeds")}`,
  },
  "log-histories": {
    share: 1,
    count: 20,
    command: (first, count) =>
      `LOG_FIRST=${first} LOG_SEEDS=${count} PAGE_REUSE_SEED=${first} ${vitest("histories.costly page-reuse.costly")}`,
  },
  compaction: {
    share: 1,
    count: 12,
    command: (seed) =>
      `GROUPS_SEED=${seed} COMPACTION_SEED=${seed} ${vitest("group-logs.costly file-compaction.costly -t seed")}`,
  },
};

function vitest(args) {
  return `npx vitest run --no-file-parallelism ${args}`;
}

/** All files would take too long for one round. Consecutive seeds go through them in turn. */
function somePropertyTests(seed) {
  const files = propertyTests();
  const rounds = Math.ceil(files.length / PROPERTY_FILES_PER_ROUND);
  return files.filter((_, at) => at % rounds === seed % rounds);
}
