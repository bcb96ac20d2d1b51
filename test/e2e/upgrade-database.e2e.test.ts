// Tests a database's change feed, leases and table commands beside real nodes of an earlier version. See upgrade.e2e.test.ts for OLDER_CHECKOUT.

import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { TestProcess } from "../support/test-process.js";
import { retryUntilOk, runOk } from "./support.js";

const { OLDER_CHECKOUT = "" } = process.env;
const FEED_NODE = join(PROJECT_ROOT, "test", "e2e", "feed-node.mjs");
const PATIENT = { timeout: 60_000, interval: 200 };

async function cluster() {
  const folder = temporaryFolder();
  const members = (await freePorts(3)).map((port, at) => ({ id: at + 1, address: `127.0.0.1:${port}` }));
  const endpoints = members.map(({ address }) => address);
  const env = { PLACEMENT_ENDPOINTS: endpoints.join(","), PLACEMENT_DEADLINE_MS: "30000" };
  const start = (id: number, checkout: string, hasLeases = false): TestProcess => {
    const options = JSON.stringify({ checkout, id, members, hasLeases, dataDir: join(folder, `${id}`) });
    return startProcess([FEED_NODE, options], { stdin: true });
  };
  return { endpoints, env, start };
}

/** @param line must differ from the earlier ones of the node */
async function call(node: TestProcess, line: string): Promise<unknown> {
  node.child.stdin?.write(`${line}\n`);
  return JSON.parse((await node.says(new RegExp(`^${line} (.*)\\n`, "m")))[1] ?? "");
}

test.skipIf(OLDER_CHECKOUT === "").each([
  { direction: "to the older version", sender: PROJECT_ROOT, receiver: OLDER_CHECKOUT },
  { direction: "from the older version", sender: OLDER_CHECKOUT, receiver: PROJECT_ROOT },
])(
  "feeds, indexes and states stay equal when a snapshot and folders go $direction",
  { timeout: 240_000 },
  async ({ sender, receiver }) => {
    const { env, start } = await cluster();
    const expectEqual = async (nodes: readonly TestProcess[], count: number): Promise<void> => {
      const [first, ...others] = await Promise.all(nodes.map((node) => call(node, `read ${count}`)));
      expect(first).toHaveProperty("changes.length", count);
      expect(others).toEqual([first, first]);
      expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
      expect(nodes.flatMap(({ stdout }) => stdout.match(/^alarm .*/gm) ?? [])).toEqual([]);
    };
    const [one, two, early] = [start(1, sender), start(2, sender), start(3, receiver)];
    await call(early, "put 0 10");
    await expectEqual([one, two, early], 10);

    await early.stop("SIGKILL");
    await call(one, "put 10 150");
    const late = start(3, receiver);
    await late.says(/^info installed a snapshot/m);
    await retryUntilOk(["leader", "transfer", "3"], env);
    await call(two, "put 150 200");
    await expectEqual([one, two, late], 200);

    await Promise.all([one, two, late].map((node) => node.stop("SIGKILL")));
    await expectEqual([start(1, receiver), start(2, receiver), start(3, sender)], 200);
  },
);

test.skipIf(OLDER_CHECKOUT === "")("the table commands work whichever version leads", async () => {
  const { endpoints, env, start } = await cluster();
  const [older, newer] = [start(1, OLDER_CHECKOUT), start(2, PROJECT_ROOT), start(3, PROJECT_ROOT)];
  const put = (key: string, zone: string) => ["table", "put", "rows", key, JSON.stringify({ zone, at: 0 })];

  await call(older, "put 0 1");
  await retryUntilOk(["leader", "transfer", "2"], env);
  await runOk(put("[1]", "west"), env);
  await runOk(put("[2]", "east"), env);
  const seen = await call(older, "read");
  expect(seen).toEqual(await call(newer, "read"));
  expect(seen).toEqual({
    rows: expect.stringMatching(/east.*west/s),
    changes: [/'put'/, /\(operator\).*west/s, /\(operator\).*east/s].map((text) =>
      expect.stringMatching(text),
    ),
  });
  expect(await runOk(["table", "list", "-e", endpoints[0] ?? ""], env)).toContain("rows");

  await retryUntilOk(["leader", "transfer", "1"], env);
  expect(await runOk(["table", "get", "rows", "[2]"], env)).toContain("east");
  const throughNewer = ["-e", endpoints[1] ?? ""];
  await runOk([...put("[3]", "north"), ...throughNewer], env);
  expect(await runOk(["table", "get", "rows", "[3]", ...throughNewer], env)).toContain("north");
});

test.skipIf(OLDER_CHECKOUT === "")(
  "leases wait for a leader that has them, and older nodes apply their ends and reopen the folders",
  { timeout: 240_000 },
  async () => {
    const { env, start } = await cluster();
    const older = start(1, OLDER_CHECKOUT);
    const [newer, third] = [start(2, PROJECT_ROOT, true), start(3, PROJECT_ROOT, true)];
    let serial = 0;
    const callAgain = (node: TestProcess, line: string): Promise<unknown> => {
      serial += 1;
      return call(node, `${line} ${serial}`);
    };
    await call(older, "join 1 600000");

    // Nodes append entries of their own, as after an election. If renewals appended any, every attempt would fail.
    await vi.waitFor(async () => {
      await retryUntilOk(["leader", "transfer", "1"], env);
      const committed = await callAgain(older, "committed");
      expect(await callAgain(newer, "renew 1 1000")).toEqual({
        code: "proposalDropped",
        outcome: "notApplied",
      });
      expect(await callAgain(older, "committed")).toBe(committed);
    }, PATIENT);

    await call(older, "join 2 1000");
    const renewal = callAgain(third, "renew 1 60000");
    await retryUntilOk(["leader", "transfer", "2"], env);
    expect(await renewal).toBe(600_000);
    await expect.poll(() => callAgain(older, "read"), PATIENT).toHaveProperty("changes.length", 3);
    await call(third, "release 1");
    const seen = await callAgain(older, "read");
    expect(seen).toEqual(await call(newer, "read"));
    expect(seen).toEqual({
      rows: expect.stringMatching(/expired.*released/s),
      changes: [/'join'/, /'join'/, /\(lease\).*expired/s, /\(lease\).*released/s].map((text) =>
        expect.stringMatching(text),
      ),
    });

    await Promise.all([newer, third].map((node) => node.stop("SIGKILL")));
    for (const node of [start(2, OLDER_CHECKOUT), start(3, OLDER_CHECKOUT)])
      expect(await call(node, "read")).toEqual(seen);
    expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
  },
);
