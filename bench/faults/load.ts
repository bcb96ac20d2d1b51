// One client with default options. It calls at a fixed rate, whether or not earlier calls have ended, and follows a feed and a view.

import { randomBytes } from "node:crypto";
import { type Database, keysOf } from "../../test/programs/jepsen/callers.js";
import { nowSeconds, type Span } from "./figures.js";
import { PATIENT, waitFor } from "./waiting.js";

const CALLS_PER_SECOND = 5;
const SHORT_VALUE = 20;
/** Every fifth value is this long, so that it fills whole packets. */
const LONG_VALUE = 3_000;

type Kind = "write" | "read" | "serializable read";

interface Call extends Span {
  readonly kind: Kind;
}

export class Load {
  /** The calls that have ended. */
  readonly calls: Call[] = [];
  /** When the call of each acknowledged write began, by its key. */
  readonly acknowledged = new Map<string, number>();
  readonly #problems: string[] = [];
  /** For each stream, when each key first arrived. */
  readonly #arrivals: Map<unknown, number>[] = [];
  readonly #timers: NodeJS.Timeout[] = [];
  readonly #inFlight = new Set<Promise<void>>();
  #writes = 0;
  #newestKey: string | undefined;

  constructor(private readonly db: Database) {}

  async start(): Promise<void> {
    void this.#follow("the view", keysOf(await this.db.views.all(undefined, PATIENT)));
    void this.#follow("the feed", keysOf(this.db.changes()));
    this.#repeat("write", CALLS_PER_SECOND, () =>
      this.#write(this.#writes % 5 === 0 ? LONG_VALUE : SHORT_VALUE),
    );
    this.addReads(CALLS_PER_SECOND);
    await this.recovered();
  }

  /** Writes large rows one after another, beside the measured calls. Returns the last key. */
  async fill(rows: number, valueLength: number): Promise<string> {
    let key = "";
    for (let n = 0; n < rows; n += 1) key = await this.#write(valueLength, PATIENT);
    return key;
  }

  addReads(perSecond: number): void {
    this.#repeat("read", perSecond, () => this.#read());
  }

  addSerializableReads(): void {
    this.#repeat("serializable read", CALLS_PER_SECOND, () =>
      this.db.queries.read("any", { consistency: "serializable" }),
    );
  }

  /** Resolves once a write that begins after this call has arrived in both streams. */
  async recovered(): Promise<void> {
    const since = nowSeconds();
    await waitFor("a new write to reach the view and the feed", () =>
      [...this.acknowledged].some(([key, began]) => began >= since && this.#hasArrived(key)),
    ).catch((error: unknown) => this.#fail(error));
  }

  /** Stops calling, and returns the deliveries of the writes that began after `since`. Fails if one is missing, or a read was stale. */
  async finish(since: number): Promise<Span[]> {
    for (const timer of this.#timers) clearInterval(timer);
    await Promise.all(this.#inFlight);
    const writes = [...this.acknowledged].filter(([, began]) => began >= since);
    await waitFor("every acknowledged write to reach the view and the feed", () =>
      writes.every(([key]) => this.#hasArrived(key)),
    ).catch((error: unknown) => this.#fail(error));
    if (this.#problems.length > 0) throw new Error(this.#problems.join("; "));
    return writes.map(([key, began]) => {
      const ended = Math.max(...this.#arrivals.map((arrivals) => arrivals.get(key) ?? began));
      return { began, ended, hasFailed: false };
    });
  }

  #fail(error: unknown): never {
    throw new Error([...this.#problems, String(error)].join("; "));
  }

  #hasArrived(key: string): boolean {
    return this.#arrivals.every((arrivals) => arrivals.has(key));
  }

  #repeat(kind: Kind, perSecond: number, send: () => Promise<unknown>): void {
    const call = (): void => {
      const began = nowSeconds();
      const record = (hasFailed: boolean): void => {
        this.calls.push({ kind, began, ended: nowSeconds(), hasFailed });
        this.#inFlight.delete(ended);
      };
      const ended = send().then(
        () => record(false),
        () => record(true),
      );
      this.#inFlight.add(ended);
    };
    this.#timers.push(setInterval(call, 1_000 / perSecond));
  }

  /** Writes a new row, and returns its key. */
  async #write(length: number, options?: typeof PATIENT): Promise<string> {
    this.#writes += 1;
    const [key, began] = [`row/${this.#writes}`, nowSeconds()];
    const value = randomBytes(length).toString("base64").slice(0, length);
    await this.db.commands.write({ key, value }, options);
    this.acknowledged.set(key, began);
    this.#newestKey = key;
    return key;
  }

  async #read(): Promise<void> {
    const key = this.#newestKey;
    const { modRevision } = await this.db.queries.read(key ?? "any");
    if (key !== undefined && modRevision === 0) this.#problems.push(`a read has missed the write of ${key}`);
  }

  async #follow(name: string, keys: AsyncIterable<unknown>): Promise<void> {
    const arrivals = new Map<unknown, number>();
    this.#arrivals.push(arrivals);
    try {
      for await (const key of keys) if (!arrivals.has(key)) arrivals.set(key, nowSeconds());
    } catch (error) {
      this.#problems.push(`${name} has ended with ${error}`);
    }
  }
}
