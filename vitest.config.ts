// Seven test projects, which run in sequence. `npm test` runs the first two: unit tests, and components on real disks and sockets.
// `npm run check` adds costly unit tests, whole clusters, separate processes, a browser and long searches. Tests wait for disks,
// sockets and timers, so there are more workers than a small machine has cores. Few projects keep the total small, because each
// worker loads and compiles the sources again.

import { fileURLToPath } from "node:url";
import { defineConfig, type Plugin } from "vitest/config";
import { BaseSequencer, type TestSpecification } from "vitest/node";

const LONG = "test/**/*.long.test.ts";
const PROCESSES = "test/e2e/**/*.test.ts";
const BROWSER = "test/browser/**/*.test.ts";
/** These unit tests render pages, collect garbage or run large models. */
const COSTLY_UNIT = [
  "test/{console,playground}/**/*.test.ts",
  "test/core/raft/role-message-matrix.test.ts",
  "test/machine/{durable-state,memory-state,migrations}.test.ts",
  "test/node/{health/disk-lag,requests/calls,requests/entry-calls}.test.ts",
  "test/placement/client/{faults,lock}.test.ts",
];
/** These files start real nodes for each test, or repeat a costly task many times. */
const CLUSTER = [
  "test/embed/running/*.test.ts",
  "test/embed/{host-options,hosted-groups,renewed-files}.test.ts",
  "test/{admin/hosts/planner,deploy,foreign-member,node/storm}.test.ts",
  "test/core/{aliasing/*,pairs/pairs,raft/storm}.test.ts",
  "test/transport/{group-storm,host-transport,processes,snapshots/*,wire/*}.test.ts",
  "test/testing/simulate*.test.ts",
  "test/placement/*.test.ts",
  "test/placement/etcd/**/*.test.ts",
  "test/placement/kv/kv-{equal-states,key-uses,sessions,shared-limits}.test.ts",
  "test/placement/kv/commands/kv-{delete-range,txn-limits}.test.ts",
  "test/placement/kv/{disk,history,leases,ranges}/*.test.ts",
  "test/placement/users/{logins,passwords,users}.test.ts",
  "test/services/*.test.ts",
  "test/services/{leader,membership,monitoring}/*.test.ts",
  "test/backup/*.test.ts",
  "test/cli/**/*.test.ts",
  "test/rpc/{exchange/exchange-concurrency,exchange/exchange-raw,listeners/*}.test.ts",
  "test/storage/{awaited-operations,failed-operations,folder-lock,refused-folders}.test.ts",
  "test/storage/{lmdb/lmdb-durability,snapshots/*,tools/*}.test.ts",
  "test/storage/log/{file-compaction,group-logs,log-file,log-model,long-read}.test.ts",
];
const INTEGRATION = [
  "test/{admin,rpc,services,simulation,storage,transport}/**/*.test.ts",
  "test/placement/{kv,users}/**/*.test.ts",
  "test/{core,node}/{aliasing,pairs}/*.test.ts",
  "test/testing.test.ts",
];

/** All but the unit tests run the build in dist/. */
const BUILT = { globalSetup: "test/global-setup.ts", server: { deps: { external: [/\/dist\/.*\.js$/] } } };
/** Every core is busy with tests, so garbage is collected less often and without extra threads. Sizes are in MiB. */
const CHEAP_GC = [
  "--min-semi-space-size=32",
  "--initial-old-space-size=512",
  "--max-semi-space-size=32",
  "--single-threaded-gc",
];
/** Starting a process and loading all modules for each file would take longer than most of these tests. */
const IN_PROCESS = { isolate: false, execArgv: CHEAP_GC };
/** The timeouts only catch hangs, so that a busy machine does not fail a test. */
const PATIENCE_MS = { testTimeout: 480_000, hookTimeout: 480_000, expect: { poll: { timeout: 60_000 } } };

/** The sources that dist/ has as modules of their own. The entry points, the command and the pages are bundled. */
const COMPILED_SOURCE =
  /^src\/(?!cli\/|console\/|playground\/|(?:index|advanced|client|testing|core\/index)\.ts)(.*)\.ts$/;

/** Resolves sources to their files in dist/. Node.js loads those itself, and runs them faster than Vitest's transformed modules. */
const compiledSources: Plugin = {
  name: "compiled-sources",
  enforce: "pre",
  async resolveId(specifier, importer) {
    const resolved = await this.resolve(specifier, importer);
    const { root } = this.environment.config;
    const [, path] = COMPILED_SOURCE.exec(resolved?.id.replace(`${root}/`, "") ?? "") ?? [];
    return path === undefined ? resolved : `${root}/dist/${path}.js`;
  },
};

interface Project {
  readonly name: string;
  readonly include: string[];
  readonly exclude: string[];
  readonly maxWorkers: number;
  readonly globalSetup?: string;
}

/** Vitest starts with the files that were slowest last time, but has no timings in a new checkout. */
const LONGEST =
  /\/(operations|package|resize|jepsen|cluster\.e2e|etcd-auth|watch|leases|group-logs|simulation|pairs)\.[^/]*test\.ts$/;

class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files);
    const isLong = ({ moduleId }: TestSpecification) => LONGEST.test(moduleId);
    return [...sorted.filter(isLong), ...sorted.filter((file) => !isLong(file))];
  }
}

function inThisOrder(...projects: readonly Project[]) {
  return projects.map((test, groupOrder) => ({
    extends: true as const,
    plugins: test.globalSetup === undefined ? [] : [compiledSources],
    test: { ...test, sequence: { groupOrder } },
  }));
}

export default defineConfig({
  // The examples import the package by name, as users do.
  resolve: {
    alias: {
      "raft-node/advanced": fileURLToPath(new URL("src/advanced.ts", import.meta.url)),
      "raft-node/client": fileURLToPath(new URL("src/client.ts", import.meta.url)),
      "raft-node/testing": fileURLToPath(new URL("src/testing.ts", import.meta.url)),
      "raft-node": fileURLToPath(new URL("src/index.ts", import.meta.url)),
    },
  },
  test: {
    ...PATIENCE_MS,
    pool: "forks",
    // Tests create their own authorities, and loading those of the machine slows down the start of every process. Only npm needs them.
    env: { NODE_EXTRA_CA_CERTS: "", MACHINE_CA_CERTS: process.env["NODE_EXTRA_CA_CERTS"] ?? "" },
    setupFiles: ["test/fail-on-warnings.ts"],
    sequence: { sequencer: LongestFirst },
    // Projects share modules, so each file is compiled once instead of once per project and run.
    experimental: { fsModuleCache: true },
    projects: inThisOrder(
      {
        ...IN_PROCESS,
        name: "unit",
        include: ["test/**/*.test.ts"],
        exclude: [LONG, PROCESSES, BROWSER, ...COSTLY_UNIT, ...INTEGRATION, ...CLUSTER],
        maxWorkers: 2,
      },
      {
        ...BUILT,
        ...IN_PROCESS,
        name: "integration",
        include: INTEGRATION,
        exclude: [LONG, ...CLUSTER],
        maxWorkers: 3,
      },
      { ...IN_PROCESS, name: "costly-unit", include: COSTLY_UNIT, exclude: [LONG], maxWorkers: 2 },
      { ...BUILT, ...IN_PROCESS, name: "cluster", include: CLUSTER, exclude: [LONG], maxWorkers: 5 },
      { ...BUILT, name: "e2e", include: [PROCESSES], exclude: [LONG], maxWorkers: 4 },
      { ...BUILT, name: "browser", include: [BROWSER], exclude: [], maxWorkers: 4 },
      { ...BUILT, name: "long", include: [LONG], exclude: [], maxWorkers: 3 },
    ),
  },
});
