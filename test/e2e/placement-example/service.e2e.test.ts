// Runs examples/placement-center as three processes, and calls it with connect-node's client and with its broker.

import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { PlacementService, type WatchResponse } from "../../../examples/placement-center/gen/placement_pb.js";
import type { machine } from "../../../examples/placement-center/machine.js";
import { connectDatabase, resumeStream } from "../../../src/client.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { freePorts } from "../../support/ports.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestProcess } from "../../support/test-process.js";
import { runOk } from "../support.js";
import { connect, eventually, installExample, LANGUAGES, nodeVariables, run, runBroker } from "./support.js";

async function startNodes(timeoutMs: number) {
  const [folder, ports] = await Promise.all([installExample(), freePorts(6)]);
  const addresses = ports.slice(0, 3).map((port) => `127.0.0.1:${port}`);
  return Promise.all(
    addresses.map(async (address, at) => {
      const env = {
        ...nodeVariables(address, addresses),
        HTTP: `127.0.0.1:${ports[at + 3]}`,
        BROKER_TIMEOUT_MS: `${timeoutMs}`,
      };
      /** Resolves once the node votes. */
      const start = async () => {
        const child = run(folder, ["main.mjs"], env);
        await child.says(/listens on port/);
        await expect.poll(async () => (await fetch(`http://${env.HTTP}/readyz`)).status).toBe(200);
        return child;
      };
      const child = await start();
      const transport = connect(address);
      return {
        id: BigInt(/node (\d+) listens/.exec(child.stdout)?.[1] ?? 0),
        child,
        start,
        folder,
        dataDir: join(folder, env.DATA_DIR),
        address,
        client: createClient(PlacementService, transport),
        metrics: createClient(RaftMetricsService, transport),
      };
    }),
  );
}

test("a dead broker's partitions move exactly once even if the leader is killed", async () => {
  const nodes = await startNodes(6_000);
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

  // The subscriber loads again on another node, before or after the move. The next topic marks the end of what the failure caused.
  const resumed = one.watch({})[Symbol.asyncIterator]();
  const loaded: WatchResponse = (await resumed.next()).value;
  expect(loaded.reset).toBe(true);
  const changed = loaded.placements.filter(({ epoch }) => epoch > seen.index);
  const moved = orders.placements
    .filter(({ brokerId }) => brokerId === 2)
    .map((placement) => ({
      ...placement,
      brokerId: 1,
      brokerAddress: "broker-1:9092",
      epoch: expect.toSatisfy((epoch) => epoch > placement.epoch),
    }));
  expect(changed.length > 0 ? changed : (await resumed.next()).value.placements).toEqual(moved);
  await expect(one.heartbeat(dead ?? {})).rejects.toMatchObject({ code: Code.NotFound });
  await one.heartbeat(survivor);
  const payments = await eventually(() => createTopic(two, "payments"));
  expect((await resumed.next()).value.placements).toEqual(payments.placements);

  const survivors = nodes.filter((node) => node !== leader).map(({ child }) => child);
  for (const child of survivors) child.signal("SIGTERM");
  for (const child of survivors) expect(await child.finished).toMatchObject({ status: 0 });
});

test("the broker keeps its session and its subscription while each node in turn is killed, and one loses its disk", async () => {
  const nodes = await startNodes(10_000);
  const folder = nodes[0]?.folder ?? "";
  const ENDPOINTS = nodes.map(({ address }) => address).join();
  const broker = run(folder, ["broker.mjs"], { ENDPOINTS });
  await broker.says(/has 0 partitions/);
  // This program does not close its transport, and has to exit anyway.
  const createTopic = `
    import { createClient } from "@connectrpc/connect";
    import { clusterTransport } from "raft-node/client";
    import { PlacementService } from "./gen/placement_pb.mjs";
    const transport = clusterTransport({ endpoints: process.env.ENDPOINTS, deadlineMs: 60_000 });
    await createClient(PlacementService, transport).createTopic({ name: process.env.TOPIC, partitions: 1 });`;

  for (const { id, child, start, dataDir } of nodes) {
    await child.kill();
    // The later rounds have a majority only if this node has replaced its former self.
    if (id === nodes[0]?.id) rmSync(dataDir, { recursive: true });
    const creation = run(folder, ["--input-type=module", "-e", createTopic], {
      ENDPOINTS,
      TOPIC: `topic-${id}`,
    });
    expect(await creation.finished).toMatchObject({ status: 0, stderr: "" });
    await broker.says(new RegExp(`topic-${id}/0`));
    await start();
  }
  expect(broker.stdout.match(/^topic.*/gm)).toEqual(nodes.map(({ id }) => `topic-${id}/0 is on broker 1`));
  expect([broker.child.exitCode, broker.stderr]).toEqual([null, ""]);
});

test.for(LANGUAGES)(
  "the partitions of a broker in %s move on SIGTERM, long before its lease would expire",
  async (language) => {
    const [folder, [port]] = await Promise.all([installExample(), freePorts(1)]);
    const ENDPOINTS = `127.0.0.1:${port}`;
    run(folder, ["main.mjs"], { ...nodeVariables(ENDPOINTS), BROKER_TIMEOUT_MS: "600000" });
    const leaving = runBroker(language, folder, { ENDPOINTS, ID: "1" });
    await leaving.says(/has 0 partitions/);
    await createClient(PlacementService, connect(ENDPOINTS)).createTopic({
      name: "orders",
      partitions: 1_000,
    });
    const staying = runBroker(language, folder, { ENDPOINTS, ID: "2" });
    for (const broker of [leaving, staying]) await broker.says(/has 500 partitions/);

    expect(await leaving.stop()).toMatchObject({
      status: 0,
      stdout: expect.stringMatching(/stopped serving\n$/),
    });
    await staying.says(/has 1000 partitions/);
  },
);

test("a broker says why it cannot register, and exits cleanly on SIGTERM during an outage", async () => {
  const [folder, [port]] = await Promise.all([installExample(), freePorts(1)]);
  const ENDPOINTS = `127.0.0.1:${port}`;
  const brokers = LANGUAGES.map((language, at) =>
    runBroker(language, folder, { ENDPOINTS, ID: `${at + 1}`, NODE_REDIRECT_WARNINGS: undefined }),
  );
  for (const broker of brokers)
    await expect.poll(() => broker.stderr, { timeout: 60_000 }).toContain(ENDPOINTS);
  const node = run(folder, ["main.mjs"], nodeVariables(ENDPOINTS));
  for (const broker of brokers) await broker.says(/has 0 partitions/);
  await node.kill();
  for (const result of await Promise.all(brokers.map((broker) => broker.stop())))
    expect(result).toMatchObject({
      status: 0,
      stderr: expect.stringContaining("leaves its lease to expire"),
    });
});

test("a node refuses an empty BROKER_TIMEOUT_MS", async () => {
  const env = { ...nodeVariables(`127.0.0.1:${await freePorts(1)}`), BROKER_TIMEOUT_MS: "" };
  const node = run(await installExample(), ["main.mjs"], env);
  expect(await node.finished).toMatchObject({ status: 1, stderr: expect.stringContaining("ttlMs") });
});

test("a node that lacks only ADDRESSES exits instead of forming a cluster of its own", async () => {
  const { ADVERTISE, DATA_DIR } = nodeVariables(`127.0.0.1:${await freePorts(1)}`);
  const node = run(await installExample(), ["main.mjs"], { ADVERTISE, DATA_DIR });
  await node.finished;
  expect(node.stderr).toContain("addresses");
});

test("a node with certificates and tokens serves only a broker that has a token, and lets only an admin delete a topic", async () => {
  const [folder, [port]] = await Promise.all([installExample(), freePorts(1)]);
  const { cert, key, ca } = createAuthority("authority").issue("node-1");
  for (const [name, text] of Object.entries({ "tls.crt": cert, "tls.key": key, "ca.crt": ca }))
    writeFileSync(join(folder, name), text);
  const TOKENS_FILE = join(folder, "tokens.toml");
  const newToken = async (role: string): Promise<string> => {
    const file = join(folder, `${role}.token`);
    await runOk(["token", "new", "--name", role, "--role", role, "--out", file, "--append-to", TOKENS_FILE]);
    return readFileSync(file, "utf8").trim();
  };
  const [TOKEN, adminToken] = [await newToken("client"), await newToken("admin")];
  const env = { ENDPOINTS: `127.0.0.1:${port}`, CA_FILE: "ca.crt" };
  await run(folder, ["main.mjs"], {
    ...nodeVariables(env.ENDPOINTS),
    TLS_DIR: folder,
    PEER_NAMES: "node-1",
    TOKENS_FILE,
  }).says(/listens on port/);

  for (const language of LANGUAGES) {
    await runBroker(language, folder, { ...env, TOKEN }).says(/has 0 partitions/);
    const { status, stderr } = await runBroker(language, folder, env).finished;
    expect([status, stderr]).toEqual([1, expect.stringMatching(/unauthenticated/i)]);
  }

  const deleteWith = (token: string | undefined) => {
    const db = connectDatabase<typeof machine>({ endpoints: env.ENDPOINTS, tls: { ca }, token });
    return db.commands.deleteTopic({ name: "orders" }).finally(() => db.close());
  };
  await expect(deleteWith(undefined)).rejects.toMatchObject({ code: Code.Unauthenticated });
  await expect(deleteWith(TOKEN)).rejects.toMatchObject({ code: Code.PermissionDenied });
  await expect(deleteWith(adminToken)).rejects.toMatchObject({ code: "notFound" });
});

test("partitions move although an operator has made one count too high and deleted another", async () => {
  const [folder, [port]] = await Promise.all([installExample(), freePorts(1)]);
  const address = `127.0.0.1:${port}`;
  const node = run(folder, ["main.mjs"], { ...nodeVariables(address), BROKER_TIMEOUT_MS: "600000" });
  await node.says(/listens on port/);
  const client = createClient(PlacementService, connect(address));
  const addresses = async (): Promise<string[]> => {
    const found: string[] = [];
    for await (const { placements, cursor } of resumeStream(client.watch, {}, () => ({}))) {
      found.push(...placements.map(({ brokerAddress }) => brokerAddress));
      if (cursor === undefined) break;
    }
    return found;
  };
  await eventually(() => client.registerBroker({ id: 1, address: "first" }));
  await client.createTopic({ name: "orders", partitions: 502 });

  for (const [table, key, next] of [
    ["partitions", '["orders",0]', "second"],
    ["loads", '[1,"second"]', "third"],
  ] as const) {
    await runOk(["table", "delete", table, key, "--endpoints", address]);
    await client.registerBroker({ id: 1, address: next });
    await expect.poll(addresses).toEqual(Array(501).fill(next));
  }
  await runOk(["call", "deleteTopic", '{"name":"orders"}', "--endpoints", address]);
  expect(await addresses()).toEqual([]);
});

test("npm run example checks its steps, and leaves no files", async () => {
  const TMPDIR = temporaryFolder();
  const example = new TestProcess(process.execPath, ["scripts/example.mjs"], {
    cwd: PROJECT_ROOT,
    env: { TMPDIR },
    detached: true,
  });
  onTestFinished(() => example.kill());
  expect(await example.finished).toMatchObject({ status: 0, stderr: "" });
  expect(example.stdout).toMatch(
    /Kill the leader.*broker 2 holds orders.*Freeze broker 2.*has served nothing/s,
  );
  expect(readdirSync(TMPDIR)).toEqual([]);
});
