// The `whileLeader` tasks of a real node neither starve its event loop nor outlive it.

import { once } from "node:events";
import { setImmediate as nextTurn, setTimeout } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { clusterTransport, connectDatabase, PlacementClient } from "../../../src/client.js";
import type { LeaderContext } from "../../../src/database/index.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { defineDatabase, table } from "../../../src/index.js";
import { GROUP_HEADER } from "../../../src/raft/transport/headers.js";
import { startCluster } from "../../support/nodes.js";

const machine = defineDatabase({
  tables: { workers: table<string, { epoch: bigint }>() },
  leases: { workers: { ttlMs: 10_000 } },
  commands: { sweep: { apply() {} } },
  queries: { count: () => 0 },
  views: { all: () => ({ workers: {} }) },
});

async function drain(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/** Returns the names of the calls that a loop can repeat many times, catching their errors, while the event loop stands still. */
async function starving(calls: Record<string, () => Promise<unknown>>): Promise<string[]> {
  const names: string[] = [];
  for (const [name, call] of Object.entries(calls)) {
    await nextTurn();
    let hasTurned = false;
    setImmediate(() => {
      hasTurned = true;
    });
    for (let round = 0; round < 20 && !hasTurned; round += 1) await Promise.allSettled([call()]);
    if (!hasTurned) names.push(name);
  }
  return names;
}

test("no loop around a call that ends at once starves the event loop", async () => {
  const { replica } = await startCluster(1, { machine });
  const { promise: started, resolve } = Promise.withResolvers<LeaderContext>();
  const task = replica.whileLeader(resolve);
  const { signal, sleep } = await started;
  await task.close();
  const endpoints = [`127.0.0.1:${replica.address.port}`];
  const [db, transport, store] = [
    connectDatabase<typeof machine>({ endpoints }),
    clusterTransport({ endpoints }),
    new PlacementClient({ endpoints }),
  ];
  onTestFinished(async () => void (await Promise.all([db.close(), transport.close(), store.close()])));
  const { node } = replica;
  const view = await replica.views.all();
  const kv = createClient(KvService, transport);
  const calls: Record<string, () => Promise<unknown>> = {
    sleep: () => sleep(1),
    write: () => replica.write("a", { signal }),
    read: () => replica.read(() => 0, { signal }),
    command: () => replica.commands.sweep(undefined, { signal }),
    query: () => replica.queries.count(undefined, { signal }),
    scan: () => replica.scan("workers", { signal }),
    changes: () => drain(replica.changes({ signal })),
    view: () => replica.views.all(undefined, { signal }),
    updates: () => drain(replica.views.all.updates(undefined, { signal })),
    hold: () => replica.leases.workers.hold("a", 1n, { signal }),
    renew: () => replica.leases.workers.renew("a", 1n, { signal }),
    whileHeld: () => replica.leases.workers.whileHeld("a", 1n, () => {}, { signal }),
    require: () => replica.formats.require(2 ** 31),
    propose: () => node.propose(Buffer.from("a"), { signal }),
    readIndex: () => node.readIndex({ signal }),
    takeSnapshot: () => node.takeSnapshot({ signal }),
    addLearner: () => node.addLearner(2, "127.0.0.1:1", { signal }),
    transferLeadership: () => node.transferLeadership(2, { signal }),
    remoteCommand: () => db.commands.sweep(undefined, { signal }),
    remoteQuery: () => db.queries.count(undefined, { signal }),
    remoteView: () => db.views.all(undefined, { signal }),
    remoteChanges: () => drain(db.changes({ signal })),
    sync: () => view.sync({ signal }),
    rpc: () => kv.get({ key: "a" }, { signal }),
    get: () => store.get("a", { signal }),
    set: () => store.set("a", "b", { signal }),
    lock: () => store.lock("a", { signal }),
    watch: () => drain(store.watch({ key: "a" }, { signal })),
  };
  const invalid = { deadlineMs: -1 };
  const headers = { [GROUP_HEADER]: "1" };
  const invalidCalls: typeof calls = {
    invalidCommand: () => db.commands.sweep(undefined, invalid),
    invalidQuery: () => db.queries.count(undefined, invalid),
    invalidView: () => db.views.all(undefined, invalid),
    invalidRpc: () => kv.get({ key: "a" }, { headers }),
    invalidStream: () => drain(kv.watch({}, { headers })),
    invalidGet: () => store.get("a", invalid),
    invalidRange: () => store.deleteRange({ prefix: "a" }, { limit: 0 }),
    invalidEntries: () => drain(store.entries({ prefix: "a" }, invalid)),
    invalidEndpoint: () => store.metrics("no address"),
  };
  expect(await starving({ ...calls, ...invalidCalls })).toEqual([]);

  await Promise.all([view.close(), db.close(), transport.close(), store.close()]);
  const closedCalls: typeof calls = {
    sync: () => view.sync(),
    differences: () => drain(view),
    command: () => db.commands.sweep(),
    changes: () => drain(db.changes()),
    rpc: () => kv.get({ key: "a" }),
    set: () => store.set("a", "b"),
    watch: () => drain(store.watch({ key: "a" })),
  };
  expect(await starving(closedCalls)).toEqual([]);
});

test("close waits for a task that writes while it cleans up", async () => {
  const { replica } = await startCluster(1, { machine, shutdownGraceMs: 60_000 });
  let hasCleanedUp = false;
  await new Promise<void>((started) =>
    replica.whileLeader(async ({ signal }) => {
      started();
      await once(signal, "abort");
      await setTimeout(20);
      await replica.commands.sweep(undefined, { deadlineMs: 60_000 });
      hasCleanedUp = true;
    }),
  );
  await replica.close();
  expect(hasCleanedUp).toBe(true);
});

test("close gives up on a task that never returns", async () => {
  const { replica } = await startCluster(1, { machine, shutdownGraceMs: 20 });
  await new Promise<void>((started) => replica.whileLeader(() => new Promise(() => started())));
  await replica.close();
  expect(replica.node.status().state).toBe("stopped");
});
