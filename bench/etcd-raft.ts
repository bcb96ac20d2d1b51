// Runs etcd/raft's own BenchmarkProposal3Nodes, fetched as a Go module into a temporary folder, if Go is installed.

import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { go, whyGoFailed } from "./go.js";

const MODULE = "go.etcd.io/raft/v3";
const VERSION = "v3.7.0";

/** Returns microseconds per proposal. If the benchmark cannot run, notes the reason and returns undefined. */
export async function benchmarkEtcdRaft(note: (text: string) => void): Promise<number | undefined> {
  const cwd = await mkdtemp(join(tmpdir(), "raft-node-etcd-"));
  try {
    await writeFile(join(cwd, "go.mod"), "module bench\n\ngo 1.27\n");
    await go(cwd, "get", "-t", `${MODULE}/rafttest@${VERSION}`);
    const stdout = await go(
      cwd,
      "test",
      `${MODULE}/rafttest`,
      "-run=^$",
      "-bench=BenchmarkProposal3Nodes",
      "-benchtime=2s",
    );
    const [, nanoseconds] = /([\d.]+) ns\/op/.exec(stdout) ?? [];
    if (nanoseconds === undefined) throw new Error("its output contains no ns/op");
    return Number(nanoseconds) / 1_000;
  } catch (error) {
    note(`etcd/raft was not measured: ${whyGoFailed(error)}`);
    return undefined;
  } finally {
    await rm(cwd, { recursive: true, force: true });
  }
}
