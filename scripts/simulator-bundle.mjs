// Builds the simulator: the production code with simulated replacements for LMDB, files and HTTP/2, and optionally with one file
// patched.

import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { inProject, read, root } from "./checkout.mjs";
import { bundleProgram } from "./program-bundle.mjs";

/** The product's clients have no injectable clock, and use globals. */
const CLIENT_PARTS = [
  "src/client/",
  "src/store/client/",
  "src/database/client/",
  "src/database/protocol/leases/",
  "src/protocol/lease-holder.ts",
];

/** Each row names the importing folder or file, the imported file or module, and its simulated replacement. */
const SIMULATED = [
  ["src/", "src/raft/core/json-view.ts", "plain-views.ts"],
  ["src/raft/storage/", "src/raft/storage/log/loading/open-log.ts", "disk/open-log.ts"],
  ["src/raft/storage/", "src/raft/storage/lmdb/lmdb-verify.ts", "disk/lmdb-verify.ts"],
  ["src/raft/storage/log/loading/load-log.ts", "src/raft/storage/lmdb/lmdb-file.ts", "disk/lmdb-verify.ts"],
  [
    "src/raft/storage/log/loading/load-log.ts",
    "src/raft/storage/log/loading/lost-batch.ts",
    "disk/lmdb-verify.ts",
  ],
  [
    "src/raft/storage/log/compaction/log-rewrite.ts",
    "src/raft/storage/log/environment.ts",
    "disk/environment.ts",
  ],
  [
    "src/raft/storage/log/compaction/log-rewrite.ts",
    "src/raft/storage/storage-files.ts",
    "disk/log-files.ts",
  ],
  ["src/raft/storage/lmdb/copy-and-swap.ts", "src/raft/storage/storage-files.ts", "disk/log-files.ts"],
  ["src/raft/storage/lmdb/copy-and-swap.ts", "node:fs/promises", "disk/log-files.ts"],
  ["src/raft/storage/log/compaction/log-rewrite.ts", "node:timers/promises", "history-clock.ts"],
  ["src/raft/storage/space-guard.ts", "node:fs/promises", "disk/files.ts"],
  ["src/database/views/", "src/database/views/view-limits.ts", "database/views/limits.ts"],
  ["src/testing/cluster/", "src/testing/cluster/test-leases.ts", "database/leases/sources.ts"],
  ["src/admin/backup/", "src/raft/storage/snapshots/snapshot-files.ts", "disk/snapshots.ts"],
  ["src/store/kv/", "src/store/kv/disk/kv-store.ts", "disk/kv-store.ts"],
  ...CLIENT_PARTS.flatMap((part) => [
    [part, "src/util/system-clock.ts", "client/environment.ts"],
    [part, "node:crypto", "client/environment.ts"],
  ]),
  ["src/store/kv/", "src/raft/storage/storage-files.ts", "disk/files.ts"],
  ["src/store/kv/", "src/raft/storage/folder-lock.ts", "disk/files.ts"],
  ["src/store/kv/", "node:fs/promises", "disk/files.ts"],
  ["src/store/kv/", "node:fs", "disk/files.ts"],
  ["src/store/kv/", "node:crypto", "seeded-crypto.ts"],
  ["src/store/kv/", "src/store/kv/kv-limits.ts", "session-limits.ts"],
  ["src/store/kv/", "src/util/system-clock.ts", "history-clock.ts"],
  ["src/server/host/groups/", "src/server/group/open-group.ts", "hosted/environment.ts"],
  ["src/server/host/groups/", "src/server/process/host-folder.ts", "hosted/environment.ts"],
  ["src/server/host/groups/", "src/server/process/listeners.ts", "hosted/environment.ts"],
  ["src/server/host/groups/", "src/server/host/groups/child-id.ts", "hosted/environment.ts"],
  ["src/server/host/groups/", "node:fs/promises", "hosted/environment.ts"],
  ["src/server/host/groups/", "node:fs", "hosted/environment.ts"],
  ["src/server/", "src/raft/storage/storage-files.ts", "disk/files.ts"],
  ["src/server/", "node:fs/promises", "disk/texts.ts"],
  ["src/server/", "node:crypto", "disk/texts.ts"],
];

/** Filters the paths for which esbuild calls a plugin. Calls for all files would take most of the time. */
function anyOf(parts) {
  return new RegExp(parts.join("|").replaceAll("/", "."));
}

function simulatedModules() {
  // Without this check, a moved file would silently stop being replaced.
  const missing = SIMULATED.flat().filter((path) => path.startsWith("src/") && !existsSync(join(root, path)));
  if (missing.length > 0) throw new Error(`the simulator replaces files that do not exist: ${missing}`);
  const filter = anyOf(SIMULATED.map(([, name]) => basename(name, ".ts")));
  return {
    name: "simulated-modules",
    setup(building) {
      building.onResolve({ filter }, ({ path, importer }) => {
        const from = inProject(importer);
        const imported = path.startsWith(".")
          ? inProject(join(dirname(importer), path)).replace(/\.js$/, ".ts")
          : path;
        const found = SIMULATED.find(([importers, name]) => from.startsWith(importers) && name === imported);
        return found && { path: join(root, "test", "programs", "simulation", found[2]) };
      });
    },
  };
}

const CLIENT_GLOBALS = `import { clearTimeout, Date, performance, setTimeout } from ${JSON.stringify(
  join(root, "test", "programs", "simulation", "client", "environment.ts"),
)};`;

/** Applies the optional file replacement, and injects simulated globals into the client's files. */
function changedFiles(replaced) {
  const filter = anyOf(CLIENT_PARTS.concat(replaced?.path ?? []));
  return {
    name: "changed-files",
    setup(building) {
      building.onLoad({ filter }, ({ path }) => {
        const name = inProject(path);
        const contents = name === replaced?.path ? replaced.contents : undefined;
        const isClient = CLIENT_PARTS.some((part) => name.startsWith(part));
        if (!isClient) return contents && { contents, loader: "ts" };
        return { contents: `${CLIENT_GLOBALS} ${contents ?? read(name)}`, loader: "ts" };
      });
    },
  };
}

/**
 * Bundles `entry` of test/programs/simulation and returns the path of the bundle.
 * @param {{ entry: string, outfile: string, replaced?: { path: string, contents: string } }} options
 */
export function bundleSimulator({ entry, outfile, replaced }) {
  const plugins = [simulatedModules(), changedFiles(replaced)];
  return bundleProgram(`test/programs/simulation/${entry}`, outfile, { plugins });
}
