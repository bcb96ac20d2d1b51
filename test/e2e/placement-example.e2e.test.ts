// Runs examples/placement-center as three processes, and calls it with connect-node's client.

import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Code, createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { build } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { PlacementService, type WatchResponse } from "../../examples/placement-center/gen/placement_pb.js";
import { RaftMetricsService } from "../../src/gen/service_pb.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";

/** Compiles the example into a project of its own, which uses the built package. */
async function installExample(): Promise<string> {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(folder, "node_modules/raft-node"));
  for (const scope of ["node_modules/@bufbuild", "node_modules/@connectrpc"])
    symlinkSync(join(PROJECT_ROOT, scope), join(folder, scope));
  const entryPoints = [join(PROJECT_ROOT, "examples/placement-center/main.ts")];
  await build({
    entryPoints,
    outfile: join(folder, "main.mjs"),
    bundle: true,
    format: "esm",
    packages: "external",
    tsconfigRaw: {},
  });
  return folder;
}

async function startNodes() {
  const [folder, ports] = await Promise.all([installExample(), freePorts(3)]);
  const MEMBERS = ports.map((port, at) => `${at + 1}=127.0.0.1:${port}`).join(",");
  return Promise.all(
    ports.map(async (port, at) => {
      const child = new TestProcess(process.execPath, ["main.mjs"], {
        cwd: folder,
        env: {
          ID: `${at + 1}`,
          MEMBERS,
          BROKER_TIMEOUT_MS: "6000",
        },
      });
      const baseUrl = `http://127.0.0.1:${port}`;
      const sessionManager = new Http2SessionManager(baseUrl);
      onTestFinished(async () => {
        sessionManager.abort();
        child.signal("SIGKILL");
        await child.finished;
      });
      await child.says(/listens on port/);
      const transport = createGrpcTransport({ baseUrl, sessionManager });
      return {
        id: BigInt(at + 1),
        child,
        client: createClient(PlacementService, transport),
        metrics: createClient(RaftMetricsService, transport),
      };
    }),
  );
}

/** Repeats a call that is safe to repeat, because an election can outlast a deadline on a busy machine. */
async function eventually<T>(call: () => Promise<T>): Promise<T> {
  const results: T[] = [];
  await expect.poll(async () => results.push(await call())).toBe(1);
  return results[0] as T;
}

test("a dead broker's partitions move exactly once even if the leader is killed", async () => {
  const nodes = await startNodes();
  const leaderId = await eventually(async () => {
    const { leaderId: id = 0n } = (await nodes[0]?.metrics.metrics({})) ?? {};
    expect(id).not.toBe(0n);
    return id;
  });
  const leader = nodes.find(({ id }) => id === leaderId);
  const [one, two] = nodes.filter((node) => node !== leader).map(({ client }) => client);
  if (leader === undefined || one === undefined || two === undefined) throw new Error("expected three nodes");

  const sessions = await Promise.all(
    [1, 2].map((id) => eventually(() => one.registerBroker({ id, address: `broker-${id}:9092` }))),
  );
  const alive = new Set(sessions);
  const heartbeats = sessions.map(async (session) => {
    for (; alive.has(session); await sleep(100)) await two.heartbeat(session).catch(() => {});
  });
  onTestFinished(async () => {
    alive.clear();
    await Promise.all(heartbeats);
  });
  const createTopic = (client: typeof one, name: string, key = name) =>
    client.createTopic({ name, partitions: 4 }, { headers: { "idempotency-key": key } });
  const watch = leader.client.watch({})[Symbol.asyncIterator]();
  expect((await watch.next()).value).toMatchObject({ placements: [] });
  const orders = await eventually(() => createTopic(one, "orders"));
  const seen: WatchResponse = (await watch.next()).value;
  expect(seen.placements).toEqual(orders.placements);
  expect(orders.placements.map(({ brokerId }) => brokerId).toSorted()).toEqual([1, 1, 2, 2]);

  const [survivor = {}, dead] = sessions;
  if (dead !== undefined) alive.delete(dead);
  leader.child.signal("SIGKILL");
  expect(await eventually(() => createTopic(two, "orders"))).toEqual(orders);
  await expect(createTopic(two, "orders", "another key")).rejects.toMatchObject({ code: Code.AlreadyExists });

  // The subscriber resumes on another node. The next topic marks the end of what the failure caused.
  const resumed = one.watch({ after: seen.index })[Symbol.asyncIterator]();
  const moved = orders.placements
    .filter(({ brokerId }) => brokerId === 2)
    .map((placement) => ({ ...placement, brokerId: 1, brokerAddress: "broker-1:9092" }));
  expect((await resumed.next()).value.placements).toEqual(moved);
  await expect(one.heartbeat(dead ?? {})).rejects.toMatchObject({ code: Code.NotFound });
  await one.heartbeat(survivor);
  const payments = await eventually(() => createTopic(two, "payments"));
  expect((await resumed.next()).value.placements).toEqual(payments.placements);

  const survivors = nodes.filter((node) => node !== leader).map(({ child }) => child);
  for (const child of survivors) child.signal("SIGTERM");
  for (const child of survivors) expect(await child.finished).toMatchObject({ status: 0 });
});
