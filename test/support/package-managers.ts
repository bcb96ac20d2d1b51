// Runs Yarn and pnpm with their default settings, apart from the registry and the certificates, which are those of npm.

import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { npm } from "./npm-project.js";
import { PROJECT_ROOT } from "./source-files.js";
import { temporaryFolder } from "./temporary-folder.js";

const PACKAGES = { yarn: "@yarnpkg/cli-dist@4.19.0", pnpm: "pnpm@10.34.11" } as const;
const TIMEOUT_MS = 300_000;

/** Installs a package manager until the test ends, and returns a function that runs it in `project` and returns its output. */
export function packageManager(name: keyof typeof PACKAGES, project: string): (...words: string[]) => string {
  const home = temporaryFolder();
  npm(
    home,
    "install",
    "--prefix",
    home,
    "--no-audit",
    "--ignore-scripts",
    "--prefer-offline",
    PACKAGES[name],
  );
  const { registry, cafile }: { registry: string; cafile: string | null } = JSON.parse(
    npm(PROJECT_ROOT, "config", "list", "--json"),
  );
  const env = {
    ...process.env,
    NODE_PATH: "",
    NODE_OPTIONS: "",
    NODE_EXTRA_CA_CERTS: process.env["MACHINE_CA_CERTS"],
    // pnpm reads npm's settings itself.
    npm_config_store_dir: join(home, "store"),
    npm_config_cache_dir: join(home, "cache"),
    npm_config_update_notifier: "false",
    YARN_NPM_REGISTRY_SERVER: registry,
    YARN_UNSAFE_HTTP_WHITELIST: new URL(registry).hostname,
    YARN_HTTPS_CA_FILE_PATH: cafile ?? undefined,
    YARN_GLOBAL_FOLDER: join(home, "store"),
    YARN_ENABLE_TELEMETRY: "false",
    // Yarn refuses a version in its first day, so the result would depend on when the lock file was updated.
    YARN_NPM_MINIMAL_AGE_GATE: "0",
  };
  const program = join(home, "node_modules", ".bin", name);
  return (...words) =>
    execFileSync(process.execPath, [program, ...words], {
      cwd: project,
      env,
      encoding: "utf8",
      stdio: "pipe",
      timeout: TIMEOUT_MS,
    });
}
