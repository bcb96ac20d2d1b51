// `npm run compare:etcd` checks that our etcd API responds as etcd does.

import { spawnSync } from "node:child_process";
import { parseArgs } from "node:util";
import { compareCommands } from "./commands.js";
import { compareGateways } from "./gateway.js";
import { compareRandomRequests, type Difference } from "./run.js";
import { compareScenarios } from "./scenarios.js";
import { withServers } from "./servers.js";

const USAGE = "usage: npm run compare:etcd -- [--requests N] [--seed N]";
const SHOWN = 20;

/** Returns the exit status: 0 if nothing differs, 1 if something does, and 2 if the comparison cannot run. */
export async function main(args: readonly string[], commandMain: string): Promise<number> {
  const options = parse(args);
  if (options === undefined) {
    console.error(USAGE);
    return 2;
  }
  const missing = ["etcd", "etcdctl", "curl"].filter(
    (name) => spawnSync(name, ["--help"]).error !== undefined,
  );
  if (missing.length > 0) {
    console.error(
      `${missing.join(" and ")} cannot be started: install curl, and etcd 3.7 or later, so that they are in the PATH`,
    );
    return 2;
  }
  console.error(`seed ${options.seed}, ${options.count} requests`);
  const differences = [
    ...(await withServers(commandMain, (servers) => compareRandomRequests(servers, options))),
    ...(await withServers(commandMain, compareScenarios)),
    ...(await withServers(commandMain, compareGateways)),
    ...(await withServers(commandMain, compareCommands)),
  ];
  for (const difference of differences.slice(0, SHOWN)) printDifference(difference);
  console.log(differences.length === 0 ? "no differences" : `${differences.length} differences`);
  return differences.length === 0 ? 0 : 1;
}

function printDifference({ request, etcd, ours }: Difference): void {
  console.log(`${request}\n  etcd: ${etcd.replaceAll("\n", "\n        ")}`);
  console.log(`  ours: ${ours.replaceAll("\n", "\n        ")}\n`);
}

function parse(args: readonly string[]) {
  try {
    const options = { requests: { type: "string", default: "2000" }, seed: { type: "string" } } as const;
    const { values } = parseArgs({ args: [...args], options });
    const seed = values.seed === undefined ? Math.floor(Math.random() * 2 ** 31) : Number(values.seed);
    const count = Number(values.requests);
    return Number.isSafeInteger(seed) && count > 0 ? { seed, count } : undefined;
  } catch {
    return undefined;
  }
}
