// Installs examples/placement-center, and runs its programs.

import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import type { Transport } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { build } from "esbuild";
import { expect, onTestFailed, onTestFinished } from "vitest";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestProcess } from "../../support/test-process.js";

/** An interpreter with the example's requirements.txt. Without it, the broker in Python is not tested. */
const { EXAMPLE_PYTHON = "" } = process.env;

export type Language = "TypeScript" | "Python";
export const LANGUAGES: readonly Language[] = EXAMPLE_PYTHON ? ["TypeScript", "Python"] : ["TypeScript"];

/** Compiles the example into a project of its own, which uses the built package. */
export async function installExample(checkout = PROJECT_ROOT): Promise<string> {
  const folder = linkedProject(checkout);
  await compile(join(checkout, "examples/placement-center"), ["main", "broker", "gen/placement_pb"], folder);
  return folder;
}

/** Creates an empty project with links to the built package, and to the packages that the examples import. */
export function linkedProject(checkout: string): string {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(checkout, join(folder, "node_modules/raft-node"));
  for (const path of ["node_modules/@bufbuild", "node_modules/@connectrpc", "node_modules/lmdb"])
    symlinkSync(join(checkout, path), join(folder, path));
  return folder;
}

/** Bundles each NAME.ts of `sources` into NAME.mjs of an installed example. */
export async function compile(sources: string, names: string[], folder: string): Promise<void> {
  await build({
    absWorkingDir: sources,
    entryPoints: names.map((out) => ({ in: `./${out}.ts`, out })),
    outdir: folder,
    outExtension: { ".js": ".mjs" },
    bundle: true,
    format: "esm",
    packages: "external",
    tsconfigRaw: {},
  });
}

export function run(
  folder: string,
  args: string[],
  env: NodeJS.ProcessEnv,
  program = process.execPath,
): TestProcess {
  const child = new TestProcess(program, args, { cwd: folder, env });
  onTestFinished(() => child.kill());
  onTestFailed(() => console.log(`--- ${args.at(-1)}\n${child.stdout.slice(-1_000)}${child.stderr}`));
  return child;
}

export function runBroker(language: Language, folder: string, env: NodeJS.ProcessEnv): TestProcess {
  if (language === "TypeScript") return run(folder, ["broker.mjs"], env);
  if (!existsSync(join(folder, "raftnode"))) {
    const flags = ["-Inode_modules/raft-node/proto", "--python_out=.", "--grpc_python_out=."];
    execFileSync(
      EXAMPLE_PYTHON,
      ["-m", "grpc_tools.protoc", ...flags, "raftnode/database.proto", "raftnode/common.proto"],
      { cwd: folder },
    );
  }
  const file = join(PROJECT_ROOT, "examples/placement-center/broker.py");
  return run(folder, [file], { ...env, PYTHONPATH: folder }, EXAMPLE_PYTHON);
}

/** Returns the variables of the node at `address`. Its data folder is relative to the project. */
export function nodeVariables(
  address: string,
  addresses: readonly string[] = [address],
): Record<"ADDRESSES" | "ADVERTISE" | "DATA_DIR", string> {
  return { ADDRESSES: addresses.join(), ADVERTISE: address, DATA_DIR: `data/${addresses.indexOf(address)}` };
}

export function connect(address: string): Transport {
  const baseUrl = `http://${address}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  onTestFinished(() => sessionManager.abort());
  return createGrpcTransport({ baseUrl, sessionManager });
}

/** Repeats a call that is safe to repeat, because an election can outlast a deadline on a busy machine. */
export async function eventually<T>(call: () => Promise<T>): Promise<T> {
  const results: T[] = [];
  await expect.poll(async () => results.push(await call())).toBe(1);
  return results[0] as T;
}
