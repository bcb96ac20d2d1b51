// The simulator finds each kind of bug in a user's state machine, names its cause, and passes correct machines.

import { randomUUID } from "node:crypto";
import { EventEmitter } from "node:events";
import { setImmediate } from "node:timers/promises";
import { deserialize, serialize } from "node:v8";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { defineDurableMachine, defineMachine, table } from "../../../src/database/index.js";
import { type MemoryState, MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type {
  Command,
  StateMachine,
  StateMachineSnapshot,
} from "../../../src/raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { intercept } from "../../../src/testing/cluster/intercept.js";
import {
  type MachineContext,
  type MachineFactory,
  type SimulateOptions,
  SimulationFailure,
  simulate,
} from "../../../src/testing.js";
import { List, list } from "../machines.js";

type Options = Partial<SimulateOptions<MachineFactory>>;

/** Sends the commands `c0`, `c1` and so on. */
function run(machine: MachineFactory, options: Options = {}): ReturnType<typeof simulate> {
  const workload: Options["workload"] = ({ node, step }) => node.propose(`c${step}`);
  return simulate({ machine, seeds: [3], steps: 20, workload, ...options });
}

async function failureOf(simulation: Promise<unknown>): Promise<SimulationFailure> {
  const outcome = await simulation.catch((error: unknown) => error);
  if (outcome instanceof SimulationFailure) return outcome;
  throw new Error("the simulation found nothing", { cause: outcome });
}

function inMemory(create: () => MemoryState): MachineFactory {
  return () => new MemoryStateMachine(create());
}

/** A list that stores `value()` in place of its fifth command. */
function fifthIs(value: () => unknown): MachineFactory {
  class Odd extends List {
    override apply(command: Buffer): string {
      return super.apply(this.items.length === 4 ? Buffer.from(String(value())) : command);
    }
  }
  return inMemory(() => new Odd());
}

/** Counts commands in its storage. Its state is private, so only its results and snapshots are visible. */
class StoredCounter implements StateMachine {
  #stored: { index: bigint; count: number };

  constructor(
    private readonly context: MachineContext,
    countOnDisk = (count: number): number => count,
  ) {
    const bytes = context.storage.get("state");
    const { index, count } = bytes === undefined ? { index: 0n, count: 0 } : deserialize(bytes);
    this.#stored = { index, count: countOnDisk(count) };
  }

  get appliedIndex(): bigint {
    return this.#stored.index;
  }

  get durableIndex(): bigint {
    return this.#stored.index;
  }

  async apply(commands: readonly Command[], index: bigint): Promise<Uint8Array[]> {
    await setImmediate();
    const { count } = this.#stored;
    this.#store(index, count + commands.length);
    return commands.map((_, at) => Buffer.from(`${count + at}`));
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const body = Buffer.from(`${this.#stored.count} at ${this.appliedIndex}, taken at ${Date.now()}`);
    return { appliedIndex: this.appliedIndex, write: (sink) => sink(body), release: () => {} };
  }

  async restore(index: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    let text = "";
    for await (const chunk of body) text += Buffer.from(chunk);
    this.#store(index, Number.parseInt(text, 10));
  }

  async close(): Promise<void> {}

  #store(index: bigint, count: number): void {
    this.#stored = { index, count };
    this.context.storage.set("state", serialize(this.#stored));
  }
}

describe("non-deterministic apply", () => {
  test("an invariant that changes the state is blamed, not apply", async () => {
    const invariant = (machine: StateMachine) => (machine as MemoryStateMachine<List>).state.items.reverse();
    const { message } = await failureOf(run(list, { invariant }));
    expect(message).toContain("the invariant must not change the state");
  });

  let shared = 0;
  test.each([
    ["Date.now()", () => Date.now(), "called Date.now()"],
    ["new Date()", () => new Date().getFullYear() + new Date().getMonth() / 12, "called new Date()"],
    ["a measured duration", () => performance.now() - performance.now(), "called performance.now()"],
    ["Math.random()", () => Math.random(), "called Math.random()"],
    ["randomUUID()", () => randomUUID(), "Check for random ids"],
    ["a variable outside the state", () => shared++, "variables outside the state"],
  ])("reports the first command that differs because of %s", async (_, value, hint) => {
    const failure = await failureOf(run(fifthIs(value), { steps: 8 }));
    expect(failure).toMatchObject({ kind: "nondeterminism", seed: 3, history: { length: 4 } });
    expect(failure.message).toContain(`first at index ${failure.index}, command ${failure.command}`);
    expect(failure.message).toContain("state.items[4]: ");
    expect(failure.message).toContain(hint);
  });
});

class Numbered extends List {
  next = 0;
  override apply(command: Buffer): string {
    this.next += 1;
    return super.apply(command);
  }
}

class PrivatelyNumbered extends List {
  #next = 0;
  override apply(): string {
    return String(this.#next++);
  }
}

class Merging extends List {
  override restore(snapshot: Buffer): void {
    this.items.push(...JSON.parse(snapshot.toString()));
  }
}

/** Its result is the size of the batch. */
function batchDependent(): StateMachine {
  const machine = list();
  return intercept<StateMachine>(machine, {
    apply: (commands, index) => machine.apply(commands, index).map(() => Buffer.from(`${commands.length}`)),
  });
}

test.each<[string, MachineFactory, Options, string, RegExp]>([
  ["a field that the snapshot omits", inMemory(() => new Numbered()), {}, "snapshot", /state.next: 1 vs 0/],
  [
    "a private field that the snapshot omits",
    inMemory(() => new PrivatelyNumbered()),
    {},
    "snapshot",
    /result: 1 vs 0/,
  ],
  [
    "a restore that merges",
    inMemory(() => new Merging()),
    {},
    "snapshot",
    /keeps part of the previous state/,
  ],
  ["a result that depends on batching", batchDependent, { seeds: 10 }, "nondeterminism", /replay vs node \d/],
  [
    "state that a restart loses",
    (context) => new StoredCounter(context, () => 0),
    { seeds: 10 },
    "recovery",
    /after a restart/,
  ],
  [
    "an apply that throws",
    list,
    { workload: ({ node }) => node.propose("poison") },
    "exception",
    /command poison/,
  ],
  ["a workload that throws", list, { workload: () => expect(1).toBe(2) }, "workload", /step 0 .* expected 1/],
  [
    "a workload with invalid commands",
    list,
    { workload: ({ node }) => node.propose("") },
    "workload",
    /step 0/,
  ],
  ["a workload without commands", list, { workload: () => {} }, "workload", /no command was applied/],
])("the simulator reports %s", async (_, machine, options, kind, message) => {
  const failure = await failureOf(run(machine, options));
  expect(failure.message).toMatch(message);
  expect(failure.kind).toBe(kind);
});

describe("typed machines", () => {
  const account = defineMachine({
    initial: { balances: [5, 1] },
    commands: {
      withdraw: {
        input: z.number(),
        apply({ balances }, amount, { reject }) {
          if (amount === 13) throw new Error("unlucky");
          if (amount === 2) return reject("even");
          balances[0] = (balances[0] ?? 0) - amount;
          return undefined;
        },
      },
    },
  });
  const withdrawing = (
    amount: (step: number) => number,
    invariant?: (state: { balances: number[] }) => unknown,
  ) =>
    simulate({
      machine: account,
      logger: SILENT,
      seeds: [4],
      steps: 20,
      workload: ({ node, step }) => node.commands.withdraw(amount(step)),
      invariant,
    });

  test("a violated invariant names the command, and the seed repeats the failure", async () => {
    const violate = () =>
      failureOf(
        withdrawing(
          (step) => 1 + (step % 2),
          ({ balances }) => balances.every((b) => b >= 0),
        ),
      );
    const [first, second] = [await violate(), await violate()];
    expect(first).toMatchObject({ kind: "invariant", command: "withdraw(1)" });
    expect(first.history.filter((line) => line.endsWith("withdraw(1)")).length).toBeGreaterThanOrEqual(5);
    expect([second.message, second.events]).toEqual([first.message, first.events]);
  });

  test("a handler that throws is reported", async () => {
    const { message } = await failureOf(withdrawing(() => 13));
    expect(message).toMatch(/handler threw: unlucky\n.*withdraw\(13\)/);
  });

  test("a leader task that throws is reported, although the node only logs it", async () => {
    const simulation = simulate({
      machine: account,
      workload: ({ node }) => node.commands.withdraw(1),
      onOpen: (node) => node.whileLeader(() => JSON.parse("{")),
    });
    expect((await failureOf(simulation)).message).toContain("seed 1: a whileLeader task threw");
  });

  test("an invariant gets a copy of the state, which it may sort", async () => {
    const sorted: number[][] = [];
    await withdrawing(
      () => 1,
      ({ balances }) => sorted.push(balances.sort()),
    );
    expect(sorted.length).toBeGreaterThan(1);
  });
});

describe("durable machines", () => {
  const offsets = (time: (now: number) => number) =>
    simulate({
      machine: defineDurableMachine({
        tables: { offsets: table<[topic: string, partition: number], number>() },
        commands: {
          commit: {
            input: z.number(),
            apply: ({ offsets }, partition, { now }) =>
              offsets.delete(["t", partition]) || offsets.put(["t", partition], time(now)),
          },
        },
      }),
      seeds: 1,
      steps: 30,
      workload: ({ node, random }) => node.commands.commit(random.int(0, 4)),
      invariant: ({ offsets }) => [...offsets.range()].length <= 4,
    });

  test("a correct machine passes", async () => {
    expect((await offsets((now) => now)).commands).toBeGreaterThan(15);
  });

  test("a difference names the table and the key", async () => {
    const { message } = await failureOf(offsets(() => Date.now()));
    expect(message).toMatch(/state\.offsets\.get\(\["t", \d\]\): \d+ vs \d+/);
  });
});

describe("false positives", () => {
  /** Uses clocks and randomness only for logging, emits events, and restores its map in another order. */
  class Untidy extends EventEmitter implements MemoryState {
    entries = new Map<string, { note?: undefined }>();
    readonly #log: number[] = [];

    apply(command: Buffer): undefined {
      this.#log.push(Date.now() + Math.random());
      if (this.listenerCount("change") === 0) this.on("change", () => {});
      this.entries.set(command.toString(), { note: undefined });
    }

    snapshot(): Buffer {
      return serialize({ entries: this.entries, takenAt: new Date() });
    }

    restore(snapshot: Buffer): void {
      this.entries = new Map([...deserialize(snapshot).entries.keys()].reverse().map((key) => [key, {}]));
    }
  }

  test("accepts harmless differences between replicas, and restores the globals", async () => {
    const globals = () => [Date, Date.now, Date.prototype.constructor, Math.random, performance.now];
    const before = globals();
    expect((await run(inMemory(() => new Untidy()))).commands).toBeGreaterThan(10);
    expect(globals()).toEqual(before);
  });

  test("accepts a durable async machine whose snapshot contains its index and the time", async () => {
    expect((await run((context) => new StoredCounter(context), { size: 5 })).commands).toBeGreaterThan(10);
  });

  test("accepts a local field that `compare` excludes", async () => {
    const progress: number[] = [];
    const { commands } = await simulate({
      machine: () => new MemoryStateMachine(new Numbered()),
      seeds: 2,
      steps: 10,
      onProgress: ({ seeds }) => progress.push(seeds),
      workload: ({ node }) => node.propose("a"),
      compare: ({ state }) => state.items,
    });
    expect(progress).toEqual([1, 2]);
    expect(commands).toBeGreaterThan(10);
  });
});

test("every run has crashes, partitions, snapshot transfers and membership changes", async () => {
  const { events } = await failureOf(run(list, { steps: 60, invariant: () => false }));
  const kinds = [
    /crashed/,
    /partitioned/,
    /installed a snapshot/,
    /voters \[1, 2, 3, 4\].*voters \[\d, \d, \d\]/s,
  ];
  for (const kind of kinds) expect(events.join("\n")).toMatch(kind);
});

test("some writes get an idempotency key, and their later retries are not applied", async () => {
  const nodes: RaftNode[] = [];
  await simulate({
    machine: list,
    seeds: [3],
    steps: 40,
    onOpen: ({ raft }) => void nodes.push(raft),
    workload: ({ node, step }) => node.write(`c${step}`),
    invariant: ({ state: { items } }) => new Set(items).size === items.length,
  });
  expect(nodes.some(({ metrics }) => metrics.counters.proposalsRepeated > 0)).toBe(true);
});
