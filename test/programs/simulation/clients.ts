// Clients that read, write, delete and compare-and-set through nodes that come and go, and record the results.

import { create } from "@bufbuild/protobuf";
import { type WriteId, WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { SessionProblem } from "../../../src/gen/records/store_pb.js";
import { decodeResult } from "../../../src/store/kv/commands/kv-command.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import { type CallResult, callHost } from "./calls.js";
import type { Host, Up } from "./host.js";
import type { HistoryCall, Operation } from "./linearizability.js";
import type { Observation } from "./observation.js";
import { readInPages } from "./pages.js";
import { type Held, keysTogether, type Register, singleKey } from "./registers.js";
import { MAX_LEASE_SKEW, type Swarm } from "./swarm.js";
import { drawTransaction, transact } from "./transactions.js";

const ATTEMPTS = 6;
const TIMEOUT_MS = 4_000;
/** The timeout of a read-only client, which retries rather than waits. */
const SHORT_TIMEOUT_MS = 200;

export interface ClientWorld {
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly swarm: Swarm;
  readonly hosts: () => readonly Host[];
  readonly observe: (observation: Observation) => void;
  readonly violated: (invariant: string, what: string) => void;
}

/** The calls and results of all clients. */
export class History {
  readonly byKey = new Map<string, HistoryCall[]>();
  readonly outcomes = new Map<string, number>();
  /** Writes in flight. A write that has started may take effect even if its caller stops waiting. */
  readonly #open = new Map<string, { readonly key: string; readonly call: HistoryCall }>();
  /** The times at which the highest acknowledged revision increased. */
  readonly #acknowledged: { readonly atMs: number; readonly revision: bigint }[] = [];
  #points = 0;

  get acknowledgedRevision(): bigint {
    return this.#acknowledged.at(-1)?.revision ?? 0n;
  }

  acknowledge(revision: bigint, atMs: number): void {
    if (revision > this.acknowledgedRevision) this.#acknowledged.push({ atMs, revision });
  }

  acknowledgedBefore(timeMs: number): bigint {
    return this.#acknowledged.findLast(({ atMs }) => atMs <= timeMs)?.revision ?? 0n;
  }

  point(): number {
    this.#points += 1;
    return this.#points;
  }

  begin(key: string, call: HistoryCall): void {
    this.#open.set(call.client, { key, call });
  }

  /** Ends the client's open write, which is either recorded separately or certain not to have been applied. */
  end(client: string): void {
    this.#open.delete(client);
  }

  /** Records the writes that are still in flight as calls with an unknown outcome. */
  close(): void {
    for (const { key, call } of this.#open.values()) this.add(key, call);
    this.#open.clear();
  }

  add(key: string, call: HistoryCall): void {
    const calls = this.byKey.get(key);
    if (calls === undefined) this.byKey.set(key, [call]);
    else calls.push(call);
  }

  count(what: string): void {
    this.outcomes.set(what, (this.outcomes.get(what) ?? 0) + 1);
  }
}

/** Returns all registers that the clients of a seed use. */
export function registersOf({ keys, transactions }: Swarm): readonly Register[] {
  const single = Array.from({ length: keys }, (_, at) => singleKey(`key-${at}`));
  return transactions ? [...single, keysTogether("together")] : single;
}

export class Client {
  readonly #registers: readonly Register[];
  readonly #known = new Map<string, Held>();
  readonly #clientId: Uint8Array;
  #leader: bigint | undefined;
  #writes = 0;
  #knownRevision = 0n;
  #stopped = false;

  constructor(
    private readonly name: string,
    private readonly world: ClientWorld,
    private readonly history: History,
    private readonly random: Random,
  ) {
    this.#registers = registersOf(world.swarm);
    this.#clientId = Uint8Array.from({ length: 16 }, () => random.int(0, 256));
  }

  stop(): void {
    this.#stopped = true;
  }

  async work(): Promise<void> {
    const { swarm, scheduler } = this.world;
    while (!this.#stopped) {
      await scheduler.sleep(this.random.between(0, 2 * swarm.thinkMs) + this.#restMs());
      if (this.#stopped) return;
      await this.callOnce();
    }
  }

  async callOnce(): Promise<boolean> {
    if (this.world.swarm.transactions && this.random.chance(0.2)) return this.#transact();
    const register = this.random.pick(this.#registers);
    const draw = this.random.float();
    if (draw < 0.4) return this.read(register, this.random.chance(0.5));
    const known = this.#known.get(register.name);
    if (draw < 0.75 || known === undefined) return this.write(register, this.random.chance(0.15));
    return this.write(register, this.random.chance(0.1), known);
  }

  /** Reads repeatedly, either from followers, or with a short timeout from any node that believes it is the leader. */
  async watch(): Promise<void> {
    const { scheduler, hosts, swarm } = this.world;
    while (!this.#stopped) {
      await scheduler.sleep(this.random.between(5, 60) + this.#restMs());
      const asked = hosts().filter(({ up }) => up !== undefined && up.node.isLeader !== swarm.watchFollowers);
      if (this.#stopped || asked.length === 0) continue;
      // Staleness can only be checked if the clocks are accurate.
      if (swarm.leaseReads && this.random.chance(0.2)) {
        await this.#readOlder(this.random.pick(asked));
        continue;
      }
      await this.#readFrom(
        this.random.pick(asked),
        this.random.pick(this.#registers),
        this.random.chance(0.5),
        swarm.watchFollowers ? TIMEOUT_MS : SHORT_TIMEOUT_MS,
      );
    }
  }

  /** All clients pause at the same time. Returns the remaining time of the current pause, or 0. */
  #restMs(): number {
    const { swarm, scheduler } = this.world;
    const sinceMs = scheduler.nowMs % (swarm.workMs + swarm.restMs);
    return sinceMs < swarm.workMs ? 0 : swarm.workMs + swarm.restMs - sinceMs;
  }

  async read(register: Register, lease: boolean): Promise<boolean> {
    if (register.hasSeveralKeys && this.random.chance(0.4)) return this.#readInPages(register);
    for (let attempt = 0; attempt < 3; attempt += 1) {
      const host = this.#choose();
      if (host === undefined) return false;
      const deadlineMs = this.random.skewed(100, 2_500);
      if (await this.#readFrom(host, register, lease, deadlineMs)) return true;
      await this.world.scheduler.sleep(this.random.between(5, 100));
    }
    return false;
  }

  /** Runs an etcd transaction. The checker compares the response with the entries of the log. */
  async #transact(): Promise<boolean> {
    const { scheduler, observe } = this.world;
    const host = this.#choose();
    if (host === undefined) return false;
    const txn = drawTransaction(this.random, this.#knownRevision, Buffer.from(this.name));
    const floor = this.history.acknowledgedRevision;
    const deadlineMs = this.random.skewed(100, 2_500);
    const response = await this.#call(host, TIMEOUT_MS, async (up) => {
      const result = await transact(up, txn, deadlineMs);
      observe({ type: "read", run: up.run, revision: result.revision, floor });
      return result;
    });
    this.history.count(response.kind === "ok" ? "transaction" : "transaction lost");
    if (response.kind !== "ok") return false;
    const { revision } = response.value;
    if (revision > this.#knownRevision) this.#knownRevision = revision;
    this.history.acknowledge(revision, scheduler.nowMs);
    observe({ type: "transacted", txn, result: response.value });
    return true;
  }

  async #readInPages(register: Register): Promise<boolean> {
    const started = this.history.point();
    const held = await readInPages(this.world, this.random, register);
    this.history.count(held === undefined ? "pages lost" : "pages");
    if (held === undefined) return false;
    this.#note(register.name, held, held.revision);
    this.#remember(register.name, { kind: "read", saw: held.value }, started, true);
    return true;
  }

  /** Makes a stale read, and checks that it is within its staleness bound. */
  async #readOlder(host: Host): Promise<void> {
    const { scheduler, observe } = this.world;
    const maxStalenessMs = this.random.pick([20, 200, 1_000]);
    const oldestMs = scheduler.nowMs - maxStalenessMs * (1 + 2 * MAX_LEASE_SKEW);
    const floor = this.history.acknowledgedBefore(oldestMs);
    await this.#call(host, SHORT_TIMEOUT_MS, async ({ node, machine, run }) => {
      await node.readIndex({ deadlineMs: SHORT_TIMEOUT_MS, maxStalenessMs });
      observe({ type: "read", run, revision: machine.revision, floor });
    });
  }

  async #readFrom(host: Host, register: Register, lease: boolean, deadlineMs: number): Promise<boolean> {
    const started = this.history.point();
    const floor = this.history.acknowledgedRevision;
    const timeoutMs = deadlineMs === SHORT_TIMEOUT_MS ? SHORT_TIMEOUT_MS : TIMEOUT_MS;
    const response = await this.#call(host, timeoutMs, async ({ node, machine, run }) => {
      await node.readIndex({ deadlineMs, lease });
      const { revision } = machine;
      this.world.observe({ type: "read", run, revision, floor });
      return { held: register.read((key) => machine.get(key)), revision };
    });
    if (response.kind !== "ok") {
      this.history.count(response.kind === "refused" ? `read ${response.code}` : "read lost");
      return false;
    }
    const { held, revision } = response.value;
    this.#note(register.name, held, revision);
    this.#remember(register.name, { kind: "read", saw: held.value }, started, true);
    return true;
  }

  /** With `expected`, the write is a compare-and-set. */
  async write(register: Register, deletes: boolean, expected?: Held): Promise<boolean> {
    const { scheduler, swarm } = this.world;
    this.#writes += 1;
    const sequence = BigInt(this.#writes);
    const value = deletes ? undefined : `${this.name}-${sequence}`;
    const inSession = swarm.sessions && this.random.chance(0.7);
    const writeId = inSession ? this.#writeId(sequence) : undefined;
    const data = register.encode({ value, writeId, ifModRevision: expected?.modRevision });
    const started = this.history.point();
    const operation = operationOf(value, expected, undefined);
    this.history.begin(register.name, { operation, started, ended: undefined, client: this.name });
    let mayBeApplied = false;
    for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
      const host = this.#choose();
      if (host === undefined) break;
      const response = await this.#call(host, TIMEOUT_MS, async (up) => {
        const deadlineMs = this.random.skewed(100, 2_500);
        const applied = await up.node.propose(data, { deadlineMs, essential: deletes });
        this.#acknowledged(up, applied.index);
        return applied;
      });
      if (response.kind === "ok") {
        return this.#finish(
          register,
          value,
          expected,
          started,
          response.value.result,
          mayBeApplied && !inSession,
        );
      }
      if (response.kind === "refused" && !response.mayBeApplied) {
        this.history.count(response.code);
        this.#leader = response.leaderHint;
      } else {
        this.history.count(response.kind === "refused" ? response.code : "lost");
        mayBeApplied = true;
        this.#leader = undefined;
        if (!inSession) break;
      }
      await scheduler.sleep(this.random.between(5, 150));
    }
    this.history.end(this.name);
    if (mayBeApplied) this.#remember(register.name, operation, started, false);
    return false;
  }

  #finish(
    register: Register,
    value: string | undefined,
    expected: Held | undefined,
    started: number,
    encoded: Uint8Array,
    ambiguous: boolean,
  ): boolean {
    this.history.end(this.name);
    const result = decodeResult(encoded);
    if (result.rejected !== "") this.world.violated("valid commands are accepted", result.rejected);
    const { name } = register;
    if (ambiguous || result.sessionProblem !== SessionProblem.NONE) {
      this.history.count("session problem");
      this.#remember(name, operationOf(value, expected, undefined), started, false);
      return false;
    }
    const { refused, modRevision, found } = register.outcomeOf(result);
    this.history.acknowledge(result.revision, this.world.scheduler.nowMs);
    if (!refused && value !== undefined) {
      this.world.observe({ type: "issued", what: `revision ${modRevision}` });
    }
    if (found !== undefined) this.#remember(name, { kind: "read", saw: found.value }, started, true);
    else this.#remember(name, operationOf(value, expected, !refused), started, true);
    if (refused) this.#known.delete(name);
    else this.#note(name, { value, modRevision: value === undefined ? 0n : modRevision }, result.revision);
    return true;
  }

  #acknowledged({ run, node, log }: Up, index: bigint): void {
    const { storage } = log;
    // A compacted entry has long been durable.
    if (index < storage.firstIndex()) return;
    const term = storage.term(index);
    const holders = this.world.hosts().filter((host) => host.holds(index, term));
    this.world.observe({
      type: "acknowledged",
      run,
      index,
      membership: node.membership,
      holders: new Set(holders.map(({ id }) => id)),
    });
  }

  #writeId(sequence: bigint): WriteId {
    return create(WriteIdSchema, {
      clientId: this.#clientId,
      sequence,
      finishedBelow: sequence,
      knownRevision: this.#knownRevision,
    });
  }

  #note(key: string, known: Held, revision: bigint): void {
    this.#known.set(key, known);
    if (revision > this.#knownRevision) this.#knownRevision = revision;
  }

  #remember(key: string, operation: Operation, started: number, hasEnded: boolean): void {
    const ended = hasEnded ? this.history.point() : undefined;
    this.history.add(key, { operation, started, ended, client: this.name });

    this.history.count(hasEnded ? operation.kind : "unknown");
  }

  #choose(): Host | undefined {
    const hosts = this.world.hosts().filter(({ state }) => state === "up");
    const known = hosts.find(({ id }) => id === this.#leader);
    if (known !== undefined && this.random.chance(0.8)) return known;
    const leading = hosts.filter(({ up }) => up?.node.isLeader === true);
    if (leading.length > 0 && this.random.chance(0.6)) return this.random.pick(leading);
    return hosts.length === 0 ? undefined : this.random.pick(hosts);
  }

  #call<T>(host: Host, timeoutMs: number, run: (up: Up) => Promise<T>): Promise<CallResult<T>> {
    return callHost(this.world, this.random, host, timeoutMs, run);
  }
}

function operationOf(
  value: string | undefined,
  expected: Held | undefined,
  succeeded: boolean | undefined,
): Operation {
  if (expected === undefined) return { kind: "write", value };
  return { kind: "compareAndSet", expected: expected.value, value, succeeded };
}
