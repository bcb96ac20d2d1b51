// `npm run compare:raft-rs` checks that nodes of this project and of raft-rs work together in one group.

import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { Group } from "./group.js";
import { RaftRsProcess } from "./members.js";

const USAGE = "usage: npm run compare:raft-rs -- [--schedules N] [--seed N]";

/** Returns the exit status: 0 if every property held, 1 on a violation, 2 if the check cannot run. */
export async function main(args: readonly string[]): Promise<number> {
  const options = parse(args);
  if (options === undefined) {
    console.error(USAGE);
    return 2;
  }
  const program = build();
  if (program === undefined) return 2;
  const { first, schedules } = options;
  console.error(`${schedules} schedules, starting at seed ${first}`);
  const leaders = new Map<string, number>();
  for (let seed = first; seed < first + schedules; seed += 1) {
    // Each schedule gets a new process, or the nodes of earlier ones would stay in it.
    const raftRs = new RaftRsProcess(program);
    try {
      const { leadersByImplementation } = await Group.run(seed, raftRs);
      for (const [implementation, count] of leadersByImplementation)
        leaders.set(implementation, (leaders.get(implementation) ?? 0) + count);
    } catch (error) {
      console.error(error instanceof Error ? error.message : error);
      console.log(
        `seed ${seed} failed. To replay it: npm run compare:raft-rs -- --schedules 1 --seed ${seed}`,
      );
      return 1;
    } finally {
      raftRs.close();
    }
    if ((seed - first + 1) % 1_000 === 0) console.error(`${seed - first + 1} done`);
  }
  const summary = [...leaders]
    .map(([implementation, count]) => `${implementation} ${count} times`)
    .join(", ");
  console.log(`all ${schedules} schedules passed; leaders were ${summary}`);
  return 0;
}

/** Returns the program's path, or undefined after printing why the build failed. */
function build(): string | undefined {
  const folder = join("test", "programs", "raft-rs");
  const target = join("node_modules", ".cache", "raft-node", "raft-rs");
  const options = ["--release", "--manifest-path", join(folder, "Cargo.toml"), "--target-dir", target];
  const { error, status } = spawnSync("cargo", ["build", "--quiet", ...options], {
    stdio: "inherit",
  });
  if (error !== undefined) {
    console.error(
      "cargo cannot be started: install Rust 1.100 or later, with access to its registry for the first build",
    );
    return undefined;
  }
  return status === 0 ? join(target, "release", "raft-rs-members") : undefined;
}

function parse(args: readonly string[]) {
  try {
    const options = { schedules: { type: "string", default: "1000" }, seed: { type: "string" } } as const;
    const { values } = parseArgs({ args: [...args], options });
    const first = values.seed === undefined ? Math.floor(Math.random() * 2 ** 31) : Number(values.seed);
    const schedules = Number(values.schedules);
    return Number.isSafeInteger(first) && schedules > 0 ? { first, schedules } : undefined;
  } catch {
    return undefined;
  }
}
