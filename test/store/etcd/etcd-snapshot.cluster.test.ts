// A snapshot fetched by etcd's own tool is a valid backup for this project's command.

import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Code, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { verifyBackup } from "../../../src/admin/backup/backups.js";
import { KV, Maintenance } from "../../../src/gen/etcd/rpc_pb.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestCluster } from "../cluster.js";

test("a snapshot is a valid backup and has a length that etcd's tools accept", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const file = join(temporaryFolder(), "backup");
  for (let length = 1; length <= 3; length += 1) {
    const put = { key: Buffer.from("a"), value: Buffer.alloc(length * 150) };
    const { header } = await createClient(KV, transport).put(put);
    const blobs: Uint8Array[] = [];
    let remaining = -1n;
    for await (const { blob, remainingBytes } of createClient(Maintenance, transport).snapshot({})) {
      blobs.push(blob);
      remaining = remainingBytes;
    }
    expect(remaining).toBe(0n);
    const backup = Buffer.concat(blobs);
    // Whole 512-byte sectors, followed by a SHA-256.
    expect(backup.length % 512).toBe(32);
    await writeFile(file, backup);
    expect(await verifyBackup(file)).toMatchObject({ store: { revision: header?.revision } });
  }
});

test("a node that is not a member yet reports that it has nothing to back up", async () => {
  const cluster = await TestCluster.start(onTestFinished, 0, { spare: 1 });
  await cluster.startNode(1n, { join: true });
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const blobs = createClient(Maintenance, transport).snapshot({})[Symbol.asyncIterator]();
  await expect(blobs.next()).rejects.toMatchObject({
    code: Code.Unavailable,
    rawMessage: "this node waits to be added to a cluster and has no data yet: use another node",
  });
});
