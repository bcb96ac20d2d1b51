// Tests rolling upgrades with real nodes of an earlier version. OLDER_CHECKOUT is the path of a built checkout of the last release;
// without it the tests are skipped. `npm run test:release` builds that checkout and runs them.

import { join } from "node:path";
import { expect, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { formatWith, NEWEST_COMMAND_FORMAT } from "../../src/database/formats.js";
import { DATABASE_VERSION } from "../../src/protocol/machine-version.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { MAIN, retryUntilOk, run, runOk, start } from "./support.js";

const { OLDER_CHECKOUT } = process.env;
const OLDER_MAIN = join(OLDER_CHECKOUT ?? "", "dist", "cli", "main.js");

const LONG_KEY = "k".repeat(2_000);
/** Writes that the leader accepts only after every member has reported that it can read their command format. */
const NEWER_WRITES = [
  ["delete", "--prefix", "jobs/"],
  ["put", LONG_KEY, "long"],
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
      return startProcess([main, ...args], { cwd: PROJECT_ROOT });
    },
  };
}

test.skipIf(OLDER_CHECKOUT === undefined)(
  "writes of later command formats work beside an older node, and after its upgrade",
  async () => {
    const { addresses, env, startNode } = await groupOfThree();
    const nodes = await Promise.all([MAIN, MAIN, OLDER_MAIN].map((main, at) => startNode(main, at + 1)));
    const ok = (...args: readonly string[]) => runOk([...args, "--deadline-ms", "30000"], env);
    await ok("doctor", "--wait-ms", "30000");
    await ok("put", "jobs/1", "one");
    await ok("leader", "transfer", "1");
    for (const args of NEWER_WRITES) await ok(...args, "-e", addresses[0] ?? "");

    await nodes[2]?.stop();
    await startNode(MAIN, 3);
    await ok("doctor", "--wait-ms", "30000");
    await ok("put", "jobs/2", "two");
    for (const args of NEWER_WRITES) await ok(...args);
    for (const endpoint of addresses) {
      const { entries } = await clientOf([endpoint]).range({});
      expect({ endpoint, keys: entries.map(({ key }) => key) }).toEqual({ endpoint, keys: [LONG_KEY] });
    }
  },
);

test.skipIf(OLDER_CHECKOUT === undefined)(
  "the store can be rolled back during its upgrade, also after a kill, and afterwards, and its history survives restarts",
  async () => {
    const { addresses, env, startNode } = await groupOfThree();
    const nodes = new Map<number, TestProcess>();
    const restart = async (id: number, main: string, signal: NodeJS.Signals = "SIGTERM") => {
      nodes.get(id)?.signal(signal);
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
      await restart(id, main, main === OLDER_MAIN ? "SIGKILL" : "SIGTERM");
      await put(`${id}`);
    }
    await run(["leader", "transfer", "3"], env);
    const mixed = await run(["state", "diff"], env);
    expect(mixed.stdout).toMatch(/^equal at index \d+: nodes 1, 2, 3\n$/);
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

    await restart(1, OLDER_MAIN);
    await put("back");
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
  },
);

const PAYING_NODE = join(PROJECT_ROOT, "test", "e2e", "paying-node.mjs");

const KINDS = [
  { kind: "in memory", isDurable: false },
  { kind: "with tables", isDurable: true },
];

type Release = "first" | "migrated" | "movingIn" | "database" | "bytes";

/** Three nodes that pay items all the time, and an address for a fourth. */
async function payingCluster(isDurable: boolean, firstRelease: Release = "first") {
  const folder = temporaryFolder();
  const addresses = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.slice(0, 3).map((address, at) => ({ id: at + 1, address }));
  const env = { PLACEMENT_ENDPOINTS: members.map(({ address }) => address).join(",") };
  const nodes = new Map<number, TestProcess>();
  const runs: TestProcess[] = [];
  const payments = (): (readonly [item: string, index: string])[] =>
    runs.flatMap(({ stdout }) =>
      [...stdout.matchAll(/^paid (\S+) (\d+)$/gm)].map(([, item = "", index = ""]) => [item, index] as const),
    );
  const stop = async (id: number): Promise<void> => {
    const node = nodes.get(id);
    if (node === undefined) return;
    nodes.delete(id);
    node.child.stdin?.write("close\n");
    expect(await node.finished).toMatchObject({ status: 0, stderr: "" });
  };
  const crash = async (id: number): Promise<void> => {
    await nodes.get(id)?.stop("SIGKILL");
    nodes.delete(id);
  };
  const spawn = (id: number, checkout: string | undefined, release: Release, prefix: string): TestProcess => {
    // It retries an item of every earlier run, whichever version has paid it.
    const retries = [...new Set(payments().flatMap(([item]) => (item.endsWith("-1") ? item : [])))];
    const place = id > members.length ? { listen: addresses[id - 1] } : { members };
    const options = {
      checkout,
      isDurable,
      release,
      id,
      ...place,
      dataDir: join(folder, `${id}`),
      prefix,
      retries,
    };
    return startProcess([PAYING_NODE, JSON.stringify(options)], { stdin: true });
  };
  const launch = async (
    id: number,
    checkout: string | undefined,
    release: Release = firstRelease,
  ): Promise<void> => {
    if (nodes.has(id)) await stop(id);
    const prefix = `run${runs.length}`;
    const node = spawn(id, checkout, release, prefix);
    nodes.set(id, node);
    runs.push(node);
    await node.says(new RegExp(`^paid ${prefix}-40 `, "m"));
  };
  const roll = async (
    ids: readonly number[],
    checkout: string | undefined,
    release?: Release,
  ): Promise<void> => {
    for (const id of ids) {
      await launch(id, checkout, release);
      await runOk(["doctor", "--wait-ms", "60000"], env);
      await retryUntilOk(["leader", "transfer", `${id}`], env);
    }
  };
  const statesAfter = (line: string): Promise<{ readonly paid: readonly [string, number][] }[]> =>
    Promise.all(
      [...nodes.values()].map(async (node) => {
        node.child.stdin?.write(`${line}\n`);
        return JSON.parse((await node.says(new RegExp(`^${line} (.*)\\n`, "m")))[1] ?? "");
      }),
    );
  const expectPaidOnce = async (format?: number, version?: number): Promise<void> => {
    await statesAfter("stopped");
    const results = new Map(payments());
    for (const { paid, ...enabled } of await statesAfter("final")) {
      const amounts = new Map(paid);
      expect({
        ...enabled,
        lost: [...results.keys()].filter((item) => !amounts.has(item)),
        wrong: paid.filter(([, amount]) => amount !== 1),
      }).toEqual({ format, version, lost: [], wrong: [] });
    }
    expect(payments().filter(([item, index]) => results.get(item) !== index)).toEqual([]);
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
    expect(runs.flatMap(({ stdout }) => stdout.match(/^alarm .*/gm) ?? [])).toEqual([]);
  };
  await Promise.all(members.map(({ id }) => launch(id, OLDER_CHECKOUT)));
  return { addresses, env, crash, launch, roll, expectPaidOnce };
}

test.skipIf(OLDER_CHECKOUT === undefined).each(KINDS)(
  "a typed machine $kind pays each item once and raises no alarm while it is upgraded, rolled back, and is migrated",
  async ({ isDurable }) => {
    const { roll, expectPaidOnce } = await payingCluster(isDurable);
    await roll([3, 2, 1], PROJECT_ROOT);
    await roll([1], OLDER_CHECKOUT);
    await roll([1, 2, 3], PROJECT_ROOT, "migrated");
    await expectPaidOnce(NEWEST_COMMAND_FORMAT, 2);
  },
);

test.skipIf(OLDER_CHECKOUT === undefined).each(KINDS)(
  "a typed machine $kind becomes a database under writes, and then no longer needs its definition",
  async ({ isDurable }) => {
    const { addresses, env, crash, launch, roll, expectPaidOnce } = await payingCluster(isDurable);
    const doctor = async (): Promise<string> => (await run(["doctor"], env)).stdout;
    await roll([3], PROJECT_ROOT, "movingIn");
    await roll([3], OLDER_CHECKOUT);
    await roll([3, 2], PROJECT_ROOT, "movingIn");
    expect(await doctor()).toContain("earlier definitions are still needed by nodes 1, 2, 3");
    await roll([1], PROJECT_ROOT, "movingIn");
    await expect.poll(doctor).toContain("no member needs the earlier definitions");

    await Promise.all([1, 2, 3].map(crash));
    await Promise.all([1, 2, 3].map((id) => launch(id, PROJECT_ROOT, "database")));

    const add = ["member", "add", "4", addresses[3] ?? ""];
    await Promise.all([launch(4, PROJECT_ROOT, "database"), retryUntilOk(add, env)]);
    await expectPaidOnce(formatWith("checkedIds"), DATABASE_VERSION);
  },
);

test.skipIf(OLDER_CHECKOUT === undefined).each([
  { kind: "database", release: "database", format: formatWith("checkedIds"), version: DATABASE_VERSION },
  { kind: "machine on bytes", release: "bytes", format: undefined, version: undefined },
] as const)(
  "a $kind pays each item once while half of its upgrade is rolled back after kills, and while it is upgraded for good",
  async ({ release, format, version }) => {
    const { crash, launch, roll, expectPaidOnce } = await payingCluster(true, release);
    await roll([1, 2], PROJECT_ROOT);
    await Promise.all([1, 2].map(crash));
    await Promise.all([1, 2].map((id) => launch(id, OLDER_CHECKOUT)));
    await roll([1, 2, 3], PROJECT_ROOT);
    await expectPaidOnce(format, version);
  },
);
