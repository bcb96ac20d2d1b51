// An empty folder outside the checkout, into which npm installs the package as any project has it. What npm has in its
// cache since `npm ci` is enough: the network is asked only where that is gone.

import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readText } from "./source-files.js";

interface Lock {
  readonly packages: Readonly<Record<string, { readonly dev?: boolean }>>;
}

export class NpmProject {
  readonly folder = mkdtempSync(join(tmpdir(), "raft-node-project-"));

  constructor(type: "module" | "commonjs") {
    const about = { name: "project", version: "1.0.0" };
    writeFileSync(join(this.folder, "package.json"), JSON.stringify({ ...about, private: true, type }));
    // The versions of the lock file are those that the cache has; without it npm would ask what the newest are.
    const lock: Lock = JSON.parse(readText("package-lock.json"));
    const used = Object.entries(lock.packages).filter(([path, { dev }]) => path !== "" && dev !== true);
    const packages = { "": about, ...Object.fromEntries(used) };
    const text = JSON.stringify({ ...about, lockfileVersion: 3, requires: true, packages });
    writeFileSync(join(this.folder, "package-lock.json"), text);
  }

  /** `npm install SPEC` */
  install(spec: string): void {
    npm(this.folder, "install", "--no-audit", "--no-fund", "--prefer-offline", spec);
  }

  write(name: string, text: string): void {
    writeFileSync(join(this.folder, name), text);
  }

  /** What Node.js prints there; a failure holds what it printed instead. */
  node(...words: readonly string[]): string {
    return this.#run(process.execPath, words);
  }

  /** What the installed command prints. */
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

/** What npm prints. */
export function npm(folder: string, ...words: readonly string[]): string {
  return execFileSync("npm", words, { cwd: folder, encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
}
