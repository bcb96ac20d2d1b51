// The `whileLeader` tasks of a user's state machine, under partitions, crashes and transfers on simulated time.

import { expect, test } from "vitest";
import { type RaftGroup, trackHeartbeats } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import { Random } from "../../../src/testing/time/random.js";
import { type TestCluster, type TestNode, testCluster } from "../../../src/testing.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { list } from "../machines.js";

const SEEDS = [1, 2, 3, 4, 5, 6];
const FAULTS_PER_SEED = 25;

/** Each command names its writer and the term of its task. */
class TermChecker extends TextStateMachine {
  constructor(private readonly seen: Set<string>) {
    super();
  }

  override apply(commands: readonly Command[], appliedIndex: bigint): Uint8Array[] {
    this.appliedIndex = appliedIndex;
    for (const { data, term } of commands) {
      const [writer, taskTerm] = Buffer.from(data).toString().split(":");
      this.seen.add(`${writer} in ${taskTerm === `${term}` ? "its own" : "a later"} term`);
    }
    return commands.map(() => new Uint8Array());
  }
}

function startWriters({ whileLeader, write }: TestNode): void {
  for (const writer of ["with the signal", "without the signal"]) {
    whileLeader(async ({ signal, term, sleep }) => {
      const options = writer === "with the signal" ? { signal } : {};
      for (;;) {
        // Writes overlap, so that some are queued, appended or waiting for a retry whenever the term ends.
        write(`${writer}:${term}`, options).catch(() => {});
        await sleep(70);
      }
    });
  }
}

async function injectFault(cluster: TestCluster<TestNode<TermChecker>>, random: Random): Promise<void> {
  const leader = await cluster.leader();
  const other = random.pick(cluster.nodes.filter((node) => node !== leader));
  const faults: (() => unknown)[] = [
    () => cluster.partition([leader.id]),
    () => cluster.partition([leader.id, other.id]),
    () => Object.assign(cluster.network, { filter: ({ to }: { to: bigint }) => to !== leader.id }),
    () => Object.assign(cluster.network, { filter: ({ from }: { from: bigint }) => from !== leader.id }),
    () => void leader.raft.transferLeadership(other.id).catch(() => {}),
    () => cluster.restart(leader.id),
  ];
  await random.pick(faults)();
  await cluster.tick(random.int(1, 40));
  cluster.heal();
  await cluster.tick(random.int(1, 10));
}

test.each(SEEDS)(
  "only a write without its task's signal is appended in a later term (seed %i)",
  async (seed) => {
    const random = new Random(seed);
    const seen = new Set<string>();
    await using cluster = await testCluster({
      seed,
      size: random.pick([3, 5]),
      logger: SILENT,
      machine: () => new TermChecker(seen),
      onOpen: startWriters,
    });
    cluster.network.latencyMs = () => random.between(1, 60);
    for (let count = 0; count < FAULTS_PER_SEED; count += 1) await injectFault(cluster, random);
    expect([...seen].sort()).toEqual([
      "with the signal in its own term",
      "without the signal in a later term",
      "without the signal in its own term",
    ]);
  },
);

test("a task begins once the new leader has applied what the last one acknowledged", async () => {
  const found: string[] = [];
  await using cluster = await testCluster({
    machine: list,
    onOpen: ({ whileLeader, machine }) => void whileLeader(() => found.push(machine.state.items.join())),
  });
  const first = await cluster.leader();
  await cluster.tick(2);
  // The followers store the entry, but do not learn that it is committed.
  const { commit } = first.raft.status();
  cluster.network.filter = (message) => message.from !== first.id || message.commit <= commit;
  expect(await first.write("a")).toEqual({ result: Buffer.from("1"), index: commit + 1n });
  cluster.crash(first.id);
  expect(cluster.nodes.flatMap(({ machine }) => machine.state.items)).toEqual([]);
  await cluster.until(() => found.length === 2);
  expect(found).toEqual(["", "a"]);
});

test("trackHeartbeats expires only the silent sessions of a user's state machine", async () => {
  await using cluster = await testCluster({ machine: list });
  const group: Pick<
    RaftGroup<ReturnType<typeof list>>,
    "write" | "read" | "whileLeader"
  > = await cluster.leader();
  const { read, write } = group;
  const heartbeats = trackHeartbeats(group, {
    timeoutMs: 1_000,
    sessions: () => read(({ state }) => ["live", "silent"].filter((name) => !state.items.includes(name))),
    key: (name) => name,
    expire: (name, { signal }) => write(name, { signal }),
  });
  for (let beat = 0; beat < 6; beat += 1) {
    heartbeats.record("live");
    await cluster.tick(5);
  }
  expect(await read(({ state }) => state.items)).toEqual(["silent"]);
});
