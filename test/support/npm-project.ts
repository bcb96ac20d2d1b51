// An empty project outside the checkout, into which npm installs the package as a user would. The cache that `npm ci` filled is
// enough: npm uses the network only for what is missing there.

import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readText } from "./source-files.js";

interface Lock {
  readonly packages: Readonly<Record<string, { readonly version: string; readonly dev?: boolean }>>;
}

export class NpmProject {
  readonly folder = mkdtempSync(join(tmpdir(), "raft-node-project-"));

  constructor(type: "module" | "commonjs") {
    const about = { name: "project", version: "1.0.0" };
    writeFileSync(join(this.folder, "package.json"), JSON.stringify({ ...about, private: true, type }));
    // The cache has the versions of the lock file. Without a lock file, npm would look up the newest ones.
    const lock: Lock = JSON.parse(readText("package-lock.json"));
    const used = Object.entries(lock.packages).filter(([path, { dev }]) => path !== "" && dev !== true);
    const packages = { "": about, ...Object.fromEntries(used) };
    const text = JSON.stringify({ ...about, lockfileVersion: 3, requires: true, packages });
    writeFileSync(join(this.folder, "package-lock.json"), text);
  }

  /** Runs `npm install <spec>`. */
  install(spec: string): void {
    npm(this.folder, "install", "--no-audit", "--no-fund", "--prefer-offline", spec);
  }

  write(name: string, text: string): void {
    writeFileSync(join(this.folder, name), text);
  }

  /** Runs Node.js in the project and returns its output. On failure, the error contains the output. */
  node(...words: readonly string[]): string {
    return this.#run(process.execPath, words);
  }

  /** Runs the installed CLI and returns its output. */
  command(...words: readonly string[]): string {
    return this.#run(join(this.folder, "node_modules", ".bin", "placement-center"), words);
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true });
  }

  #run(program: string, words: readonly string[]): string {
    const env = { ...process.env, NODE_PATH: "", NODE_OPTIONS: "" };
    return execFileSync(program, words, { cwd: this.folder, encoding: "utf8", env });
  }
}

/** Returns the version of each package that the lock file has only once. */
export function lockedVersions(): Readonly<Record<string, string>> {
  const lock: Lock = JSON.parse(readText("package-lock.json"));
  const all = Object.entries(lock.packages).map(([path, { version }]) => [
    path.split("node_modules/").at(-1),
    version,
  ]);
  return Object.fromEntries(
    all.filter(([name]) => name !== "" && all.filter(([other]) => other === name).length === 1),
  );
}

/** Runs npm and returns its output. */
export function npm(folder: string, ...words: readonly string[]): string {
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: process.env["MACHINE_CA_CERTS"] };
  return execFileSync("npm", words, {
    cwd: folder,
    env,
    encoding: "utf8",
    stdio: ["ignore", "pipe", "pipe"],
  });
}
