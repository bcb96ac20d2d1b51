// Tests the lease and lock commands against real processes, some of which are killed.

import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { PlacementClient } from "../../src/store/client/client.js";
import { clientOf } from "../support/client.js";
import { deletedMs } from "../support/deletions.js";
import type { TestProcess } from "../support/test-process.js";
import { pidOfNode, run, runOk, type SharedCluster, start, startCluster } from "./support.js";

/** Longer than an election, even on a busy machine: leases cannot be renewed without a leader. */
const TTL_MS = 10_000;

let folder = "";
let env: NodeJS.ProcessEnv = {};
let endpoints: readonly string[] = [];
let stop: SharedCluster["stop"];

beforeAll(async () => {
  ({ folder, env, endpoints, stop } = await startCluster());
});

afterAll(() => stop());

async function ok(...args: readonly string[]): Promise<string> {
  return (await runOk(args, env)).trim();
}

function newClient(): PlacementClient {
  return clientOf(endpoints, { deadlineMs: 30_000 });
}

test("a command under lock runs exclusively and is stopped when the lock is lost", async () => {
  const holder = start(
    [
      "lock",
      "jobs",
      "--ttl-ms",
      String(TTL_MS),
      "--",
      "sh",
      "-c",
      "echo token $PLACEMENT_LOCK_REVISION; exec sleep 60",
    ],
    env,
  );
  const [, token = ""] = await holder.says(/token (\d+)/);
  const late = await run(["lock", "jobs", "--wait-ms", "0", "--", "true"], env);
  expect(late).toMatchObject({
    status: 6,
    stderr: expect.stringMatching(/^jobs: not locked: another client holds it$/m),
  });
  const next = start(["lock", "jobs", "--", "sh", "-c", "echo token $PLACEMENT_LOCK_REVISION; exit 9"], env);
  await next.says(/waiting until the holder/);

  const client = newClient();
  // Waiters have leases too, so the fencing token identifies the holder's.
  const { entries } = await client.range({ prefix: "jobs/" });
  const held = entries.find(({ createRevision }) => createRevision === BigInt(token));
  expect(await client.revokeLease(held?.leaseId ?? 0n)).toBe(true);
  expect(await holder.finished).toMatchObject({
    status: 7,
    stderr: expect.stringContaining("the lock was lost"),
  });
  const [, higher = ""] = await next.says(/token (\d+)/);
  expect(BigInt(higher)).toBeGreaterThan(BigInt(token));
  expect((await next.finished).status).toBe(9);
});

test("leases survive a killed leader, and a killed holder's keys expire after the TTL", async () => {
  const client = newClient();
  const ids: string[] = [];
  const holders: TestProcess[] = [];
  for (const name of ["one", "two"]) {
    const id = await ok("lease", "grant", "--ttl-ms", String(TTL_MS));
    const holder = start(["lease", "keep", id], env);
    await holder.says(/renewed for/);
    await client.set(`alive/${name}`, id, { leaseId: BigInt(id) });
    ids.push(id);
    holders.push(holder);
  }
  const { id: leader } = await client.leader();
  process.kill(pidOfNode(join(folder, "data"), Number(leader)), "SIGKILL");
  const watchedUntilMs = performance.now() + 1.5 * TTL_MS;
  while (performance.now() < watchedUntilMs) {
    const { entries } = await client.range({ prefix: "alive/" });
    const message = holders.map(({ stderr }) => stderr).join("");
    expect(
      entries.map(({ key }) => key),
      message,
    ).toEqual(["alive/one", "alive/two"]);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }

  const gone = deletedMs(client, "alive/one");
  const killedMs = performance.now();
  holders[0]?.signal("SIGKILL");
  // The holder's last renewal was at most a third of the TTL before the kill.
  expect((await gone) - killedMs).toBeGreaterThan(TTL_MS * 0.6);
  expect(await client.exists("alive/two")).toBe(true);
  holders[1]?.signal("SIGINT");
  expect((await holders[1]?.finished)?.status).toBe(0);
});
