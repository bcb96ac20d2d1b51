// Tests rolling upgrades with real nodes of an earlier version. OLDER_CHECKOUT is the path of a built checkout of that version;
// without it the tests are skipped. The first test needs a version with command format 1, which cannot delete ranges.

import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { MAIN, run, runOk, start } from "./support.js";

const { OLDER_CHECKOUT } = process.env;
const OLDER_MAIN = join(OLDER_CHECKOUT ?? "", "dist", "cli", "main.js");

interface Group {
  readonly env: NodeJS.ProcessEnv;
  startNode(main: string, id: number): Promise<TestProcess>;
}

async function groupOfThree(): Promise<Group> {
  const folder = temporaryFolder();
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.map((address, at) => `${at + 1}=${address}`).join(",");
  return {
    env: { PLACEMENT_ENDPOINTS: addresses.join(",") },
    startNode: async (main, id) => {
      const place = ["--data", join(folder, String(id)), "--listen", addresses[id - 1] ?? ""];
      const args = ["start", "--id", String(id), "--cluster-id", "mixed", "--members", members, ...place];
      const node = new TestProcess(process.execPath, [main, ...args], { cwd: PROJECT_ROOT });
      onTestFinished(() => node.kill());
      return node;
    },
  };
}

test.skipIf(OLDER_CHECKOUT === undefined)(
  "range deletion is rejected until every node is upgraded",
  async () => {
    const { env, startNode } = await groupOfThree();
    const nodes = await Promise.all([MAIN, MAIN, OLDER_MAIN].map((main, at) => startNode(main, at + 1)));
    const ok = (...args: readonly string[]) => runOk([...args, "--deadline-ms", "30000"], env);
    await ok("put", "jobs/1", "one");
    await ok("leader", "transfer", "1");
    const refused = await run(["delete", "--prefix", "jobs/"], env);
    expect([refused.status, refused.stderr]).toEqual([
      1,
      expect.stringMatching(/node 3 runs an older version.*upgrade every node/),
    ]);
    const old = nodes[2];
    old?.signal("SIGTERM");
    await old?.finished;
    await startNode(MAIN, 3);
    await ok("doctor", "--wait-ms", "30000");
    expect(await ok("delete", "--prefix", "jobs/")).toMatch(/^1 key deleted/);
    for (const endpoint of env["PLACEMENT_ENDPOINTS"]?.split(",") ?? []) {
      expect(await ok("range", "-e", endpoint)).toBe("");
    }
  },
);

test.skipIf(OLDER_CHECKOUT === undefined)(
  "a node can be downgraded until all are upgraded, then history survives restarts",
  async () => {
    const { env, startNode } = await groupOfThree();
    const nodes = new Map<number, TestProcess>();
    const restart = async (id: number, main: string) => {
      nodes.get(id)?.signal("SIGTERM");
      await nodes.get(id)?.finished;
      nodes.set(id, await startNode(main, id));
      expect(await run(["doctor", "--wait-ms", "30000"], env)).toMatchObject({ status: 0 });
    };
    for (const id of [1, 2, 3]) nodes.set(id, await startNode(OLDER_MAIN, id));
    const put = (value: string) => runOk(["put", "k", value, "--deadline-ms", "30000"], env);
    await put("1");
    for (const [id, main] of [
      [3, MAIN],
      [3, OLDER_MAIN],
      [3, MAIN],
      [2, MAIN],
    ] as const) {
      await restart(id, main);
      await put(`${id}`);
    }
    // The older version must be able to read a backup from this version.
    const backup = join(temporaryFolder(), "backup");
    await run(["leader", "transfer", "3"], env);
    expect(await run(["snapshot", "save", backup], env)).toMatchObject({ status: 0 });
    const mixed = await run(["state", "diff"], env);
    expect(mixed.stdout).toMatch(/^equal at index \d+: nodes 2, 3\nnot compared: node 1 /);
    const verified = await new TestProcess(process.execPath, [OLDER_MAIN, "snapshot", "verify", backup])
      .finished;
    expect(verified.status, verified.stderr).toBe(0);

    await restart(1, MAIN);
    const allowed = await run(["delete", "--prefix", "none/", "--deadline-ms", "30000"], env);
    expect(allowed.status, allowed.stderr).toBe(ExitStatus.notFound);
    await put("last");
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
    for (const id of [1, 2, 3]) await restart(id, MAIN);
    for (const endpoint of env["PLACEMENT_ENDPOINTS"]?.split(",") ?? []) {
      const watch = start(["watch", "--key", "k", "--from-revision", "6", "--count", "1", "-e", endpoint]);
      expect((await watch.finished).stdout).toContain("last");
    }
  },
);
