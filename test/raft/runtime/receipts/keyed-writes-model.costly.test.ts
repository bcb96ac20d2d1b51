// Random histories of keyed writes on the production runtime, with crashes, partitions, compactions and new members.

import { expect, test } from "vitest";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { Random } from "../../../../src/testing/time/random.js";
import { type TestCluster, type TestNode, testCluster } from "../../../../src/testing.js";
import { ListMachine } from "../../../support/list-machine.js";

const SEEDS = Number(process.env["SEEDS"] ?? 12);
const STEPS = 150;

class History {
  /** The first response to each key. */
  readonly responses = new Map<string, string>();
  readonly keys = new Set<string>();
  readonly faults: string[] = [];
  readonly calls: Promise<void>[] = [];
  readonly down = new Set<bigint>();

  constructor(
    readonly cluster: TestCluster<TestNode<ListMachine>>,
    readonly random: Random,
  ) {}

  /** Most keys are recent, so that a retry often meets its first attempt in flight. */
  pickKey(): string {
    if (this.keys.size === 0 || this.random.chance(0.4)) this.keys.add(`k${this.keys.size}`);
    return `k${this.keys.size - 1 - Math.floor(this.random.skewed(0, this.keys.size))}`;
  }

  async send(node: TestNode<ListMachine>, key: string, variant: string, deadlineMs: number): Promise<void> {
    const text = `${key}-${variant}`;
    // Every third key has the short retention.
    const idempotencyKey = Number(key.slice(1)) % 3 === 0 ? `raft-call:${key}` : key;
    const { result, index } = await node.write(text, { idempotencyKey, deadlineMs });
    const response = `${result} at ${index}`;
    const first = this.responses.get(key) ?? response;
    this.responses.set(key, first);
    if (response !== first || !response.startsWith(`${text} is`))
      this.faults.push(`${text} got "${response}", and the first attempt "${first}"`);
  }

  async step(): Promise<void> {
    const { cluster, random, down } = this;
    const node = cluster.nodes.length === 0 ? undefined : random.pick(cluster.nodes);
    const leader = cluster.nodes.find(({ raft }) => raft.isLeader) ?? node;
    const action = random.int(0, 100);
    if (node === undefined || leader === undefined || (action < 14 && down.size > 0)) {
      const id = random.pick([...down]);
      down.delete(id);
      await cluster.restart(id);
    } else if (action < 55) {
      const variant = random.chance(0.1) ? "b" : "a";
      this.#inBackground(this.send(node, this.pickKey(), variant, random.pick([1, 150, 3_000])));
    } else if (action < 62) this.#inBackground(node.write("plain"));
    else if (action < 68) this.#crash([random.pick([node, leader])]);
    else if (action < 69) this.#crash(cluster.nodes);
    else if (action < 72) cluster.partition([random.pick([node, leader]).id]);
    else if (action < 77) cluster.heal();
    else if (action < 80) this.#inBackground(leader.raft.transferLeadership(node.id));
    else if (action < 85) this.#inBackground(node.compact());
    else if (action < 88) node.log.held = !node.log.held;
    else {
      for (const { log } of cluster.nodes) if (random.chance(0.5)) release(log);
      await cluster.tick(random.pick([0, 1, 3, 25]));
    }
  }

  async settle(): Promise<void> {
    const { cluster } = this;
    cluster.heal();
    for (const { log } of cluster.nodes) release(log);
    for (const id of this.down) await cluster.restart(id);
    await cluster.tick(100);
    await Promise.all(this.calls);
  }

  #crash(nodes: readonly TestNode<ListMachine>[]): void {
    for (const { id } of nodes) {
      this.cluster.crash(id);
      this.down.add(id);
    }
  }

  #inBackground(call: Promise<unknown>): void {
    this.calls.push(call.then(undefined, () => {}).then(() => {}));
  }
}

function release(log: TestNode["log"]): void {
  log.held = false;
  log.release();
}

test.each(Array.from({ length: SEEDS }, (_, at) => at + 1))(
  "a key reaches apply once, and its retries get the first response, with seed %i",
  async (seed) => {
    const isOnDisk = seed % 3 !== 0;
    await using cluster = await testCluster({
      seed,
      machine: ({ storage }) => new ListMachine(isOnDisk ? storage : undefined),
      compaction: { afterEntries: 8, keepEntries: 1 },
      logger: SILENT,
    });
    const history = new History(cluster, new Random(seed));
    for (let step = 0; step < STEPS; step += 1) await history.step();
    await history.settle();

    // A new member knows the keys only from a snapshot.
    const added = await cluster.add();
    for (const id of [added.id, history.random.pick([1n, 2n, 3n])]) {
      await cluster.tick(5);
      await cluster.run((await cluster.leader()).raft.transferLeadership(id));
      const applied = await added.read(({ list }) => [...list]);
      for (const key of history.keys) {
        const variant = applied.includes(`${key}-b`) ? "b" : "a";
        await history.send(added, key, variant, 5_000).catch((error: unknown) => {
          // Only a state on disk does not apply a command again, so crashes can take its result from all nodes.
          const isGone =
            isOnDisk && error instanceof RaftNodeError && error.message.includes("no longer kept");
          if (!isGone) throw error;
        });
      }
    }
    expect(history.faults).toEqual([]);
    for (const node of cluster.nodes) {
      const keys = await node.read(({ list }) => list.flatMap((text) => text.match(/^k\d+/) ?? []));
      expect(keys.toSorted()).toEqual([...history.keys].toSorted());
    }
  },
);
