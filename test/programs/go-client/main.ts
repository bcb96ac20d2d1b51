// `npm run test:go` runs a program with etcd's Go client against three nodes, and kills their leader.

import { spawn, spawnSync } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { leaderOf, projectRoot, withServers } from "../../../bench/placement/nodes.js";

const FOLDER = join("test", "programs", "go-client");

/** Returns the exit status: 0 if every scenario passed, 1 if one failed, and 2 if the program cannot be built. */
export async function main(): Promise<number> {
  const cwd = join(projectRoot(), FOLDER);
  const { status, error } = spawnSync("go", ["build", "-o", "/dev/null", "."], { cwd, stdio: "inherit" });
  if (status !== 0) {
    const why = error === undefined ? "the program cannot be built" : "go cannot be started";
    console.error(`${why}: it needs Go (its version is in ${FOLDER}/go.mod), and downloads etcd's modules`);
    return 2;
  }
  return withServers(3, {}, async (servers) => {
    const leader = await leaderOf(servers);
    const endpoints = servers.map(({ endpoint }) => endpoint).join(",");
    const program = spawn("go", ["run", ".", endpoints], { cwd, stdio: ["pipe", "pipe", "inherit"] });
    const ended = new Promise<number | null>((resolve) => program.once("close", resolve));
    for await (const line of createInterface(program.stdout)) {
      console.log(line);
      if (line !== "started") continue;
      leader.kill("SIGKILL");
      console.log(`killed the leader, node ${leader.id}`);
      program.stdin.end("\n");
    }
    return (await ended) === 0 ? 0 : 1;
  });
}
