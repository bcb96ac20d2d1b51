// Measures what callers see while a large database gets a new release: one with a table and a command, an index, or a backfill.

import { setTimeout as sleep } from "node:timers/promises";
import { embedRaftNode } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import type { Report } from "../report.js";
import { durationOf, inParallel, NODES } from "./load.js";
import { DATABASES } from "./machines.js";
import { randomBelow, topicsFor } from "./model.js";
import { type NodeSettings, PATIENT, type Processes } from "./processes.js";

const COMMANDS_PER_SECOND = 200;
const POLL_MS = 20;
const RELEASES = ["table", "index", "backfill"] as const;

type Release = (typeof RELEASES)[number];

interface Observation {
  readonly durationMs: number;
  readonly failures: number;
  readonly latenciesMs: readonly number[];
}

type ReshapeCalls = {
  readonly fill: { args: { topics: number }; response: unknown };
  readonly close: { args: object; response: unknown };
  readonly open: { args: { release: Release }; response: unknown };
  /** Sends this node's share of the commands at a fixed rate, until the release's work is complete. */
  readonly observe: { args: { release: Release; topics: number }; response: Observation };
};

/** @param migrationMs the duration of a durable machine's migration in the same run */
export async function measureReshaping(
  processes: Processes,
  partitions: number,
  migrationMs: number | undefined,
  report: Report,
): Promise<void> {
  const nodes = await processes.embedded<ReshapeCalls>("runReshapeNode", "database");
  const topics = topicsFor(partitions);
  await nodes[0]?.call("fill", { topics });
  for (const release of RELEASES) {
    await Promise.all(nodes.map((node) => node.call("close", {})));
    await Promise.all(nodes.map((node) => node.call("open", { release })));
    const seen = await Promise.all(nodes.map((node) => node.call("observe", { release, topics })));
    const durationMs = Math.max(...seen.map((each) => each.durationMs));
    const latenciesMs = seen.flatMap((each) => each.latenciesMs).sort((a, b) => a - b);
    const params = { partitions };
    report(`new-${release}-duration`, durationMs / 1_000, "s", params);
    report(
      `new-${release}-failed-commands`,
      seen.reduce((sum, { failures }) => sum + failures, 0),
      "count",
      params,
    );
    if (release === "table") continue;
    report(
      `new-${release}-p99`,
      latenciesMs[Math.floor(0.99 * latenciesMs.length)] ?? Number.NaN,
      "ms",
      params,
    );
    if (migrationMs !== undefined)
      report(`new-${release}-times-migration`, durationMs / migrationMs, "x", params);
  }
}

export async function runReshapeNode(): Promise<void> {
  const { node: options } = ownSettings<NodeSettings>();
  const open = (release: Release | "first") => embedRaftNode({ ...options, machine: DATABASES[release] });
  let replica = await open("first");

  async function complete(release: Release): Promise<void> {
    const { commands, stateMachine } = replica;
    if (release === "table") await Reflect.get(commands, "addNote")(1, PATIENT);
    else if (release === "backfill") await replica.waitForBackfill("nextEpoch");
    else while (stateMachine.database?.catalog.indexes[0]?.state !== "ready") await sleep(POLL_MS);
  }

  serveCalls<ReshapeCalls>({
    fill: ({ topics }) =>
      inParallel(64, Array(topics).keys(), (topic) => replica.commands.fill(topic, PATIENT)),
    close: () => replica.close(),
    async open({ release }) {
      replica = await open(release);
      await replica.read(() => {}, PATIENT);
    },
    async observe({ release, topics }) {
      const calls: Promise<number | undefined>[] = [];
      const send = (): void => {
        calls.push(
          durationOf(() => replica.commands.changePartition(randomBelow(topics))).catch(() => undefined),
        );
      };
      const startedMs = performance.now();
      // A timer that is late sends the commands that it has missed.
      const timer = setInterval(() => {
        while (calls.length < ((performance.now() - startedMs) * COMMANDS_PER_SECOND) / NODES / 1_000) send();
      }, 5);
      const durationMs = await durationOf(() => complete(release));
      clearInterval(timer);
      const latenciesMs = (await Promise.all(calls)).filter((latency) => latency !== undefined);
      return { durationMs, failures: calls.length - latenciesMs.length, latenciesMs };
    },
  });
}
