// Tests rolling upgrades with real nodes of an earlier version. OLDER_CHECKOUT is the path of a built checkout of any release;
// without it the tests are skipped. `npm run test:release` runs them against the last release.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { NEWEST_COMMAND_FORMAT } from "../../src/machine/formats.js";
import { formatWith } from "../../src/store/kv/commands/kv-formats.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { MAIN, retryUntilOk, run, runOk, start } from "./support.js";

const { OLDER_CHECKOUT } = process.env;
const OLDER_MAIN = join(OLDER_CHECKOUT ?? "", "dist", "cli", "main.js");

const LONG_KEY = "k".repeat(2_000);
/** Writes that the first release cannot read, with the command format that each needs. */
const NEWER_WRITES = [
  { name: "a range deletion", format: formatWith("rangeDeletions"), args: ["delete", "--prefix", "jobs/"] },
  { name: "a long key", format: formatWith("multiVersion"), args: ["put", LONG_KEY, "long"] },
] as const;

interface Group {
  readonly addresses: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  startNode(main: string, id: number): Promise<TestProcess>;
}

async function groupOfThree(): Promise<Group> {
  const folder = temporaryFolder();
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.map((address, at) => `${at + 1}=${address}`).join(",");
  return {
    addresses,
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
  "only the writes that an older node cannot read are rejected, until it is upgraded",
  async () => {
    const { addresses, env, startNode } = await groupOfThree();
    const nodes = await Promise.all([MAIN, MAIN, OLDER_MAIN].map((main, at) => startNode(main, at + 1)));
    const ok = (...args: readonly string[]) => runOk([...args, "--deadline-ms", "30000"], env);
    await ok("doctor", "--wait-ms", "30000");
    await ok("put", "jobs/1", "one");
    await ok("leader", "transfer", "1");
    const [upgraded = "", , older = ""] = addresses;
    const { commandFormat } = await clientOf(addresses).metrics(older);
    for (const { name, format, args } of NEWER_WRITES) {
      expect(await run([...args, "--deadline-ms", "30000", "-e", upgraded]), name).toMatchObject(
        format <= commandFormat
          ? { status: 0 }
          : { status: 1, stderr: expect.stringMatching(/node 3 runs an older version.*upgrade every node/) },
      );
    }

    await nodes[2]?.stop();
    await startNode(MAIN, 3);
    await ok("doctor", "--wait-ms", "30000");
    await ok("put", "jobs/2", "two");
    for (const { args } of NEWER_WRITES) await ok(...args);
    for (const endpoint of addresses) {
      const { entries } = await clientOf([endpoint]).range({});
      expect({ endpoint, keys: entries.map(({ key }) => key) }).toEqual({ endpoint, keys: [LONG_KEY] });
    }
  },
);

test.skipIf(OLDER_CHECKOUT === undefined)(
  "a node can be downgraded until all are upgraded, then history survives restarts",
  async () => {
    const { addresses, env, startNode } = await groupOfThree();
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
    await run(["leader", "transfer", "3"], env);
    // Not every release compares states, but none may be found to differ.
    const mixed = await run(["state", "diff"], env);
    expect(mixed.stdout).toMatch(/^equal at index \d+: nodes (1, 2, 3\n$|2, 3\nnot compared: node 1 )/);
    // The older version must be able to read a backup from this version.
    const backup = join(temporaryFolder(), "backup");
    expect(await run(["snapshot", "save", backup], env)).toMatchObject({ status: 0 });
    const verified = await new TestProcess(process.execPath, [OLDER_MAIN, "snapshot", "verify", backup])
      .finished;
    expect(verified.status, verified.stderr).toBe(0);

    await restart(1, MAIN);
    const allowed = await run(["delete", "--prefix", "none/", "--deadline-ms", "30000"], env);
    expect(allowed.status, allowed.stderr).toBe(ExitStatus.notFound);
    await put("last");
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
    for (const id of [1, 2, 3]) await restart(id, MAIN);
    for (const endpoint of addresses) {
      const watch = start(["watch", "--key", "k", "--from-revision", "6", "--count", "1", "-e", endpoint]);
      expect((await watch.finished).stdout).toContain("last");
    }
  },
);

const PAYING_NODE = join(PROJECT_ROOT, "test", "e2e", "paying-node.mjs");
const hasTypedMachines = OLDER_CHECKOUT !== undefined && existsSync(join(OLDER_CHECKOUT, "dist", "machine"));

test.skipIf(!hasTypedMachines).each([
  { kind: "in memory", isDurable: false },
  { kind: "with tables", isDurable: true },
])(
  "a typed machine $kind pays each item once and raises no alarm while it is upgraded, and then migrated",
  { timeout: 400_000 },
  async ({ isDurable }) => {
    const folder = temporaryFolder();
    const members = (await freePorts(3)).map((port, at) => ({ id: at + 1, address: `127.0.0.1:${port}` }));
    const env = { PLACEMENT_ENDPOINTS: members.map(({ address }) => address).join(",") };
    const nodes = new Map<number, TestProcess>();
    const runs: TestProcess[] = [];
    const payments = (): (readonly [item: string, index: string])[] =>
      runs.flatMap(({ stdout }) =>
        [...stdout.matchAll(/^paid (\S+) (\d+)$/gm)].map(
          ([, item = "", index = ""]) => [item, index] as const,
        ),
      );
    const launch = async (id: number, checkout: string | undefined, isMigrated = false): Promise<void> => {
      const previous = nodes.get(id);
      if (previous !== undefined) {
        previous.child.stdin?.write("close\n");
        expect(await previous.finished).toMatchObject({ status: 0, stderr: "" });
      }
      // It retries an item of every earlier run, whichever version has paid it.
      const retries = payments().flatMap(([item]) => (item.endsWith("-1") ? item : []));
      const setup = { checkout, isDurable, isMigrated, id, members, dataDir: join(folder, `${id}`) };
      const options = JSON.stringify({
        ...setup,
        prefix: `run${runs.length}`,
        retries: [...new Set(retries)],
      });
      const node = new TestProcess(process.execPath, [PAYING_NODE, options], { stdin: true });
      onTestFinished(() => node.kill());
      const hasPaid = node.says(new RegExp(`^paid run${runs.length}-40 `, "m"));
      nodes.set(id, node);
      runs.push(node);
      await hasPaid;
    };
    const roll = async (
      ids: readonly number[],
      checkout: string | undefined,
      isMigrated?: boolean,
    ): Promise<void> => {
      for (const id of ids) {
        await launch(id, checkout, isMigrated);
        await runOk(["doctor", "--wait-ms", "60000"], env);
        await retryUntilOk(["leader", "transfer", `${id}`], env);
      }
    };

    await Promise.all(members.map(({ id }) => launch(id, OLDER_CHECKOUT)));
    await roll([3], PROJECT_ROOT);
    await roll([3], OLDER_CHECKOUT);
    await roll([3, 2, 1], PROJECT_ROOT);
    await roll([1, 2, 3], PROJECT_ROOT, true);

    const statesAfter = (line: string): Promise<{ readonly paid: readonly [string, number][] }[]> =>
      Promise.all(
        [...nodes.values()].map(async (node) => {
          node.child.stdin?.write(`${line}\n`);
          return JSON.parse((await node.says(new RegExp(`^${line} (.*)\\n`, "m")))[1] ?? "");
        }),
      );
    await statesAfter("stopped");
    const results = new Map(payments());
    for (const { paid, ...enabled } of await statesAfter("final")) {
      const amounts = new Map(paid);
      expect({
        ...enabled,
        lost: [...results.keys()].filter((item) => !amounts.has(item)),
        wrong: paid.filter(([, amount]) => amount !== 1),
      }).toEqual({ format: NEWEST_COMMAND_FORMAT, version: 2, lost: [], wrong: [] });
    }
    expect(payments().filter(([item, index]) => results.get(item) !== index)).toEqual([]);
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
    expect(runs.flatMap(({ stdout }) => stdout.match(/^alarm .*/gm) ?? [])).toEqual([]);
  },
);
