// The demo scenario: a real cluster loses its leader during writes, adds a node, transfers leadership and removes a node.
// Finally, every acknowledged record is checked on every member.

import { setTimeout as sleep } from "node:timers/promises";
import { newestLeader } from "../../admin/find-leader.js";
import { PlacementError } from "../../client/error.js";
import { type KvEntry, PlacementClient } from "../../store/client/client.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { DemoCluster } from "./demo-cluster.js";
import type { DemoRecord } from "./records.js";

export interface DemoSummary {
  readonly records: number;
  /** The number of records whose write was acknowledged. */
  readonly acknowledged: number;
  /** The number of acknowledged records that are missing or different on some member. */
  readonly lost: number;
  /** The time from the leader's SIGKILL to the first acknowledgement of a write that began after it. */
  readonly failoverMs: number;
  readonly seconds: number;
}

const INITIAL_NODES = 3;
const ADDED_NODE = 4;
const WRITERS = 4;
const CALL_DEADLINE_MS = 2_000;
const METRICS_DEADLINE_MS = 500;
const STEP_DEADLINE_MS = 30_000;
const RETRY_PAUSE_MS = 25;

/**
 * Runs the demo.
 * @param report receives progress messages
 * @param signal aborts the demo, which counts as a failure
 * @throws CommandError if a step fails, after all processes have exited and all files are removed
 */
export async function runDemo(
  records: readonly DemoRecord[],
  report: (line: string) => void,
  signal: AbortSignal,
): Promise<DemoSummary> {
  const cluster = await DemoCluster.prepare(ADDED_NODE, INITIAL_NODES);
  const client = clientOf(cluster, cluster.ids);
  try {
    return await new Demo(cluster, client, records, report, signal).run();
  } catch (error) {
    if (!signal.aborted) for (const line of cluster.lastLogLines()) report(line);
    throw error;
  } finally {
    await client.close();
    await cluster.destroy();
  }
}

function clientOf(cluster: DemoCluster, ids: readonly number[]): PlacementClient {
  return new PlacementClient({
    endpoints: ids.map((id) => cluster.address(id)),
    deadlineMs: CALL_DEADLINE_MS,
  });
}

class Demo {
  readonly #cluster: DemoCluster;
  readonly #client: PlacementClient;
  readonly #records: readonly DemoRecord[];
  readonly #report: (line: string) => void;
  readonly #signal: AbortSignal;
  readonly #acknowledged = new Set<DemoRecord>();
  readonly #startedAtMs = performance.now();

  constructor(
    cluster: DemoCluster,
    client: PlacementClient,
    records: readonly DemoRecord[],
    report: (line: string) => void,
    signal: AbortSignal,
  ) {
    this.#cluster = cluster;
    this.#client = client;
    this.#records = records;
    this.#report = report;
    this.#signal = signal;
  }

  async run(): Promise<DemoSummary> {
    const initialMembers = this.#cluster.ids.slice(0, INITIAL_NODES);
    this.#log(`starting ${INITIAL_NODES} nodes, each a process of its own, with LMDB on disk`);
    await Promise.all(initialMembers.map((id) => this.#cluster.start(id)));
    this.#log(`node ${await this.#findLeader()} leads`);

    const { failoverMs, killed } = await this.#writeThroughFailover();

    this.#log(`restarting node ${killed} with its data on disk`);
    await this.#cluster.start(killed);
    await this.#waitUntilCaughtUp(initialMembers);
    this.#log(`node ${killed} has caught up`);

    await this.#grow();
    await this.#transferLeadershipTo(ADDED_NODE);
    // Keep the new leader and the restarted node, so that both are part of the comparison.
    const removedId = initialMembers.filter((id) => id !== killed).at(-1) ?? killed;
    await this.#remove(removedId);

    const lost = await this.#compareAllMembers();
    return {
      records: this.#records.length,
      acknowledged: this.#acknowledged.size,
      lost,
      failoverMs: Math.round(failoverMs),
      seconds: Math.round((performance.now() - this.#startedAtMs) / 100) / 10,
    };
  }

  /** Writes all records, and kills the leader halfway through while the writers continue. */
  async #writeThroughFailover(): Promise<{ failoverMs: number; killed: number }> {
    const half = Math.floor(this.#records.length / 2);
    let isDue = true;
    let killed = 0;
    let killedAtMs: number | undefined;
    let failoverMs: number | undefined;
    const pending = this.#records.values();
    this.#log(`writing ${this.#records.length} records, ${WRITERS} at a time`);
    const write = async (): Promise<void> => {
      for (const record of pending) {
        if (isDue && this.#acknowledged.size >= half) {
          isDue = false;
          // Look the leader up again: on a busy machine, leadership may have moved since the start.
          killed = await this.#findLeader();
          this.#log(
            `${this.#acknowledged.size} acknowledged; killing the leader, node ${killed}, with SIGKILL`,
          );
          killedAtMs = performance.now();
          void this.#cluster.kill(killed);
        }
        const beganAfterKill = killedAtMs;
        await this.#retryUntilSuccess(`writing ${record.key}`, () =>
          this.#client.set(record.key, record.value),
        );
        this.#acknowledged.add(record);
        if (beganAfterKill !== undefined && failoverMs === undefined) {
          failoverMs = performance.now() - beganAfterKill;
          this.#log(`writes resumed ${Math.round(failoverMs)} ms after the kill`);
        }
      }
    };
    await Promise.all(Array.from({ length: WRITERS }, write));
    if (failoverMs === undefined)
      throw failure("the input is too small: nothing was left to write after the kill");
    this.#log(`${this.#acknowledged.size} of ${this.#records.length} records acknowledged`);
    return { failoverMs, killed };
  }

  async #grow(): Promise<void> {
    this.#log(`starting node ${ADDED_NODE} and adding it as a learner`);
    await this.#cluster.start(ADDED_NODE);
    const address = this.#cluster.address(ADDED_NODE);
    const id = BigInt(ADDED_NODE);
    await this.#retryUntilSuccess("adding a learner", () => this.#client.addLearner(id, address));
    await this.#waitUntilCaughtUp([ADDED_NODE]);
    this.#log(`node ${ADDED_NODE} has caught up; promoting it to a voter`);
    await this.#retryUntilSuccess("promoting it", () => this.#client.promote(id));
  }

  async #transferLeadershipTo(id: number): Promise<void> {
    this.#log(`transferring leadership to node ${id}`);
    await this.#until(`node ${id} to lead`, async () => {
      if ((await this.#leaderNow()) === id) return true;
      await this.#client.transfer(BigInt(id));
      return (await this.#leaderNow()) === id;
    });
    this.#log(`node ${id} leads`);
  }

  async #remove(id: number): Promise<void> {
    this.#log(`removing node ${id}`);
    await this.#until(`node ${id} to leave the cluster`, async () => {
      if (!(await this.#memberIds()).includes(id)) return true;
      await this.#client.remove(BigInt(id));
      return !(await this.#memberIds()).includes(id);
    });
    await this.#cluster.stop(id);
  }

  /** Reads every record from every member's own state, and once more from the cluster as a whole. */
  async #compareAllMembers(): Promise<number> {
    const members = await this.#memberIds();
    await this.#waitUntilCaughtUp(members);
    const lost = new Set<DemoRecord>();
    for (const id of members) {
      const one = clientOf(this.#cluster, [id]);
      try {
        for (const record of this.#records) {
          const entry = await this.#read(one, record, "serializable");
          if (!isSame(record, entry) && this.#acknowledged.has(record)) lost.add(record);
        }
      } finally {
        await one.close();
      }
      this.#log(`node ${id}: ${this.#records.length} records read back and compared`);
    }
    for (const record of this.#records) {
      const entry = await this.#read(this.#client, record, "linearizable");
      if (!isSame(record, entry) && this.#acknowledged.has(record)) lost.add(record);
    }
    this.#log(`linearizable: ${this.#records.length} records read back and compared`);
    return lost.size;
  }

  #read(client: PlacementClient, { key }: DemoRecord, consistency: "linearizable" | "serializable") {
    return this.#retryUntilSuccess(`reading ${key}`, () => client.get(key, { consistency }));
  }

  async #findLeader(): Promise<number> {
    let leader = 0;
    await this.#until("a leader", async () => {
      leader = (await this.#leaderNow()) ?? 0;
      return leader !== 0;
    });
    return leader;
  }

  async #leaderNow(): Promise<number | undefined> {
    const leader = newestLeader(await this.#metricsOf(this.#cluster.ids));
    return leader && Number(leader.id);
  }

  /** Waits until the nodes have applied everything that the leader has committed so far. */
  async #waitUntilCaughtUp(ids: readonly number[]): Promise<void> {
    const leader = await this.#findLeader();
    const [{ commit } = { commit: 0n }] = await this.#metricsOf([leader]);
    await this.#until(`nodes ${ids.join(", ")} to catch up`, async () => {
      const metrics = await this.#metricsOf(ids);
      return metrics.length === ids.length && metrics.every(({ applied }) => applied >= commit);
    });
  }

  async #memberIds(): Promise<number[]> {
    const leader = await this.#findLeader();
    const [metrics] = await this.#metricsOf([leader]);
    return (metrics?.membership?.members ?? []).map(({ id }) => Number(id));
  }

  /** Returns the metrics of the nodes that respond. */
  async #metricsOf(ids: readonly number[]) {
    const responses = await Promise.all(
      ids.map((id) =>
        this.#client
          .metrics(this.#cluster.address(id), { deadlineMs: METRICS_DEADLINE_MS })
          .catch(() => undefined),
      ),
    );
    return responses.filter((response) => response !== undefined);
  }

  /** Retries a call until it succeeds. The call must be safe to repeat. */
  async #retryUntilSuccess<Result>(what: string, call: () => Promise<Result>): Promise<Result> {
    let result: { readonly value: Result } | undefined;
    await this.#until(what, async () => {
      result = { value: await call() };
      return true;
    });
    if (result === undefined) throw failure(`${what} gave no result`);
    return result.value;
  }

  async #until(what: string, attempt: () => Promise<boolean>): Promise<void> {
    const deadlineMs = performance.now() + STEP_DEADLINE_MS;
    let lastError = "";
    while (!this.#signal.aborted) {
      try {
        if (await attempt()) return;
      } catch (error) {
        if (!(error instanceof PlacementError)) throw error;
        lastError = `; the last response was: ${error.message}`;
      }
      const [dead] = this.#cluster.unexpectedExit;
      if (dead !== undefined) throw failure(`node ${dead} exited unexpectedly`);
      if (performance.now() > deadlineMs) {
        throw failure(`timed out after ${STEP_DEADLINE_MS / 1000} s waiting for ${what}${lastError}`);
      }
      await sleep(RETRY_PAUSE_MS, undefined, { signal: this.#signal }).catch(() => {});
    }
    throw failure(`stopped while waiting for ${what}`);
  }

  #log(what: string): void {
    const seconds = ((performance.now() - this.#startedAtMs) / 1000).toFixed(1).padStart(5);
    this.#report(`${seconds} s  ${what}`);
  }
}

function isSame(record: DemoRecord, entry: KvEntry | undefined): boolean {
  return entry !== undefined && Buffer.compare(entry.value, record.value) === 0;
}

function failure(message: string): CommandError {
  return new CommandError(ExitStatus.failed, message, "demoFailed");
}
