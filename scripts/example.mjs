// `npm run example` runs three nodes and three brokers of examples/placement-center in a temporary folder. It kills a broker and
// the leader, freezes another broker, and checks after each step that the live brokers share the partitions.
// `npm run example -- own-state-machine` runs three nodes of that example, and its client before and after it kills the leader.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { createClient } from "@connectrpc/connect";
import { ensureBuilt } from "./ensure-built.mjs";

const PARTITIONS = 6;
const DEADLINE_MS = 60_000;

const EXAMPLES = new Map([
  ["placement-center", runPlacementCenter],
  ["own-state-machine", runOwnStateMachine],
]);
const [example = "placement-center"] = process.argv.slice(2);
const runExample = EXAMPLES.get(example);
if (runExample === undefined) {
  console.error(`There is no example ${example}. Choose ${[...EXAMPLES.keys()].join(" or ")}.`);
  process.exit(2);
}

await ensureBuilt();
const { clusterTransport, connectDatabase } = await import("raft-node/client");
const { RaftMetricsService } = await import("raft-node/advanced");

const sources = fileURLToPath(new URL(`../examples/${example}`, import.meta.url));
const folder = mkdtempSync(join(tmpdir(), "raft-node-example-"));
const programs = [];
const ending = new AbortController();
const interruption = new Promise((resolve) => {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => resolve(1));
  process.stdout.on("error", () => resolve(1));
});

async function freeAddresses(length) {
  const servers = Array.from({ length }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

/** The program inherits no variables, because one such as LISTEN or TOKEN would configure it. Nodes keep a token in their home. */
function start(name, file, env) {
  const child = spawn(process.execPath, [join(sources, file)], {
    cwd: folder,
    env: { ...env, HOME: folder, USERPROFILE: folder },
  });
  const closed = once(child, "close");
  const kill = () => {
    child.kill("SIGKILL");
    return closed;
  };
  const program = { name, child, kill, output: "" };
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding("utf8").on("data", (text) => {
      program.output += text;
    });
  programs.push(program);
  return program;
}

async function until(goal, isReached) {
  for (const endMs = performance.now() + DEADLINE_MS; ; await sleep(100)) {
    const failed = programs.find(
      ({ child }) => !child.killed && (child.exitCode ?? child.signalCode) !== null,
    );
    if (failed !== undefined) throw new Error(`${failed.name} has exited`);
    if (await isReached()) return;
    if (performance.now() > endMs) throw new Error(`it has waited ${DEADLINE_MS} ms for ${goal}`);
  }
}

/** Returns the partitions that a broker holds according to its own output. */
function heldBy({ output }) {
  const sincePause = output.split("has stopped serving").at(-1);
  const latest = new Map(
    Array.from(sincePause.matchAll(/^(\S+) (is on|has left) broker/gm), (match) => match.slice(1)),
  );
  return [...latest.keys()].filter((name) => latest.get(name) === "is on").sort();
}

async function showPartitions(brokers, topics) {
  const all = topics
    .flatMap((topic) => Array.from({ length: PARTITIONS }, (_, at) => `${topic}/${at}`))
    .sort();
  await until("the brokers to share the partitions evenly", () => {
    const held = brokers.map(heldBy);
    return held.flat().sort().join() === all.join() && held.every(({ length }) => length === held[0].length);
  });
  for (const broker of brokers)
    console.log(`  ${broker.name} holds ${heldBy(broker).join(" ") || "nothing"}`);
}

async function freeze(broker, storage, others, topics) {
  const countWrites = () => readFileSync(join(folder, storage), "utf8").split("\n").length - 1;
  console.log(`Freeze ${broker.name}, and wait until its lease expires.`);
  broker.child.kill("SIGSTOP");
  await showPartitions(others, topics);

  const before = countWrites();
  console.log(
    `Wake ${broker.name}, which has made ${before} writes, and still has its copy of the partitions.`,
  );
  broker.child.kill("SIGCONT");
  await until(`${broker.name} to exit`, () => broker.child.exitCode !== null);
  const late = countWrites() - before;
  if (late > 1) throw new Error(`${broker.name} has made ${late} writes without a lease`);
  const exception = late === 0 ? "" : " but the write in which it froze, which the storage must fence";
  console.log(`  ${broker.name} has served nothing${exception}, and has exited`);
}

async function votersOf(metrics) {
  const { membership } = await metrics.members({});
  return membership.members.filter(({ learner }) => !learner);
}

function startNodes(endpoints, env) {
  return endpoints.map((address, at) =>
    start(`node ${address}`, "main.ts", { ...env, ADVERTISE: address, DATA_DIR: `data-${at}` }),
  );
}

async function findLeader(metrics, nodes) {
  let leader;
  await until("a leader", async () => {
    const { leaderId } = await metrics.leader({});
    const address = (await votersOf(metrics)).find(({ id }) => id === leaderId)?.address;
    leader = nodes.find(({ name }) => name === `node ${address}`);
    return leader !== undefined;
  });
  return leader;
}

async function runPlacementCenter() {
  const { PlacementService } = await import("../examples/placement-center/gen/placement_pb.ts");
  const endpoints = await freeAddresses(3);
  const options = { endpoints, clusterId: `example-${process.pid}`, deadlineMs: DEADLINE_MS };
  const transport = clusterTransport(options);
  const placement = createClient(PlacementService, transport);
  const metrics = createClient(RaftMetricsService, transport);

  console.log("Start three nodes and three brokers.");
  const env = {
    CLUSTER_ID: options.clusterId,
    ADDRESSES: endpoints.join(),
    ENDPOINTS: endpoints.join(),
    BROKER_TIMEOUT_MS: "6000",
  };
  const nodes = startNodes(endpoints, env);
  const brokers = ["1", "2", "3"].map((ID) =>
    start(`broker ${ID}`, "broker.ts", { ...env, ID, STORAGE: `writes-${ID}` }),
  );
  await until("the brokers to start", () =>
    brokers.every(({ output }) => output.includes("has 0 partitions")),
  );
  await until("all nodes to vote", async () => (await votersOf(metrics)).length === nodes.length);
  await showPartitions(brokers, []);

  console.log("Create the topic orders.");
  await placement.createTopic({ name: "orders", partitions: PARTITIONS });
  await showPartitions(brokers, ["orders"]);

  console.log("Kill broker 3, and wait until its lease expires.");
  await brokers.pop().kill();
  await showPartitions(brokers, ["orders"]);

  const leader = await findLeader(metrics, nodes);
  console.log(`Kill the leader, ${leader.name}, and create the topic payments.`);
  await leader.kill();
  await placement.createTopic({ name: "payments", partitions: PARTITIONS });
  await showPartitions(brokers, ["orders", "payments"]);

  console.log("Delete the topic orders.");
  await connectDatabase(options).commands.deleteTopic({ name: "orders" });
  await showPartitions(brokers, ["payments"]);

  if (process.platform === "win32")
    console.log("Windows has no signal that freezes a broker, so that step is left out.");
  else await freeze(brokers.pop(), "writes-2", brokers, ["payments"]);
  console.log("After each step, exactly one live broker held each partition.");
  return 0;
}

async function runOwnStateMachine() {
  const endpoints = await freeAddresses(3);
  const clusterId = `example-${process.pid}`;
  const transport = clusterTransport({ endpoints, clusterId, deadlineMs: DEADLINE_MS });
  const metrics = createClient(RaftMetricsService, transport);
  const runClient = async (topic, epoch) => {
    const env = { ENDPOINTS: endpoints.join(), CLUSTER_ID: clusterId };
    const options = { cwd: folder, env, signal: ending.signal };
    const args = [join(sources, "client.ts"), topic];
    const { stdout } = await promisify(execFile)(process.execPath, args, options);
    console.log(stdout.trimEnd().replaceAll(/^/gm, "  "));
    if (!stdout.includes(`broker 1 has epoch ${epoch}\n`)) throw new Error(`broker 1 lacks epoch ${epoch}`);
  };

  console.log("Start three nodes, register two brokers, and create the topic orders.");
  const nodes = startNodes(endpoints, { CLUSTER_ID: clusterId, ADDRESSES: endpoints.join() });
  await until("the nodes to start", () => nodes.every(({ output }) => output.includes("listens")));
  await until("all nodes to vote", async () => (await votersOf(metrics)).length === nodes.length);
  await runClient("orders", 1);

  const leader = await findLeader(metrics, nodes);
  console.log(`Kill the leader, ${leader.name}, register the brokers again, and create the topic payments.`);
  await leader.kill();
  await runClient("payments", 2);
  console.log("The new leader has continued from the same state.");
  return 0;
}

const status = await Promise.race([runExample(), interruption]).catch((error) => {
  for (const { name, output } of programs) console.error(`--- ${name}\n${output}`);
  console.error(`The example has failed: ${error.message}`);
  return 1;
});
ending.abort();
await Promise.all(programs.map(({ kill }) => kill()));
rmSync(folder, { recursive: true, force: true });
// After an interruption, a call may still be retrying.
process.exit(status);
