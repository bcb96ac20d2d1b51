// Simulated applications that use the product's client. Each has several concurrent parts that share one client: they use the
// same keys as other clients, take turns at a lock, and watch the store. The outcome that the client reports for a failed write
// must be correct.

import { PlacementError } from "../../../../src/client/error.js";
import { PlacementClient } from "../../../../src/store/client/client.js";
import type { Lock } from "../../../../src/store/client/lock.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { History } from "../clients.js";
import type { LockClaims } from "../holders.js";
import { addressOf } from "../host.js";
import type { Operation } from "../linearizability.js";
import type { Observation } from "../observation.js";
import type { Held } from "../registers.js";
import type { DeliveredChanges, StoreCopy } from "../store-copy.js";
import type { Swarm } from "../swarm.js";
import { type Connections, type ConnectionsWorld, nodeIdAt } from "./connections.js";
import { Subscriber } from "./subscriber.js";

const PARTS = 3;
const LOCK = "job";
const JOB_STATE = "job-state";
/** An abort reason, which the client throws unchanged. */
const CANCELLED = { reason: "cancelled", outcome: "notApplied" } as const;

export interface ApplicationWorld extends ConnectionsWorld {
  readonly swarm: Swarm;
  readonly observe: (observation: Observation) => void;
}

/** State shared by all parts of all applications. */
export interface SharedByApplications {
  readonly connections: Connections;
  readonly history: History;
  readonly book: LockClaims;
  readonly changes: DeliveredChanges;
}

export class Application {
  readonly #client: PlacementClient;
  readonly #parts: readonly Part[];
  readonly #subscriber: Subscriber;

  constructor(name: string, world: ApplicationWorld, shared: SharedByApplications, random: Random) {
    this.#client = new PlacementClient({
      endpoints: Array.from({ length: world.swarm.voters }, (_, at) => addressOf(BigInt(at + 1))),
      dialer: shared.connections.ofClient(),
      random: () => random.float(),
    });
    this.#parts = Array.from(
      { length: PARTS },
      (_, at) => new Part(`${name}.${at + 1}`, world, shared, this.#client, random.fork(`part ${at}`)),
    );
    const { history, changes } = shared;
    const counting = { ...world, count: (what: string) => history.count(what) };
    this.#subscriber = new Subscriber(name, counting, this.#client, changes, random.fork("subscriber"));
  }

  get copy(): StoreCopy {
    return this.#subscriber.copy;
  }

  /** False if all nodes that the client knows were replaced before it could discover others. */
  knowsOneOf(members: readonly bigint[]): boolean {
    return this.#client.endpoints.some((address) => members.includes(nodeIdAt(address)));
  }

  async work(): Promise<void> {
    await Promise.all([...this.#parts, this.#subscriber].map((part) => part.work()));
  }

  /** Stops writing, but keeps watching the changes of others. */
  stop(): void {
    for (const part of this.#parts) part.stop();
  }

  end(): void {
    this.stop();
    this.#subscriber.stop();
    void this.#client.close();
  }
}

class Part {
  readonly #known = new Map<string, Held>();
  readonly #stopping = new AbortController();
  #writes = 0;

  constructor(
    private readonly name: string,
    private readonly world: ApplicationWorld,
    private readonly shared: SharedByApplications,
    private readonly client: PlacementClient,
    private readonly random: Random,
  ) {}

  stop(): void {
    this.#stopping.abort();
  }

  async work(): Promise<void> {
    const { scheduler, swarm } = this.world;
    while (!this.#stopping.signal.aborted) {
      await scheduler.sleep(this.random.between(0, 2 * swarm.thinkMs));
      const key = `key-${this.random.int(0, swarm.keys)}`;
      const draw = this.random.float();
      if (draw < 0.4) await this.#read(key);
      else if (draw < 0.9 || !swarm.trustsClocks) await this.#write(key);
      else await this.#takeTurn();
    }
  }

  async #read(key: string): Promise<void> {
    const { history } = this.shared;
    const started = history.point();
    const consistency = this.random.chance(0.5) ? "leaderLease" : "linearizable";
    const response = await this.#call("get", this.client.get(key, { consistency, ...this.#deadline() }));
    if (response.kind !== "ok") return;
    const entry = response.value;
    const value = entry && Buffer.from(entry.value).toString();
    this.#known.set(key, { value, modRevision: entry?.modRevision ?? 0n });
    this.#remember(key, { kind: "read", saw: value }, started, true);
  }

  async #write(key: string): Promise<void> {
    const { history } = this.shared;
    this.#writes += 1;
    const value = this.random.chance(0.15) ? undefined : `${this.name}-${this.#writes}`;
    const expected = this.random.chance(0.4) ? this.#known.get(key) : undefined;
    const options = { ...(expected && { ifModRevision: expected.modRevision }), ...this.#deadline() };
    const operation = (succeeded?: boolean): Operation =>
      expected === undefined
        ? { kind: "write", value }
        : { kind: "compareAndSet", expected: expected.value, value, succeeded };
    const started = history.point();
    history.begin(key, { operation: operation(), started, ended: undefined, client: this.name });
    const response = await this.#call(
      value === undefined ? "delete" : "set",
      value === undefined
        ? this.client.delete(key, options).then((deleted) => ({ ...deleted, modRevision: 0n }))
        : this.client.set(key, value, options),
    );
    history.end(this.name);
    if (response.kind === "ok") {
      const { refused, revision, modRevision } = response.value;
      history.acknowledge(revision, this.world.scheduler.nowMs);
      if (refused) this.#known.delete(key);
      else this.#known.set(key, { value, modRevision });
      if (!refused && value !== undefined) this.#issued(`revision ${modRevision}`);
      this.#remember(key, operation(!refused), started, true);
    } else if (response.outcome === "applied") {
      this.#remember(key, operation(), started, expected === undefined);
    } else if (response.outcome === "unknown") {
      this.#remember(key, operation(), started, false);
    }
  }

  /** Takes the lock for exclusive work, whose result a former holder must not overwrite. */
  async #takeTurn(): Promise<void> {
    const { scheduler, violated } = this.world;
    const { book, history } = this.shared;
    const controller = new AbortController();
    const timer = scheduler.after(this.random.skewed(500, 20_000), undefined, () =>
      controller.abort(CANCELLED),
    );
    const ttlMs = this.random.pick([1_000, 1_500, 3_000]);
    const response = await this.#call("lock", this.client.lock(LOCK, { ttlMs, signal: controller.signal }));
    timer.cancelled = true;
    if (response.kind !== "ok") return;
    const lock = response.value;
    this.#issued(`revision ${lock.revision}`);
    for (let polls = this.random.int(1, 20); polls > 0 && !lock.signal.aborted; polls -= 1) {
      const other = book.enter(this.name, scheduler.nowMs, scheduler.nowMs + lock.lease.remainingMs);
      if (other !== undefined) {
        violated(
          "mutual exclusion",
          `${this.name} acquired the lock with ${lock.key}, which ${other} still holds`,
        );
      }
      history.count("lock held by a program");
      if (this.random.chance(0.3)) await this.#writeAsHolder(lock);
      await scheduler.sleep(this.random.between(5, 150));
    }
    book.leave(this.name);
    // Simulates a crash, which leaves the lock held until the lease expires.
    if (this.random.chance(0.3)) lock.lease.abandon();
    else await this.#call("release", lock.release());
  }

  async #writeAsHolder(lock: Lock): Promise<void> {
    const token = lock.revision;
    const steps = [
      { kind: "get", key: JOB_STATE },
      { kind: "set", key: JOB_STATE, value: token.toString() },
    ] as const;
    const txn = { compare: [lock.held], success: steps };
    const response = await this.#call("txn", this.client.txn(txn, this.#deadline()));
    if (response.kind !== "ok" || !response.value.succeeded) return;
    const [before] = response.value.results;
    const entry = before?.kind === "get" ? before.entry : undefined;
    const latest = BigInt(entry === undefined ? 0 : Buffer.from(entry.value).toString());
    if (latest <= token) return;
    const what = `${this.name} wrote as holder ${token}, after holder ${latest} had written`;
    this.world.violated("former lock holders are fenced", what);
  }

  #deadline(): { readonly deadlineMs: number } {
    return { deadlineMs: this.random.pick([300, 1_500, 8_000]) };
  }

  #issued(what: string): void {
    this.world.observe({ type: "issued", what });
  }

  #remember(key: string, operation: Operation, started: number, hasEnded: boolean): void {
    const { history } = this.shared;
    const ended = hasEnded ? history.point() : undefined;
    history.add(key, { operation, started, ended, client: this.name });
    history.count(hasEnded ? operation.kind : "unknown");
  }

  async #call<T>(
    what: string,
    call: Promise<T>,
  ): Promise<
    | { readonly kind: "ok"; readonly value: T }
    | { readonly kind: "failed"; readonly outcome: PlacementError["outcome"] }
  > {
    try {
      return { kind: "ok", value: await call };
    } catch (error) {
      if (!(error instanceof PlacementError) && error !== CANCELLED) throw error;
      const failure = error instanceof PlacementError ? error : CANCELLED;
      this.shared.history.count(`${what} ${failure.reason}`);
      return { kind: "failed", outcome: failure.outcome };
    }
  }
}
