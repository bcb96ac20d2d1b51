// One product in the benchmark: three nodes, a writer and the readers, and the steps that are measured on them.

import { setTimeout as sleep } from "node:timers/promises";
import type { BenchProcess } from "../bench-process.js";
import { durationOf } from "../service/load.js";
import type { Processes } from "../service/processes.js";
import type { ClientSettings, Kind, Sizes } from "./clients.js";
import type { ReaderCalls } from "./readers.js";
import { cpuMsOf, leaderOf, type Server, startServers } from "./servers.js";
import type { WriterCalls } from "./writer.js";

export const UNITS = {
  "first-load": "ms",
  load: "ms",
  delivered: "1/s",
  "cpu-per-write": "ms",
  delay: "ms",
  "delay-after-unrelated": "ms",
  "unrelated-writes": "1/s",
  "unrelated-rate-kept": "%",
  "idle-cpu": "% of a core",
  "idle-cpu-without-brokers": "% of a core",
  "elections-before-kill": "count",
  "kill-to-write": "ms",
  "kill-to-current": "ms",
  "elections-after-kill": "count",
} as const;

type Figure = keyof typeof UNITS;

/** Lets the nodes finish what the last step has left, such as closing connections. */
const SETTLING_MS = 500;
/** It exceeds the election timeouts of both products. */
const QUIET_MS = 3_000;

export class Contender {
  readonly samples = new Map<Figure, number[]>();

  private constructor(
    readonly kind: Kind,
    private readonly sizes: Sizes,
    private readonly servers: readonly Server[],
    private readonly writer: BenchProcess<WriterCalls>,
    private readonly readers: BenchProcess<ReaderCalls>,
    private readonly firstTerm: number,
  ) {}

  /** Starts the processes, and writes the partitions. */
  static async start(processes: Processes, kind: Kind, sizes: Sizes): Promise<Contender> {
    const servers = await startServers(processes, kind, "runViewsNode");
    const endpoints = servers.map(({ address }) => address);
    const settings: ClientSettings = { id: 0, port: 0, kind, endpoints, ...sizes };
    const writer = await processes.child<WriterCalls>("runViewsWriter", settings);
    const readers = await processes.child<ReaderCalls>("runViewsReaders", settings);
    await writer.call("deal", { count: sizes.partitions });
    return new Contender(kind, sizes, servers, writer, readers, (await leaderOf(servers)).term);
  }

  async load(figure: "first-load" | "load"): Promise<void> {
    this.#add(figure, await durationOf(() => this.readers.call("open", {})));
    await sleep(SETTLING_MS);
  }

  async warmUp(moves: number, unrelatedWrites: number): Promise<void> {
    await this.#unrelatedRate(unrelatedWrites);
    await this.#move(moves);
  }

  async busy(count: number): Promise<void> {
    const cpuMs = cpuMsOf(this.servers);
    this.#add("delivered", (1_000 * count) / (await durationOf(() => this.#move(count))));
    this.#add("cpu-per-write", (cpuMsOf(this.servers) - cpuMs) / count);
  }

  async paced(count: number, intervalMs: number): Promise<void> {
    this.#add("delay", await this.#move(count, intervalMs));
  }

  /** Writes to another table, first with the readers and then without them. It leaves them closed. */
  async unrelated(writes: number, moves: number, intervalMs: number): Promise<void> {
    const rate = await this.#unrelatedRate(writes);
    this.#add("delay-after-unrelated", await this.#move(moves, intervalMs));
    await this.closeReaders();
    await sleep(SETTLING_MS);
    this.#add("unrelated-writes", rate);
    this.#add("unrelated-rate-kept", (100 * rate) / (await this.#unrelatedRate(writes)));
  }

  async closeReaders(): Promise<void> {
    await this.verify();
    await this.readers.call("close", {});
  }

  async idle(figure: "idle-cpu" | "idle-cpu-without-brokers", forMs: number): Promise<void> {
    await sleep(QUIET_MS);
    const cpuMs = cpuMsOf(this.servers);
    const elapsedMs = await durationOf(() => sleep(forMs));
    this.#add(figure, (100 * (cpuMsOf(this.servers) - cpuMs)) / elapsedMs);
  }

  /** A copy counts as current once it has a row that was written after the kill. */
  async killLeader(): Promise<void> {
    const { leader, term } = await leaderOf(this.servers);
    this.#add("elections-before-kill", term - this.firstTerm);
    const killedMs = performance.now();
    await leader.kill();
    await this.writer.call("probe", {});
    this.#add("kill-to-write", performance.now() - killedMs);
    const count = this.sizes.brokers;
    await this.writer.call("deal", { count });
    await this.readers.call("receive", { count });
    this.#add("kill-to-current", performance.now() - killedMs);
    await sleep(QUIET_MS);
    const survivors = this.servers.filter((server) => server !== leader);
    this.#add("elections-after-kill", (await leaderOf(survivors)).term - term);
  }

  async verify(): Promise<void> {
    await this.readers.call("verify", { lastMoves: await this.writer.call("lastMoves", {}) });
  }

  async #move(count: number, intervalMs?: number): Promise<number[]> {
    await this.writer.call("move", { count, intervalMs });
    return this.readers.call("receive", { count });
  }

  async #unrelatedRate(count: number): Promise<number> {
    return (1_000 * count) / (await durationOf(() => this.writer.call("putOffsets", { count })));
  }

  #add(figure: Figure, values: number | number[]): void {
    this.samples.set(figure, (this.samples.get(figure) ?? []).concat(values));
  }
}
