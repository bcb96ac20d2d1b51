// Compares the cost of the commands of examples/placement-center at two sizes. One node of each size runs, and they take turns.

import { setTimeout as sleep } from "node:timers/promises";
import { embedRaftNode } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { median, type Report } from "../report.js";
import { inParallel } from "./load.js";
import { PARTITIONS_PER_TOPIC } from "./model.js";
import { type NodeSettings, PATIENT, type Processes } from "./processes.js";
import { processCpuMs } from "./turn-probe.js";

const BROKERS = 100;
const DEAD_BROKERS = 15;
/** Below this size, the dead brokers of the smaller state have too few partitions to fill the batches. */
const FULL_BATCHES_FROM = 1_000_000;
const LARGEST_TOPIC = 1_000;
const ROUNDS = 5;
/** The tables are written to disk after 100 ms, which belongs to the cost. */
const FLUSH_MS = 200;
/** The calls in one round. They are few, so that the smaller state keeps its size and most of its brokers. */
const CALLS = { "register-broker": 100, "reassign-batch": 6, "create-topic": 30 };

type Command = keyof typeof CALLS;

type ExampleCalls = {
  readonly fill: { args: { partitions: number }; response: unknown };
  /** Responds with the CPU time of one command in milliseconds. */
  readonly cost: { args: { command: Command }; response: number };
};

export async function measureExample(
  processes: Processes,
  partitions: number,
  report: Report,
): Promise<void> {
  const states = [];
  for (const size of [Math.ceil(partitions / 10), partitions]) {
    for (const node of await processes.embedded<ExampleCalls>("runExampleNode", "database", 1)) {
      await node.call("fill", { partitions: size });
      states.push({ size, node });
    }
  }
  for (const command of Object.keys(CALLS) as Command[]) {
    if (command === "reassign-batch" && partitions < FULL_BATCHES_FROM) continue;
    const series = states.map((state) => ({ ...state, costs: [] as number[] }));
    for (let round = 0; round < ROUNDS; round += 1)
      for (const { node, costs } of series) costs.push(await node.call("cost", { command }));
    for (const { size, costs } of series)
      report(`example-${command}-cpu`, median(costs), "ms", { partitions: size });
    const [small = Number.NaN, large = Number.NaN] = series.map(({ costs }) => median(costs));
    report(`example-${command}-growth`, large / small, "x", { partitions });
  }
}

export async function runExampleNode(): Promise<void> {
  // The brokers renew nothing, which would count as the cost of the commands. The machine reads this when it is loaded.
  process.env["BROKER_TIMEOUT_MS"] = "86400000";
  const { machine } = await import("../../examples/placement-center/machine.js");
  const { commands, leases, read } = await embedRaftNode({ ...ownSettings<NodeSettings>().node, machine });
  let topics = 0;
  const createTopic = (partitions: number) =>
    commands.createTopic({ name: `orders-${topics++}`, partitions }, PATIENT);
  const register = (at: number) =>
    commands.registerBroker({ id: at + 1, address: `broker-${at}:9092` }, PATIENT);
  const calls: Record<Command, (at: number) => Promise<unknown>> = {
    "register-broker": register,
    "reassign-batch": () => commands.moveBatch(undefined, PATIENT),
    "create-topic": () => createTopic(PARTITIONS_PER_TOPIC),
  };

  serveCalls<ExampleCalls>({
    async fill({ partitions }) {
      await inParallel(1, Array(BROKERS).keys(), register);
      await inParallel(4, Array(Math.ceil(partitions / LARGEST_TOPIC)).keys(), () =>
        createTopic(LARGEST_TOPIC),
      );
      await sleep(FLUSH_MS);
    },
    async cost({ command }) {
      if (command === "reassign-batch") {
        // The brokers of all rounds die together, so that none inherits partitions, and the batches are equally full.
        const dying = await read(({ state }) => [...state.brokers.range({ end: DEAD_BROKERS + 1 })]);
        for (const [id, { epoch }] of dying) await (await leases.brokers.hold(id, epoch)).release();
      }
      const beforeMs = processCpuMs();
      await inParallel(1, Array(CALLS[command]).keys(), calls[command]);
      await sleep(FLUSH_MS);
      return (processCpuMs() - beforeMs) / CALLS[command];
    },
  });
}
