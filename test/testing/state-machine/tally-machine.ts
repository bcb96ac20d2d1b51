// A state machine that counts how often each command has occurred. A quirk makes it use a freedom or make a mistake.

import { setTimeout as sleep, setImmediate as turn } from "node:timers/promises";
import type { Command, SnapshotSink, StateMachine, StateMachineSnapshot } from "../../../src/runtime.js";
import type { Disk, Rows } from "./disks.js";

export type Freedom =
  | "does nothing unusual"
  | "stores its state only now and then"
  | "returns early"
  | "does not await its chunks"
  | "lets restore reuse its buffer"
  | "restores in steps after storing the index 0"
  | "has a number as durableIndex"
  | "lets other calls wait for a snapshot";

export type Mistake =
  | "does not pin its snapshot"
  | "pins its snapshot only against apply"
  | "resolves write before it has written"
  | "resolves write before it has begun"
  | "leaves a row out of its snapshot"
  | "restores only the first chunk"
  | "expects whole records in each chunk"
  | "keeps old rows in restore"
  | "keeps a cache in restore"
  | "keeps what a restore has staged before it threw"
  | "keeps what a restore has staged before a crash"
  | "takes a command for a Buffer"
  | "ignores the offset of a command"
  | "swallows an error of the body"
  | "stores the index of a restore that has thrown"
  | "remembers commands only in memory"
  | "cannot apply beside a snapshot"
  | "stores nothing after a restore"
  | "modifies a command"
  | "draws random numbers"
  | "stores its rows before their index"
  | "stores its index before the rows"
  | "stores the index of a restore first"
  | "stores the index of a restore last, without 0 first"
  | "never stores the index of a restore"
  | "keeps its index if a restore names a far higher one"
  | "has a durableIndex ahead of its disk"
  | "has no durableIndex"
  | "stores nothing, and lacks inMemory"
  | "ignores an empty batch"
  | "returns too few results";

const INDEX = "#index";
/** The prefix of the rows that a restore has stored, but not yet switched to. */
const STAGED = "#staged/";

export class TallyMachine implements StateMachine {
  appliedIndex: bigint;
  readonly reuseRestoreBuffer: boolean;
  #storedIndex: bigint;
  #rows: Rows;
  #released: Promise<void> | undefined;
  #isPinned = false;
  #wasRestored = false;
  readonly #seen = new Set<string>();
  readonly #cache: Rows = new Map();

  constructor(
    private readonly disk: Disk,
    private readonly quirk: Freedom | Mistake,
  ) {
    this.#rows = disk.rows();
    this.appliedIndex = BigInt(this.#rows.get(INDEX) ?? 0);
    this.#storedIndex = this.appliedIndex;
    for (const key of this.#rows.keys()) if (key.startsWith("#")) this.#rows.delete(key);
    this.reuseRestoreBuffer = quirk === "lets restore reuse its buffer";
    if (quirk === "has no durableIndex") Object.defineProperty(this, "durableIndex", { value: undefined });
    if (quirk === "has a number as durableIndex")
      Object.defineProperty(this, "durableIndex", { get: () => Number(this.#storedIndex) });
  }

  get durableIndex(): bigint {
    return this.quirk === "has a durableIndex ahead of its disk" ? this.appliedIndex : this.#storedIndex;
  }

  async apply(
    commands: readonly Command[],
    appliedIndex: bigint,
    maxResultBytes = Infinity,
  ): Promise<Uint8Array[]> {
    const { quirk } = this;
    if (quirk === "ignores an empty batch" && commands.length === 0) return [];
    if (quirk === "cannot apply beside a snapshot" && this.#isPinned) throw new Error("the file is locked");
    await this.#released;
    const batch = quirk === "returns early" ? commands.slice(0, maxResultBytes) : commands;
    const results = batch.map(({ data }) => this.#count(data));
    this.appliedIndex = batch.length < commands.length ? (batch.at(-1)?.index ?? 0n) : appliedIndex;
    if (quirk === "stores its rows before their index")
      await this.#storeApart([this.#changes(), this.#index()]);
    if (quirk === "stores its index before the rows")
      await this.#storeApart([this.#index(), this.#changes()]);
    if (!this.#lags || this.appliedIndex % 5n === 0n) await this.#store();
    return quirk === "returns too few results" ? results.slice(1) : results;
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const [rows, copy] = [this.#rows, new Map(this.#rows)];
    const waits = this.quirk === "lets other calls wait for a snapshot";
    const source = (): Rows => (waits || this.quirk === "does not pin its snapshot" ? this.#rows : copy);
    const isReplaced = (): boolean =>
      this.quirk === "pins its snapshot only against apply" && rows !== this.#rows;
    this.#isPinned = true;
    let release = (): void => {
      this.#isPinned = false;
    };
    if (waits) this.#released = new Promise((resolve) => (release = resolve));
    return {
      appliedIndex: this.appliedIndex,
      write: (sink) => this.#write(isReplaced() ? this.#rows : source(), sink),
      release,
    };
  }

  async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    const { quirk } = this;
    await this.#released;
    const restored = await this.#read(body).catch(async (error: unknown): Promise<[string, string][]> => {
      if (quirk === "swallows an error of the body") return [];
      if (quirk === "stores the index of a restore that has thrown")
        await this.disk.commit(new Map([[INDEX, String(appliedIndex)]]));
      if (quirk === "keeps what a restore has staged before it threw")
        await this.disk.commit(new Map([[`${STAGED}ab`, "1"]]));
      throw error;
    });
    if (quirk === "keeps what a restore has staged before a crash")
      await this.disk.commit(new Map(restored.map(([key, count]) => [STAGED + key, count])));
    for (const [key, count] of this.disk.rows())
      if (key.startsWith(STAGED)) restored.push([key.slice(STAGED.length), count]);
    this.#rows = new Map(quirk === "keeps old rows in restore" ? [...this.#rows, ...restored] : restored);
    if (quirk !== "keeps its index if a restore names a far higher one" || appliedIndex < 2n ** 32n)
      this.appliedIndex = appliedIndex;
    const steps = [...this.#changes()].map((change) => new Map([change]));
    if (quirk === "restores in steps after storing the index 0")
      await this.#storeApart([new Map([[INDEX, "0"]]), ...steps]);
    if (quirk === "stores the index of a restore first") await this.#storeApart([this.#index()]);
    if (quirk === "stores the index of a restore last, without 0 first") await this.#storeApart(steps);
    if (quirk === "never stores the index of a restore") await this.disk.commit(this.#changes());
    else if (!this.#lags) await this.#store();
    this.#wasRestored = true;
  }

  async close(): Promise<void> {
    if (this.#lags) await this.#store();
    await this.disk.close();
  }

  get #lags(): boolean {
    return (
      this.quirk === "stores its state only now and then" ||
      this.quirk === "has a durableIndex ahead of its disk"
    );
  }

  #count(data: Uint8Array): Uint8Array {
    const key = this.#keyIn(data);
    if (!/^[a-z]+$/.test(key)) throw new Error(`${key} is not a key`);
    const before = this.#cache.get(key) ?? this.#rows.get(key) ?? 0;
    const count = String(Number(before) + (this.quirk === "draws random numbers" ? Math.random() : 1));
    this.#rows.set(key, count);
    if (this.quirk === "keeps a cache in restore") this.#cache.set(key, count);
    const isRepeated = this.quirk === "remembers commands only in memory" && this.#seen.has(key);
    this.#seen.add(key);
    return Buffer.from(isRepeated ? "repeated" : count);
  }

  #keyIn(data: Uint8Array): string {
    if (this.quirk === "takes a command for a Buffer") return data.toString();
    if (this.quirk === "ignores the offset of a command")
      return String(Buffer.from(data.buffer, 0, data.length));
    return String(Buffer.from(this.quirk === "modifies a command" ? data.reverse() : data));
  }

  #index(): Map<string, string> {
    return new Map([[INDEX, String(this.appliedIndex)]]);
  }

  /** What turns the stored rows into the current ones. */
  #changes(): Map<string, string | undefined> {
    const keys = [...this.disk.rows().keys(), ...this.#rows.keys()].filter((key) => key !== INDEX);
    return new Map(keys.map((key) => [key, this.#rows.get(key)]));
  }

  async #store(): Promise<void> {
    if (this.quirk === "stores nothing, and lacks inMemory") return;
    if (this.quirk === "stores nothing after a restore" && this.#wasRestored) return;
    await this.disk.commit(new Map([...this.#changes(), ...this.#index()]));
    this.#storedIndex = this.appliedIndex;
  }

  async #storeApart(transactions: readonly ReadonlyMap<string, string | undefined>[]): Promise<void> {
    for (const changes of transactions) {
      const committed = this.disk.commit(changes);
      // A synchronous disk gets no `await` between its commits, which makes them hardest to tell apart.
      if (committed !== undefined) await committed;
    }
  }

  async #write(rows: Rows, sink: SnapshotSink): Promise<void> {
    const lines = [...rows].map(([key, count]) => Buffer.from(`${key}=${count}\n`)).sort(Buffer.compare);
    if (this.quirk === "leaves a row out of its snapshot") lines.shift();
    for (const line of lines) {
      if (this.quirk === "does not await its chunks") void sink(line);
      else if (this.quirk === "resolves write before it has begun") void sleep(20).then(() => sink(line));
      else if (this.quirk !== "resolves write before it has written") await sink(line);
      else void (line === lines[0] ? sink(line) : turn().then(() => sink(line)));
    }
  }

  async #read(body: AsyncIterable<Uint8Array>): Promise<[string, string][]> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of body) {
      chunks.push(Buffer.from(chunk));
      if (this.quirk === "expects whole records in each chunk") chunks.push(Buffer.from("\n"));
      if (this.quirk === "restores only the first chunk") break;
    }
    const lines = String(Buffer.concat(chunks)).split("\n").filter(Boolean);
    return lines.map((line) => line.split("=")).map(([key = "", count = ""]) => [key, count]);
  }
}
