// Upgrades three nodes with many groups one by one, under writes. OLDER_CHECKOUT is the path of a built checkout of the last release;
// without it the test is skipped. `npm run test:release` runs it against the last release.

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const { OLDER_CHECKOUT = "", UPGRADE_GROUPS = "100" } = process.env;
const IDS = [1, 2, 3];
const TIMEOUT_MS = 240_000 + 600 * Number(UPGRADE_GROUPS);

/** `count` is the group's counter after the write, if that was acknowledged. */
interface Write {
  readonly group: number;
  readonly count?: number;
}

async function call<T>(node: ChildProcess | undefined, name: string): Promise<T> {
  if (node === undefined) throw new Error("the node was not started");
  node.send(name);
  const [[response]] = await once(node, "message");
  return response;
}

test.skipIf(OLDER_CHECKOUT === "")(
  "a rolling upgrade of many groups loses no write",
  { timeout: TIMEOUT_MS },
  async () => {
    const folder = temporaryFolder();
    const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
    const peers = IDS.map((id) => ({ id, address: addresses[id - 1] }));
    const nodes = new Map<number, ChildProcess>();
    const start = async (id: number, checkout: string): Promise<void> => {
      const [listen, http] = [addresses[id - 1], addresses[id + 2]];
      const options = {
        id,
        checkout,
        peers,
        listen,
        http,
        groups: Number(UPGRADE_GROUPS),
        dataDir: join(folder, `${id}`),
      };
      const node = fork(join(PROJECT_ROOT, "test/e2e/upgraded-host.mjs"), [JSON.stringify(options)], {
        execArgv: [],
      });
      onTestFinished(() => void node.kill("SIGKILL"));
      nodes.set(id, node);
      await once(node, "message");
      const isReady = async (): Promise<boolean> => (await fetch(`http://${http}/readyz`)).ok;
      await expect.poll(isReady, { interval: 1_000, timeout: TIMEOUT_MS }).toBe(true);
    };
    await Promise.all(IDS.map((id) => start(id, OLDER_CHECKOUT)));
    await Promise.all(IDS.map((id) => call(nodes.get(id), "create")));

    const writes: Write[] = [];
    for (const id of IDS) {
      const writer = nodes.get((id % IDS.length) + 1);
      await call(writer, "startWriting");
      await call(nodes.get(id), "close");
      nodes.get(id)?.kill("SIGKILL");
      await start(id, PROJECT_ROOT);
      const sent = await call<Write[]>(writer, "stopWriting");
      const failed = sent.filter(({ count }) => count === undefined).length;
      process.stdout.write(`upgrade of node ${id}: ${failed} of ${sent.length} writes failed\n`);
      writes.push(...sent);
    }

    const [counts = [], ...others] = await Promise.all(
      IDS.map((id) => call<number[]>(nodes.get(id), "counts")),
    );
    expect(others).toEqual([counts, counts]);
    const acknowledged = writes.filter(({ count }) => count !== undefined);
    expect(acknowledged.length).toBeGreaterThan(0);
    // After a lost write, the counter is too low, or a later write has returned the same value.
    expect(acknowledged.filter(({ group, count = 0 }) => count > (counts[group - 1] ?? 0))).toEqual([]);
    expect(new Set(acknowledged.map(({ group, count }) => `${group} ${count}`)).size).toBe(
      acknowledged.length,
    );
  },
);
