// The test cluster runs the production runtime without sockets, disk or real time.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { deserialize, serialize } from "node:v8";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { ErrorDetail_Outcome, errorDetail } from "../../../src/client.js";
import { defineMachine } from "../../../src/database/index.js";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { encodeMessage } from "../../../src/raft/core/index.js";
import { MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { intercept } from "../../../src/testing/cluster/intercept.js";
import { type MachineFactory, simulate, testCluster } from "../../../src/testing.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { List, list } from "../machines.js";

type ListMachine = MemoryStateMachine<List>;

const itemsOf = (cluster: { nodes: readonly { machine: ListMachine }[] }): string[] =>
  cluster.nodes.map(({ machine }) => machine.state.items.join(""));

test("a write on any node is applied everywhere without time passing", async () => {
  const cluster = await testCluster({ machine: list });
  const { now } = cluster;
  for (const node of cluster.nodes) expect(String(await node.propose(`${node.id}`))).toBe(`${node.id}`);
  await cluster.tick(0);
  expect([cluster.now, itemsOf(cluster)]).toEqual([now, ["123", "123", "123"]]);
  await cluster.tick(7);
  expect(cluster.now).toBe(now + 700);
});

test("a follower lacks its own write when that resolves, as a real one does, but a read has it", async () => {
  await using cluster = await testCluster({ machine: list });
  const follower = cluster.node(((await cluster.leader()).id % 3n) + 1n);
  for (const command of ["a", "b", "c"]) {
    await follower.write(command);
    expect(follower.machine.state.items).not.toContain(command);
  }
  expect(await follower.read(({ state }) => state.items)).toEqual(["a", "b", "c"]);
});

test("a client of a node's transport gets the error that a real node gives", async () => {
  await using cluster = await testCluster({ machine: list, logger: SILENT });
  const node = await cluster.leader();
  const transport = node.transport((router) =>
    router.service(RaftClientService, { write: ({ command }) => node.write(command) }),
  );
  const client = createClient(RaftClientService, transport);
  expect(await client.write({ command: Buffer.from("a") })).toMatchObject({ index: 3n });
  const error = await client.write({ command: Buffer.alloc(2 ** 21) }).catch((thrown: unknown) => thrown);
  expect(errorDetail(error)).toMatchObject({ reason: "tooLarge", outcome: ErrorDetail_Outcome.NOT_APPLIED });
});

test("a node's transport logs the exception that its client sees as an internal error", async () => {
  const warn = vi.fn();
  await using cluster = await testCluster({ machine: list, logger: { ...SILENT, warn } });
  const error = new Error("a bug");
  const transport = (await cluster.leader()).transport((router) =>
    router.service(RaftClientService, { write: () => Promise.reject(error) }),
  );
  await expect(createClient(RaftClientService, transport).write({})).rejects.toThrow("internal error");
  expect(warn).toHaveBeenCalledWith(expect.objectContaining({ error }), expect.any(String));
});

class CheckedList extends List {
  readonly refused: string = "poison";

  checkProposal(command: Buffer): void {
    if (command.toString() === this.refused) throw new Error("no such command");
  }
}

class CheckedMachine extends MemoryStateMachine<List> {
  checkProposal(command: Uint8Array): void {
    new CheckedList().checkProposal(Buffer.from(command));
  }
}

test.for<[string, () => ListMachine]>([
  ["a state in memory", () => new MemoryStateMachine(new CheckedList())],
  ["a subclass of its machine", () => new CheckedMachine(Object.assign(new List(), { checkProposal() {} }))],
])("checkProposal of %s keeps a command out of the log", async ([, machine]) => {
  await using cluster = await testCluster({ machine });
  const leader = await cluster.leader();
  await expect(leader.write("poison")).rejects.toMatchObject({
    code: "invalidArgument",
    outcome: "notApplied",
  });
  await leader.write("a");
  await cluster.tick(0);
  expect(itemsOf(cluster)).toEqual(["a", "a", "a"]);
});

/** Holds a lock on its folder while it is open, and writes its text only in `flush` and `close`. */
class LateWriter extends TextStateMachine {
  static readonly locked = new Set<string>();
  readonly textAtStart: string;

  constructor(readonly dir: string) {
    super();
    if (LateWriter.locked.has(dir)) throw new Error("the folder is locked");
    LateWriter.locked.add(dir);
    const file = join(dir, "state");
    if (existsSync(file)) [this.appliedIndex, this.text] = deserialize(readFileSync(file));
    else mkdirSync(dir, { recursive: true });
    this.durableIndex = this.appliedIndex;
    this.textAtStart = this.text;
  }

  flush(): void {
    writeFileSync(join(this.dir, "state"), serialize([this.appliedIndex, this.text]));
    this.durableIndex = this.appliedIndex;
  }

  override async close(): Promise<void> {
    await setTimeout(5);
    this.flush();
    LateWriter.locked.delete(this.dir);
  }
}

test("a node restarts on what a kill would leave in its dir, once its old machine is closed", async () => {
  const cluster = await testCluster({ size: 1, machine: ({ dir }) => new LateWriter(dir) });
  await cluster.node(1).propose("a");
  cluster.node(1).machine.flush();
  await cluster.node(1).propose("b");
  const restarted = await cluster.restart(1);
  expect(await restarted.read(({ textAtStart, text }) => [textAtStart, text])).toEqual(["a", "ab"]);
  await cluster.close();
  expect([LateWriter.locked.size, existsSync(restarted.machine.dir)]).toEqual([0, false]);
});

test("the simulator gives each of its replicas a dir of its own", async () => {
  const dirs = new Set<string>();
  await simulate({
    machine: ({ dir }) => {
      dirs.add(dir);
      return new LateWriter(dir);
    },
    seeds: 1,
    steps: 5,
    workload: ({ node }) => node.propose("a"),
  });
  expect([...dirs].filter((dir) => existsSync(dir))).toEqual([]);
});

test("a write waits for the election after the leader has crashed", async () => {
  const cluster = await testCluster({ machine: list });
  const old = await cluster.leader();
  cluster.crash(old.id);
  await cluster.nodes[0]?.propose("a");
  await expect(old.propose("b")).rejects.toMatchObject({ code: "nodeStopped", mayBeApplied: false });
  const restarted = await cluster.restart(old.id);
  expect(await restarted.read(({ state }) => state.items)).toEqual(["a"]);
});

test("a minority cannot write, and catches up from a snapshot after the partition", async () => {
  const cluster = await testCluster({ machine: list });
  const old = await cluster.leader();
  cluster.partition([old.id]);
  await expect(old.propose("lost")).rejects.toMatchObject({ mayBeApplied: true });
  await expect(old.propose("refused")).rejects.toMatchObject({ code: "noLeader", mayBeApplied: false });
  const leader = await cluster.leader();
  await leader.propose("a");
  await leader.compact();
  cluster.heal();
  await cluster.until(() => old.machine.state.items.length > 0);
  expect(itemsOf(cluster)).toEqual(["a", "a", "a"]);
  expect(old.raft.status().snapshotIndex).toBe(leader.raft.applied);
});

test("a crash during a call loses writes that are not durable", async () => {
  const cluster = await testCluster({ size: 1, machine: list });
  const { now } = cluster;
  cluster.node(1).log.held = true;
  const outcome = cluster
    .node(1)
    .propose("lost")
    .catch((error: unknown) => error);
  await cluster.tick(3);
  expect(cluster.now).toBe(now + 300);
  const node = await cluster.restart(1);
  expect(await outcome).toMatchObject({ code: "outcomeUnknown" });
  expect(String(await node.propose("a"))).toBe("1");
});

test("members can be added and removed, including the leader", async () => {
  const cluster = await testCluster({ machine: list });
  const old = await cluster.leader();
  await old.propose("a");
  const added = await cluster.add();
  await cluster.add({ learner: true });
  await cluster.remove(old.id);
  await added.propose("b");
  await cluster.tick(0);
  expect(itemsOf(cluster)).toEqual(["ab", "ab", "ab", "ab"]);
  const { voters, learners } = added.raft.membership;
  expect([voters, learners]).toEqual([[1n, 2n, 3n, 4n].filter((id) => id !== old.id), [5n]]);
});

async function messagesOfRun(seed: number, machine: MachineFactory<ListMachine> = list): Promise<string> {
  const cluster = await testCluster({ seed, machine });
  const lines: string[] = [];
  cluster.network.filter = (message) => {
    lines.push(`${cluster.now} ${Buffer.from(encodeMessage(message)).toString("hex")}`);
    return true;
  };
  await Promise.all(cluster.nodes.map((node) => node.propose("a")));
  await cluster.restart((await cluster.leader()).id);
  await (await cluster.add()).propose("b");
  await cluster.tick(20);
  return [...lines, ...cluster.events].join("\n");
}

test("the same seed gives the same run, even in concurrent clusters", async () => {
  const [first, second, other] = await Promise.all([7, 7, 8].map((seed) => messagesOfRun(seed)));
  expect(second).toBe(first);
  expect(other).not.toBe(first);
});

test("the real time that a state machine takes does not change the run", async () => {
  const slow = (delayMs: number) => async (): Promise<ListMachine> => {
    await setTimeout(delayMs);
    const machine = list();
    return intercept(machine, {
      restore: (index, body) => setTimeout(delayMs).then(() => machine.restore(index, body)),
    });
  };
  expect(await messagesOfRun(7, slow(10))).toBe(await messagesOfRun(7, slow(0)));
});

test("the test runner's fake timers do not stop the cluster", async () => {
  // Unlike Vitest, Jest also fakes microtasks by default.
  vi.useFakeTimers({ toFake: ["setTimeout", "setImmediate", "queueMicrotask", "Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const cluster = await testCluster({ machine: list });
  expect(String(await cluster.node(1).propose("a"))).toBe("1");
});

test("a state machine's storage survives a crash, and its timers do not", async () => {
  let fired = 0;
  const starts: number[] = [];
  const cluster = await testCluster({
    size: 1,
    machine: ({ storage }) => {
      starts.push(storage.size);
      storage.set(`start ${storage.size}`, new Uint8Array());
      return list();
    },
    onOpen: ({ clock }) => clock.after(10_000, () => fired++),
  });
  await cluster.restart(1);
  await cluster.tick(200);
  expect([starts, fired]).toEqual([[0, 1], 1]);
});

test("a state machine that throws fails the next tick", async () => {
  const cluster = await testCluster({ logger: SILENT, size: 1, machine: list });
  await expect(cluster.node(1).propose("poison")).rejects.toThrow("poisoned");
  await expect(cluster.tick()).rejects.toThrow(/node 1 has failed: .*poisoned/);
});

test("a wait that cannot end reports the seed and the status of each node", async () => {
  const cluster = await testCluster({ seed: 4, machine: list });
  await expect(cluster.run(new Promise(() => {}), 5)).rejects.toThrow(/pending after 5 ticks \(seed 4\)/);
  cluster.partition([1], [2]);
  await expect(cluster.leader()).rejects.toThrow(/no leader with a majority.*\n {2}node 1: running/);
});

test("mistakes in a test get an error that says what to do", async () => {
  const shared = list();
  await expect(testCluster({ machine: () => shared })).rejects.toThrow("a new state machine on every call");
  await expect(testCluster({ size: 0, machine: list })).rejects.toThrow("size must be an integer from 1");
  const cluster = await testCluster({ machine: list });
  expect(() => cluster.partition([1, 2], [2, 3])).toThrow("node 2 is listed twice");
  expect(() => cluster.partition([4])).toThrow("there is no node 4");
  cluster.crash(1);
  expect(() => cluster.node(1)).toThrow("call cluster.restart(1)");
});

const counter = defineMachine({
  initial: { total: 0, changedAt: 0 },
  commands: {
    add: {
      input: z.number(),
      apply(state, amount, { now, reject }) {
        if (amount < 0) return reject("negative");
        state.changedAt = now;
        state.total += amount;
        return state.total;
      },
    },
    double: { since: 2, apply: (state) => (state.total *= 2) },
  },
  queries: { total: (state) => state.total },
});

test("typed commands, rejections, queries and changes work on every node", async () => {
  const cluster = await testCluster({ machine: counter });
  for (const { id, commands, queries, changes } of cluster.nodes) {
    const next = changes().next();
    expect(await commands.add(1)).toBe(Number(id));
    expect((await next).value).toMatchObject({ result: Number(id) });
    expect(await commands.add(-1).catch(commands.add.isRejection)).toBe(true);
    expect(await queries.total()).toBe(Number(id));
  }
  expect(cluster.node(2).state).toEqual({ total: 3, changedAt: cluster.now });
  expect(await cluster.node(1).commands.double()).toBe(6);
});

test("a typed command whose leader crashes before it responds is applied once", async () => {
  const cluster = await testCluster({ machine: counter });
  const leader = await cluster.leader();
  const follower = cluster.node((leader.id % 3n) + 1n);
  cluster.network.filter = ({ to }) => to !== leader.id;
  const total = follower.commands.add(5);
  await cluster.tick();
  cluster.crash(leader.id);
  expect([await total, await follower.queries.total()]).toEqual([5, 5]);
});

test("a command leaves a leader that is cut off with it, as soon as another one is elected", async () => {
  const cluster = await testCluster({ machine: counter });
  const leader = await cluster.leader();
  const follower = cluster.node(leader.id === 1n ? 2 : 1);
  await follower.commands.add(1);
  const { now } = cluster;
  const total = follower.commands.add(2, { deadlineMs: 60_000 });
  cluster.partition([leader.id]);
  expect(await total).toBe(3);
  expect(cluster.now - now).toBeLessThan(10_000);
});

test("a node that is cut off serves only serializable queries", async () => {
  const cluster = await testCluster({ machine: counter });
  cluster.partition([1]);
  await cluster.tick(40);
  await cluster.node(2).commands.add(5);
  const { queries } = cluster.node(1);
  expect(await queries.total(undefined, { consistency: "serializable" })).toBe(0);
  await expect(queries.total()).rejects.toMatchObject({ code: "noLeader" });
});

test("leader tasks run in simulated time, and continue on the next leader", async () => {
  const cluster = await testCluster({
    machine: counter,
    onOpen: (node) =>
      node.whileLeader(async ({ sleep }) => {
        for (;;) await sleep(1_000).then(() => node.commands.add(1));
      }),
  });
  await cluster.tick(35);
  cluster.crash((await cluster.leader()).id);
  const next = await cluster.leader();
  expect(next.state.total).toBe(3);
  await cluster.tick(25);
  expect(next.state.total).toBe(5);
});

test("a command that overflows the stack fails alone, also in a replay", async () => {
  const descend = (): number => descend() + 1;
  const machine = defineMachine({
    initial: { count: 0 },
    commands: { add: { input: z.boolean(), apply: (state, fits) => ++state.count + (fits ? 0 : descend()) } },
    queries: { count: ({ count }) => count },
  });
  const cluster = await testCluster({ machine });
  const calls = [true, false, true].map((fits) =>
    cluster
      .node(1)
      .commands.add(fits)
      .catch(({ name }: Error) => name),
  );
  expect(await Promise.all(calls)).toEqual([1, "CommandFailed", 2]);
  await cluster.restart(2);
  expect(await cluster.node(2).queries.count()).toBe(2);
});

test("some writes with a key are sent twice, and each is applied once", async () => {
  await using cluster = await testCluster({ machine: list });
  const leader = await cluster.leader();
  for (const [at, command] of [..."abcdef"].entries()) {
    const { result } = await cluster.node(1 + (at % 2)).write(command, { idempotencyKey: command });
    expect(String(result)).toBe(`${at + 1}`);
  }
  expect(await leader.read(({ state }) => state.items.join(""))).toBe("abcdef");
  expect(leader.raft.metrics.counters.proposalsRepeated).toBe(2);
});
