// `npm run test:kubernetes`: a real kube-apiserver keeps its objects in three nodes with default settings.

import { spawnSync } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { leaderOf, type Server, withServers } from "../../../bench/placement/nodes.js";
import { messageOf } from "../../../src/util/thrown.js";
import { freePorts } from "../../support/ports.js";
import { ApiServer } from "./api-server.js";
import { CHECKS } from "./checks.js";

const LOG_LINES = 20;

/** Returns the exit status: 0 if every check passes, 1 if one fails, and 2 if they cannot run. */
export async function main(): Promise<number> {
  const version = spawnSync("kube-apiserver", ["--version"], { encoding: "utf8" });
  if (version.status !== 0) {
    console.error(
      "kube-apiserver is not in the PATH: install it, for example from conda-forge's kubernetes-server",
    );
    return 2;
  }
  console.log(version.stdout.trim());
  const dir = await mkdtemp(join(tmpdir(), "raft-node-kubernetes-"));
  try {
    return await withServers(3, {}, (nodes) => runChecks(dir, nodes));
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

async function runChecks(dir: string, nodes: readonly Server[]): Promise<number> {
  await leaderOf(nodes);
  const [port = 0] = await freePorts(1);
  const api = new ApiServer(
    dir,
    port,
    nodes.map(({ endpoint }) => endpoint),
  );
  let current = "kube-apiserver starts";
  try {
    await api.start();
    for (const [name, check] of Object.entries(CHECKS)) {
      current = name;
      await check(api, nodes);
      console.log(`ok      ${name}`);
    }
    return 0;
  } catch (error) {
    console.log(`FAILED  ${current}: ${messageOf(error)}`);
    console.log((await readFile(api.logFile, "utf8")).split("\n").slice(-LOG_LINES).join("\n"));
    return 1;
  } finally {
    await api.kill();
  }
}
