// Three processes of examples/placement-center serve brokers and a writer while a broker dies, the leader is killed during its
// failover, and a node is added. EXAMPLE_PARTITIONS and EXAMPLE_BROKERS set the size.

import { setTimeout as sleep } from "node:timers/promises";
import { createClient, type Transport } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { type Placement, PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import { clusterTransport, resumeStream } from "../../../src/client.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { freePorts } from "../../support/ports.js";
import { TestProcess } from "../../support/test-process.js";
import type { Report } from "./broker-process.js";
import { compile, connect, installExample, nodeVariables, run } from "./support.js";

const PARTITIONS = Number(process.env["EXAMPLE_PARTITIONS"] ?? 12_000);
const BROKERS = Number(process.env["EXAMPLE_BROKERS"] ?? 4);
/** A hundred processes do not fit on a small machine, and a hundred loads block one event loop for longer than a lease lasts. */
const BROKERS_PER_PROCESS = 10;
const PARTITIONS_PER_TOPIC = 1_000;
const TIMEOUT_MS = 300_000 + PARTITIONS;
/** The limit for all nodes together. Copies of half a million partitions would take more. */
const MAX_HEAP_GROWTH_MIB = 48;
const HEAP_PROBE = `process.on("SIGUSR2", () => { gc(); console.log("heap", String(process.memoryUsage().heapUsed)); })`;
const NODE_ARGS = ["--expose-gc", "--import", `data:text/javascript,${HEAP_PROBE}`, "main.mjs"];

const nameOf = ({ topic, partition }: Placement): string => `${topic}/${partition}`;

/** The calls that run in the background. The first one that fails ends the test. */
class Background {
  pauses = 0;
  readonly slowestMs = { write: 0, heartbeat: 0 };
  readonly #failure = new AbortController();

  add(work: Promise<unknown>): void {
    work.catch((error: unknown) => this.#failure.abort(error));
  }

  record(kind: "write" | "heartbeat", tookMs: number): void {
    this.slowestMs[kind] = Math.max(this.slowestMs[kind], Math.round(tookMs));
  }

  async until(condition: () => boolean | Promise<boolean>, intervalMs = 10): Promise<void> {
    do {
      await sleep(intervalMs);
      this.#failure.signal.throwIfAborted();
    } while (!(await condition()));
  }
}

interface Broker {
  readonly id: number;
  readonly partitions: Set<string>;
  onPlacement?: (name: string) => void;
}

/** Resolves when the brokers have registered. They begin to load when their process receives a message. */
async function startBrokers(
  folder: string,
  endpoints: string[],
  brokers: Broker[],
  background: Background,
): Promise<TestProcess> {
  const env = { ENDPOINTS: endpoints.join(), IDS: brokers.map(({ id }) => id).join() };
  const running = new TestProcess(process.execPath, ["broker-process.mjs"], { cwd: folder, env, ipc: true });
  onTestFinished(() => running.kill());
  background.add(running.finished.then(({ stderr }) => expect(running.exit, stderr).toBe("SIGKILL")));
  running.child.on("message", (report: Report) => {
    if (report.kind === "pause") background.pauses += 1;
    if (report.kind === "heartbeat") background.record("heartbeat", report.tookMs);
    if (report.kind !== "update") return;
    const { partitions, onPlacement } = brokers.find(({ id }) => id === report.id) ?? expect.fail();
    if (report.reset) partitions.clear();
    for (const [name, isOwn] of report.rows) {
      if (isOwn) {
        partitions.add(name);
        onPlacement?.(name);
      } else partitions.delete(name);
    }
  });
  await running.says(/registered/);
  return running;
}

function connectToCluster(endpoints: string[]): Transport {
  const transport = clusterTransport({ endpoints, deadlineMs: 60_000, token: readLocalToken });
  onTestFinished(() => transport.close());
  return transport;
}

/** Returns the memory that a node's heap retains after a garbage collection. */
async function heapMib(node: TestProcess): Promise<number> {
  node.stdout = "";
  node.signal("SIGUSR2");
  return Math.round(Number((await node.says(/^heap (\d+)\n/m))[1]) / 2 ** 20);
}

/** Returns the broker of each partition, as one node has stored it. */
async function placementsOn(address: string): Promise<Map<string, number>> {
  const client = createClient(PlacementService, connect(address));
  const stored = new Map<string, number>();
  for await (const { placements, cursor } of resumeStream(client.watch, {}, () => ({}))) {
    for (const placement of placements) stored.set(nameOf(placement), placement.brokerId);
    if (cursor === undefined) break;
  }
  return stored;
}

test("no write is lost, and every broker gets its partitions, while a broker dies, the leader is killed and a node is added", {
  timeout: TIMEOUT_MS,
}, async () => {
  const [folder, ports] = await Promise.all([installExample(), freePorts(4)]);
  const [spare = "", ...endpoints] = ports.map((port) => `127.0.0.1:${port}`);
  const start = (address: string, all: string[]) => run(folder, NODE_ARGS, nodeVariables(address, all));
  const nodes = endpoints.map((address) => start(address, endpoints));
  const transport = connectToCluster(endpoints);
  const client = createClient(PlacementService, transport);
  const metrics = createClient(RaftMetricsService, transport);
  const admin = createClient(RaftAdminService, transport);
  const background = new Background();
  const startedMs = performance.now();
  const progress = async (text: string): Promise<void> => {
    const { term } = await metrics.leader({});
    console.log(
      `${((performance.now() - startedMs) / 1_000).toFixed(1)} s, term ${term}: ${text}. ${background.pauses} pauses. Slowest calls in ms:`,
      background.slowestMs,
    );
  };
  const voters = async () =>
    (await metrics.members({})).membership?.members.filter(({ learner }) => !learner) ?? [];
  const patience = { timeout: TIMEOUT_MS, interval: 100 };
  await expect.poll(voters, patience).toHaveLength(3);

  const brokerWith = (id: number): Broker => ({ id, partitions: new Set() });
  const dead = brokerWith(BROKERS);
  const survivors = Array.from({ length: BROKERS - 1 }, (_, at) => brokerWith(at + 1));
  const brokers = [...survivors, dead];
  await compile(import.meta.dirname, ["broker-process"], folder);
  const doomed = await startBrokers(folder, endpoints, [dead], background);
  const processes = [doomed];
  for (let first = 0; first < survivors.length; first += BROKERS_PER_PROCESS) {
    const some = survivors.slice(first, first + BROKERS_PER_PROCESS);
    processes.push(await startBrokers(folder, endpoints, some, background));
  }
  const acknowledged = new Map<string, number>();
  const createTopic = async (name: string, partitions: number): Promise<void> => {
    const { placements } = await client.createTopic({ name, partitions });
    for (const placement of placements) acknowledged.set(nameOf(placement), placement.brokerId);
  };
  const topics = Array(Math.ceil(PARTITIONS / PARTITIONS_PER_TOPIC)).keys();
  const fill = async (): Promise<void> => {
    for (const topic of topics) {
      await createTopic(`orders-${topic}`, PARTITIONS_PER_TOPIC);
      if (acknowledged.size % 200_000 === 0) await progress(`${acknowledged.size} partitions`);
    }
  };
  await Promise.all([fill(), fill(), fill()]);

  const heapsBefore = await Promise.all(nodes.map(heapMib));
  await progress(`the heaps have ${heapsBefore.join(", ")} MiB, and all brokers begin to load`);
  let isWriting = true;
  const writer = (async () => {
    for (let topic = 0; isWriting; topic += 1) {
      const sentMs = performance.now();
      await createTopic(`payments-${topic}`, 3);
      background.record("write", performance.now() - sentMs);
      await sleep(50);
    }
  })();
  background.add(writer);
  let moved = 0;
  for (const broker of survivors) {
    broker.onPlacement = (name) => {
      if (acknowledged.get(name) === dead.id) moved += 1;
    };
  }
  for (const { child } of processes) child.send("load");
  const haveAll = (some: Broker[]) =>
    some.reduce((sum, { partitions }) => sum + partitions.size, 0) >= acknowledged.size;
  await background.until(() => haveAll(brokers));
  const heaps = await Promise.all(nodes.map(heapMib));
  await progress(`${BROKERS} brokers have their partitions, and the heaps have ${heaps.join(", ")} MiB`);
  const growthMib = heaps.reduce((sum, heap, at) => sum + heap - (heapsBefore[at] ?? 0), 0);
  expect.soft(growthMib, "no node holds copies for the brokers").toBeLessThan(MAX_HEAP_GROWTH_MIB);

  await doomed.kill();
  await background.until(() => moved > 0);
  const { leaderId } = await metrics.leader({});
  const leader = (await voters()).find(({ id }) => id === leaderId)?.address ?? "";
  await nodes[endpoints.indexOf(leader)]?.kill();
  await progress(
    `the leader was killed when ${moved} of the dead broker's ${dead.partitions.size} partitions had moved`,
  );
  await background.until(() => haveAll(survivors));
  await progress("the failover is complete");

  // Without the log, the new node needs a snapshot.
  await admin.compact({});
  for (const address of [leader, spare]) nodes.push(start(address, [...endpoints, spare]));
  await expect.poll(voters, patience).toHaveLength(4);
  isWriting = false;
  await writer;
  await background.until(() => haveAll(survivors));
  await progress("the new node votes");

  // The brokers have followed the surviving nodes, so the two others remain to be checked.
  const replicas = await Promise.all([leader, spare].map(placementsOn));
  await progress("the restarted node and the new one have sent their placements");
  const held = new Map(
    survivors.flatMap(({ id, partitions }) => Array.from(partitions, (name) => [name, id])),
  );
  const loads = survivors.map(({ partitions }) => partitions.size);
  expect(
    loads.reduce((sum, load) => sum + load),
    "no partition has two brokers",
  ).toBe(held.size);
  expect(Math.max(...loads) - Math.min(...loads)).toBeLessThanOrEqual(1);
  expect(
    [...acknowledged].find(([name, id]) => (id === dead.id ? !held.has(name) : held.get(name) !== id)),
  ).toBeUndefined();
  for (const stored of replicas) {
    expect(stored.size).toBe(acknowledged.size);
    expect([...stored].find(([name, id]) => held.get(name) !== id)).toBeUndefined();
  }
});
