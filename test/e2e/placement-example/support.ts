// Installs examples/placement-center, and runs its programs.

import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import type { Transport } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { build } from "esbuild";
import { expect, onTestFinished } from "vitest";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestProcess } from "../../support/test-process.js";

/** Compiles the example into a project of its own, which uses the built package. */
export async function installExample(checkout = PROJECT_ROOT): Promise<string> {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(checkout, join(folder, "node_modules/raft-node"));
  for (const scope of ["node_modules/@bufbuild", "node_modules/@connectrpc"])
    symlinkSync(join(checkout, scope), join(folder, scope));
  await build({
    absWorkingDir: checkout,
    entryPoints: ["main", "broker", "gen/placement_pb"].map((out) => ({
      in: `examples/placement-center/${out}.ts`,
      out,
    })),
    outdir: folder,
    outExtension: { ".js": ".mjs" },
    bundle: true,
    format: "esm",
    packages: "external",
    tsconfigRaw: {},
  });
  return folder;
}

export function run(folder: string, args: string[], env: NodeJS.ProcessEnv): TestProcess {
  const child = new TestProcess(process.execPath, args, { cwd: folder, env });
  onTestFinished(() => child.kill());
  return child;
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
