// Idempotency keys on real nodes: forwarding, restarts, backups and many groups.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { restoreBackup, saveBackup } from "../../../src/admin/backup/backups.js";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { clientRoutes, MemoryStateMachine } from "../../../src/index.js";
import { newHardState, newNormalEntry } from "../../../src/raft/core/messages.js";
import { bootstrapRecord } from "../../../src/raft/runtime/bootstrap/initialize.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { digestOf, tagOf } from "../../../src/raft/runtime/receipts/tag.js";
import { GroupLogs } from "../../../src/raft/storage/group-logs.js";
import { logFolder } from "../../../src/server/process/host-folder.js";
import { transportTo } from "../../support/calls.js";
import { ListMachine } from "../../support/list-machine.js";
import { addressesFor, quickOptions, startHost, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const KEY = { idempotencyKey: "order-1", deadlineMs: 60_000 };

test("every node answers a retry with the first result, by write and by RaftClientService", async () => {
  const members = await addressesFor(3);
  const options = { ...quickOptions(members), stateMachine: () => new ListMachine(), routes: clientRoutes };
  const nodes = await Promise.all(members.map((at) => startNode(at, options)));
  const responses = await Promise.all(
    nodes.flatMap((node) => [
      node.write("a", KEY),
      createClient(RaftClientService, transportTo(node)).write(
        { command: Buffer.from("a") },
        { headers: { "idempotency-key": KEY.idempotencyKey }, timeoutMs: KEY.deadlineMs },
      ),
    ]),
  );
  expect(new Set(responses.map(({ result, index }) => `${Buffer.from(result)} at ${index}`)).size).toBe(1);
  for (const node of nodes) {
    expect(await node.read(({ list }) => list)).toEqual(["a"]);
    expect(node.metrics().node).toMatchObject({ receipts: 1, keptResults: 1 });
  }
});

test("forwarded and remote retries with a large result wait for memory, and no call is cancelled for it", async () => {
  const members = await addressesFor(2);
  const large = Buffer.alloc(1024 * 1024);
  const warnings: string[] = [];
  const options = {
    ...quickOptions(members),
    logger: { ...SILENT, warn: (_: object, message: string) => void warnings.push(message) },
    stateMachine: () => new MemoryStateMachine({ apply: () => large, snapshot: () => "", restore() {} }),
    transportLimits: { maxCallMemoryBytes: 32 * large.length },
    routes: clientRoutes,
  };
  for (const node of await Promise.all(members.map((at) => startNode(at, options)))) {
    await node.write("a", KEY);
    const retries = Array.from({ length: 70 }, () =>
      node.write("a", KEY).then(({ result }) => result.length),
    );
    expect(new Set(await Promise.all(retries))).toEqual(new Set([large.length]));
    if (!node.node.isLeader) continue;
    const client = createClient(RaftClientService, transportTo(node));
    const call = { headers: { "idempotency-key": KEY.idempotencyKey }, timeoutMs: KEY.deadlineMs };
    const calls = retries.map(() =>
      client.write({ command: Buffer.from("a") }, call).then(({ result }) => result.length),
    );
    expect(new Set(await Promise.all(calls))).toEqual(new Set([large.length]));
  }
  expect(warnings.filter((message) => message.includes("too much memory"))).toEqual([]);
});

test.each(["in memory", "on disk"])(
  "with a state %s, a key survives a compaction, a restart and a restore",
  async (where) => {
    const members = await addressesFor(1);
    const [at] = members;
    const folder = temporaryFolder();
    const start = (name: string, disk: Map<string, Uint8Array>) =>
      startNode(at, {
        ...quickOptions(members),
        clusterId: name,
        dataDir: join(folder, name),
        stateMachine: () => new ListMachine(where === "on disk" ? disk : undefined),
      });
    const disk = new Map<string, Uint8Array>();
    const original = await start("original", disk);
    const first = await original.write("a", KEY);
    await original.node.takeSnapshot();
    await original.node.compact();
    await original.close();

    const restarted = await start("original", disk);
    expect(await restarted.write("a", KEY)).toEqual(first);
    const file = join(folder, "backup");
    await saveBackup(restarted, file);
    await restarted.write("b", { ...KEY, idempotencyKey: "lost" });
    await restarted.close();
    expect(readFileSync(file).subarray(-16, -8).toString()).toBe("RAFTBAK2");

    await restoreBackup(file, {
      id: 1,
      members,
      clusterId: "restored",
      dataDir: join(folder, "restored"),
    });
    const restored = await start("restored", new Map());
    expect(await restored.write("a", KEY)).toEqual(first);
    await restored.write("c", { ...KEY, idempotencyKey: "lost" });
    expect(restored.stateMachine.list).toEqual(["a", "c"]);
  },
);

test("a node knows a key that a version without receipts has applied, also after a restart", async () => {
  const members = await addressesFor(1);
  const dataDir = temporaryFolder();
  const logs = await GroupLogs.open({ dir: logFolder(dataDir), clusterId: "test", nodeId: 1n });
  const log = await logs.openGroup(0n, { bootstrap: bootstrapRecord(members) });
  const context = tagOf(KEY.idempotencyKey, digestOf("a"), false);
  const entry = { ...newNormalEntry(1n, 2n, Buffer.from("a")), context };
  await log.append({
    snapshot: undefined,
    entries: [entry],
    hardState: newHardState(1n, 0n, 2n),
    mustSync: true,
  });
  await logs.close();
  const disk = new Map<string, Uint8Array>();
  new ListMachine(disk).apply([entry], entry.index);
  const options = { ...quickOptions(members), dataDir, stateMachine: () => new ListMachine(disk) };
  for (const _ of [1, 2]) {
    await using node = await startNode(members[0], options);
    await expect(node.write("a", KEY)).rejects.toThrow("has already run");
    expect(node.stateMachine.list).toEqual(["a"]);
  }
});

test("each group of a node has its own keys", async () => {
  const members = await addressesFor(1);
  const host = await startHost(members[0], {
    group: () => ({ stateMachine: () => new ListMachine() }),
    logger: SILENT,
  });
  for (const id of [7n, 8n]) {
    const group = await host.createGroup({ id, members });
    for (const _ of [1, 2]) await group.write(`for ${id}`, KEY);
    expect(group.stateMachine.list).toEqual([`for ${id}`]);
  }
});
