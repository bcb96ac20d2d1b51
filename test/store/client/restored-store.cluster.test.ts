// Tests a client whose store is restored from a backup at the same addresses. The revisions and changes that the client knows
// must no longer be valid, whatever has been written since.

import { rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { restoreBackup, saveBackup } from "../../../src/admin/backup/backups.js";
import type { PlacementClient } from "../../../src/store/client/client.js";
import { clientOf } from "../../support/client.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestCluster } from "../cluster.js";

const LOST = 5;

/** Saves a backup, and returns a function that restores the cluster from it at the same address. */
async function backUp(cluster: TestCluster, client: PlacementClient) {
  const file = join(temporaryFolder(), "backup");
  await saveBackup(client, file, { deadlineMs: 15_000 });
  return async () => {
    await cluster.stopNode(1n);
    rmSync(cluster.dataDir(1n), { recursive: true });
    const members = new Map([[1n, cluster.address(1n)]]);
    const started = { dataDir: cluster.dataDir(1n), id: 1n, clusterId: "test", members };
    await restoreBackup(file, { ...started, reuseClusterId: true });
    await cluster.startNode(1n);
  };
}

async function clusterOfOne() {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const client = clientOf(cluster.endpoints);
  await expect.poll(() => cluster.node(1n).store.commandFormats.allowed).toBeGreaterThan(1);
  return { cluster, client };
}

test("a client writes nothing to a rehearsal at its only address, but follows the restore after it", async () => {
  let overrides = {};
  const cluster = await TestCluster.start(onTestFinished, 1, { perNode: () => overrides });
  const client = clientOf(cluster.endpoints);
  await client.set("owner", "production");
  const file = join(temporaryFolder(), "backup");
  await saveBackup(client, file, { deadlineMs: 15_000 });
  const restore = async (clusterId: string, rehearsal: boolean) => {
    await cluster.stopNode(1n);
    const place = { clusterId, dataDir: join(temporaryFolder(), "data") };
    await restoreBackup(file, { ...place, id: 1n, members: cluster.addresses, rehearsal });
    overrides = place;
    await cluster.startNode(1n);
  };

  await restore("drill", true);
  await expect(client.set("owner", "nobody", { deadlineMs: 3_000 })).rejects.toThrow();
  expect((await clientOf(cluster.endpoints).get("owner"))?.text).toBe("production");
  await restore("successor", false);
  await client.set("owner", "successor");
  expect((await clientOf(cluster.endpoints).get("owner"))?.text).toBe("successor");
});

test("a node that was restored from a snapshot of etcd tells clients that it is a rehearsal", async () => {
  const file = fileURLToPath(new URL("../etcd/snapshots/empty.db.gz", import.meta.url));
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.stopNode(1n);
  const dataDir = cluster.dataDir(1n);
  rmSync(dataDir, { recursive: true });
  await restoreBackup(file, {
    dataDir,
    id: 1n,
    clusterId: "test",
    members: cluster.addresses,
    rehearsal: true,
  });
  await cluster.startNode(1n);
  const { identity } = await clientOf(cluster.endpoints).metrics(cluster.address(1n));
  expect(identity?.rehearsal).toBe(true);
});

test("after a restore, old watches fail as compacted and new revisions exceed all old ones", async () => {
  const { cluster, client } = await clusterOfOne();
  await client.set("a/before", "");
  const restore = await backUp(cluster, client);

  const watch = client.watch({ prefix: "a/" });
  await watch.next();
  let known = 0n;
  for (let number = 0; number < LOST; number += 1) {
    known = (await client.set(`a/lost${number}`, "")).revision;
    expect((await watch.next()).value?.revision).toBe(known);
  }
  await restore();

  await expect(watch.next()).rejects.toMatchObject({ reason: "compacted" });
  const revisions: bigint[] = [];
  for (let number = 0; number < 2 * LOST; number += 1) {
    revisions.push((await client.set(`a/new${number}`, "")).revision);
  }
  expect(revisions[0]).toBeGreaterThan(known);
  const late = client.watch({ prefix: "a/" }, { fromRevision: known + 1n });
  await expect(late.next()).rejects.toMatchObject({ reason: "compacted" });

  const { entries, revision } = await client.range({ prefix: "a/" });
  expect(entries).toHaveLength(1 + 2 * LOST);
  const anew = client.watch({ prefix: "a/" }, { fromRevision: revision + 1n });
  expect((await anew.next()).value?.revision).toBe(revision);
  await anew.return(undefined);
});

test("after a restore, holders lose their leases, whether or not the backup has them", async () => {
  const { cluster, client } = await clusterOfOne();
  await expect.poll(() => cluster.node(1n).store.commandFormats.allowed).toBeGreaterThan(3);
  const ttlMs = 60_000;
  const before = await client.grantLease({ ttlMs });
  const restore = await backUp(cluster, client);
  const lost = await client.grantLease({ ttlMs });
  await restore();

  const anew = await client.grantLease({ ttlMs });
  for (const { id } of [before, lost]) {
    await expect(client.keepLease(id)).rejects.toMatchObject({ reason: "leaseNotFound" });
  }
  expect(await client.keepLease(anew.id)).toMatchObject({ ttlMs });
});
