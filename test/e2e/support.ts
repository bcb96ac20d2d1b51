// Helpers that run the `raft-node` command in a separate process and wait for its output.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "vitest";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import type { Finished } from "../support/test-process.js";
import { TestProcess } from "../support/test-process.js";
import { CommandRunner } from "./command-runner.js";

export type { Finished };

export const MAIN = join(PROJECT_ROOT, "dist", "cli", "main.js");
const WAIT_MS = 90_000;
/** Without a pause, the retries would take the CPU time that the nodes need to become ready. */
const RETRY_MS = 100;

/** Starts the command. Must be called inside a test. */
export function start(args: readonly string[], env: NodeJS.ProcessEnv = {}): TestProcess {
  return startProcess([MAIN, ...args], { cwd: PROJECT_ROOT, env });
}

/** Starts a node and waits until it listens. */
export async function startListening(args: readonly string[]): Promise<TestProcess> {
  const node = start(args);
  await node.says(/"msg":"listening"/);
  return node;
}

export function jsonLines(text: string): Record<string, unknown>[] {
  return text
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line));
}

const runner = new CommandRunner();

/** Runs the command to completion. Not for servers, or for commands whose output comes from another program. */
export function run(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Finished> {
  return runner.run(args, env);
}

/** Runs the command, asserts that it succeeds, and returns its standard output. */
export async function runOk(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
  const { status, stdout, stderr } = await run(args, env);
  expect(status, `${args.join(" ")}: ${stderr}`).toBe(0);
  return stdout;
}

/** Like `runOk`, but retries for 30 s, because commands are rejected while there is no leader or a learner lags. */
export async function retryUntilOk(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
  const deadline = AbortSignal.timeout(30_000);
  while (!deadline.aborted) {
    const { status, stdout } = await run(args, env);
    if (status === 0) return stdout;
    await sleep(RETRY_MS);
  }
  return runOk(args, env);
}

/** Like `run`, but in a fresh process. */
export function runAlone(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Finished> {
  return new TestProcess(process.execPath, [MAIN, ...args], { cwd: PROJECT_ROOT, env }).finished;
}

/** Runs a shell line as if pasted into a terminal in the project's folder. */
export function paste(line: string): Promise<Finished> {
  return new TestProcess("sh", ["-c", line], { cwd: PROJECT_ROOT }).finished;
}

/** A `raft-node cluster` shared by all tests of a file. */
export interface SharedCluster {
  readonly folder: string;
  readonly endpoints: readonly string[];
  /** Environment variables that point commands at the cluster. */
  readonly env: NodeJS.ProcessEnv;
  readonly stop: () => Promise<void>;
}

export async function startCluster(): Promise<SharedCluster> {
  const folder = mkdtempSync(join(tmpdir(), "placement-center-cluster-"));
  const { port, httpPort } = await clusterPorts();
  const endpoints = [0, 1, 2].map((more) => `127.0.0.1:${port + more}`);
  const ports = ["--port", String(port), "--http-port", String(httpPort)];
  const data = ["--data", join(folder, "data")];
  const cluster = new TestProcess(process.execPath, [MAIN, "cluster", ...data, ...ports]);
  await cluster.says(/Ctrl-C stops/);
  return {
    folder,
    endpoints,
    env: { PLACEMENT_ENDPOINTS: endpoints.join(","), PLACEMENT_DEADLINE_MS: "60000" },
    stop: async () => {
      await cluster.stop("SIGINT");
      rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
    },
  };
}

/** Finds three consecutive ports, as `cluster` needs, and three more for HTTP. */
export async function clusterPorts(): Promise<{ port: number; httpPort: number }> {
  const [port = 0, , , httpPort = 0] = await freePorts(6);
  return { port, httpPort };
}

/** Resolves once the process no longer exists. */
export async function processGone(pid: number): Promise<void> {
  const deadline = AbortSignal.timeout(WAIT_MS);
  while (isAlive(pid)) {
    if (deadline.aborted) throw new Error(`process ${pid} is still running`);
    await sleep(50);
  }
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

/** Returns the pid of a node of the local cluster in `folder`. Every line of a node's log includes its pid. */
export function pidOfNode(folder: string, id: number): number {
  const log = readFileSync(join(folder, "logs", `node-${id}.jsonl`), "utf8");
  return Number([...log.matchAll(/"pid":(\d+)/g)].at(-1)?.[1]);
}
