// Runs one random workload on the real log, in a process that has loaded disk-shim.c. At every flush and after every
// acknowledgement, each power cut must lead to the acknowledged state or to one in flight. Now and then, the workload goes on from a
// power cut, a kill or a failed flush, also from one within a start or a stop.

import assert from "node:assert/strict";
import { LOG_FILE } from "../../../../src/raft/storage/storage-files.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { endsCommit, type Journal, type JournalRecord } from "../power-cut.js";
import { byChance, CachedDisk, writeFolder } from "./cached-disk.js";
import type { CrashJudge } from "./crash-judge.js";
import type { Evictions } from "./evictions.js";
import { BLANK_LOG, describeState, type LogState, openAll } from "./log-state.js";
import { StepClock } from "./step-clock.js";
import { randomStyle, type Style, Workload } from "./workload.js";

type Crash = "powerCuts" | "kills" | "failedFlushes";

export type CrashCounts = Record<
  Crash | "crashesWithinStarts" | "evictedPages" | "stops" | "fileCompactions",
  number
>;

export interface CrashRunOptions {
  /** The folder that the shim watches. */
  readonly dir: string;
  readonly journal: Journal;
  readonly judge: CrashJudge;
  readonly evictions: Evictions;
  readonly random: Random;
  readonly hasGroups: boolean;
  /** Is incremented for each event. */
  readonly counts: CrashCounts;
}

const STEPS = 50;
const CRASH_CHANCE_IN_START = 0.4;
/** A new file takes the name of the log in few steps, so any moment would rarely be the one before its folder is flushed. */
const CRASH_CHANCE_AFTER_RENAME = 0.5;
const EVICTIONS = ["before", "during", "during", "during", "never"] as const;
/** After this long without a write, the log flushes its newest meta page. */
const IDLE_MS = 2_000;

export class CrashRun {
  #step = 0;
  readonly #disk: CachedDisk;
  readonly #style: Style;
  /** The number of tears depends on the order of I/O, so they must not take numbers from the workload. */
  readonly #tearing: Random;
  readonly #evicting: Random;
  readonly #crashChance: number;
  readonly #clock = new StepClock();
  /** The acknowledged state, and those in flight. */
  #allowed = [describeState(BLANK_LOG)];

  constructor(private readonly options: CrashRunOptions) {
    const { dir, random, hasGroups } = options;
    this.#disk = new CachedDisk(dir);
    this.#tearing = random.fork("tears");
    this.#evicting = random.fork("evictions");
    this.#style = randomStyle(random, hasGroups);
    this.#crashChance = random.pick([0.08, 0.16]);
  }

  get step(): number {
    return this.#step;
  }

  async run(): Promise<void> {
    this.#restoreFolder();
    let workload = await this.#start();
    for (this.#step = 1; this.#step <= STEPS; this.#step += 1) {
      const isStopping = this.options.random.chance(0.04);
      await (isStopping ? this.#stop(workload) : this.#work(workload));
      const hasCrashed = await this.#mayCrash(workload);
      if (isStopping || hasCrashed) workload = await this.#start();
    }
    await workload.open.logs.close();
  }

  async #work(workload: Workload): Promise<void> {
    const { random, counts } = this.options;
    if (random.chance(0.1)) this.#clock.advance(IDLE_MS);
    const compacted = random.chance(0.03) ? workload.open.logs.compactFile() : false;
    await workload.step();
    if (await compacted) counts.fileCompactions += 1;
    this.#allowed.push(...workload.passed.map(describeState));
  }

  #stop({ open }: Workload): Promise<void> {
    this.options.counts.stops += 1;
    return open.logs.close();
  }

  /** Judges the last step. Returns whether it has ended with a crash, during the step or after it. */
  async #mayCrash(workload: Workload): Promise<boolean> {
    const { random } = this.options;
    let crash = await this.#replay(this.#crashChance);
    if (crash === undefined) {
      await this.#acknowledged(workload.state);
      if (!random.chance(this.#crashChance)) return false;
      crash = random.pick<Crash>(["powerCuts", "powerCuts", "powerCuts", "kills"]);
    }
    await this.#crash(workload, crash);
    return true;
  }

  async #start(): Promise<Workload> {
    const { dir, random, counts } = this.options;
    for (;;) {
      this.#evictSome();
      const workload = new Workload(await openAll({ dir, clock: this.#clock }), random, this.#style);
      this.#requireAllowed(describeState(workload.state), "a start");
      const crash = await this.#replay(CRASH_CHANCE_IN_START);
      if (crash === undefined) {
        // A node tells its peers what it has found.
        await this.#acknowledged(workload.state);
        return workload;
      }
      counts.crashesWithinStarts += 1;
      await this.#crash(workload, crash);
    }
  }

  /** What a failed flush has left in the cache may go before a start, or while it runs. */
  #evictSome(): void {
    const { evictions, counts } = this.options;
    const log = this.#disk.names.get(LOG_FILE);
    if (log === undefined) return;
    const pages = Object.groupBy(log.stalePages, () => this.#evicting.pick(EVICTIONS));
    const { before = [], during = [] } = pages;
    counts.evictedPages += before.length + during.length;
    evictions.evict(log, before);
    evictions.evictAfterLoading(log, during);
  }

  /** The real log has gone on beyond the crash, so its folder is replaced with that of the model. */
  async #crash({ open }: Workload, crash: Crash): Promise<void> {
    await open.logs.close();
    this.options.counts[crash] += 1;
    if (crash === "powerCuts") this.#disk.losePower(this.options.random);
    this.#restoreFolder();
  }

  #restoreFolder(): void {
    const files = [...this.#disk.names].filter(([name]) => !name.includes("lock"));
    writeFolder(
      this.options.dir,
      files.map(([name, file]) => [name, file.cached]),
    );
    this.options.journal.discard();
  }

  /** Passes the new records of the journal to the disk. With the given chance, a crash comes before one of them. */
  async #replay(chance: number): Promise<Crash | undefined> {
    const { journal, random } = this.options;
    const records = journal.read();
    const moments = records.flatMap(({ kind }, at) => {
      if (kind === "flush") return [at, at, at + 1];
      return kind === "write" && random.chance(0.2) ? [at] : [];
    });
    const anyMoment = moments.length > 0 && random.chance(chance) ? random.pick(moments) : undefined;
    const renamed = records.findIndex(
      ({ kind, bytes }) => kind === "rename" && `${bytes}`.endsWith(LOG_FILE),
    );
    const moment = renamed >= 0 && random.chance(CRASH_CHANCE_AFTER_RENAME) ? renamed + 1 : anyMoment;
    for (const record of records.slice(0, moment)) await this.#take(record);
    return moment === undefined ? undefined : this.#crashBefore(records[moment]);
  }

  #crashBefore(record: JournalRecord | undefined): Crash {
    const { random } = this.options;
    const flushed = record?.kind === "flush" ? this.#disk.fileOf(record) : undefined;
    if (flushed === undefined || random.chance(0.5)) return random.pick<Crash>(["powerCuts", "kills"]);
    flushed.failFlush(byChance(random, random.pick([0, 0.5, 0.95])));
    return "failedFlushes";
  }

  async #take(record: JournalRecord): Promise<void> {
    const disk = this.#disk;
    const { kind } = record;
    const file = disk.fileOf(record);
    if (kind === "write" || kind === "syncedWrite") {
      disk.take({ ...record, kind: "write" });
      if (file !== undefined && endsCommit(record)) this.options.judge.committed(file);
      if (kind === "write") return;
    }
    const isOfLog = file === undefined || disk.possibleNames.some((names) => names.get(LOG_FILE) === file);
    if ((kind === "flush" || kind === "syncedWrite") && isOfLog) await this.#cutPower("during a flush");
    disk.take(record);
  }

  #acknowledged(state: LogState): Promise<void> {
    this.#allowed = [describeState(state)];
    return this.#cutPower("after an acknowledgement");
  }

  async #cutPower(when: string): Promise<void> {
    for await (const outcome of this.options.judge.outcomes(this.#disk, this.#tearing))
      this.#requireAllowed(outcome, `a power cut ${when}`);
  }

  #requireAllowed(state: string, event: string): void {
    if (!this.#allowed.includes(state))
      assert.fail(`${event} leads to\n  ${state}\ninstead of\n  ${this.#allowed.join("\n  or ")}`);
  }
}
