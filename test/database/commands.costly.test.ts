import { fromJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { formatWith } from "../../src/database/formats.js";
import {
  type CommandContext,
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
  type ReadonlyTable,
  type Table,
  table,
} from "../../src/database/index.js";
import { type MemberAddress, MemberAddressSchema } from "../../src/gen/records/raft_pb.js";
import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { testCluster } from "../../src/testing.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { LIST_KINDS, type List, type ListCommand, listInMemory } from "./kinds.js";
import { applyEntry, copyState, snapshotOf, standalone } from "./support.js";

function check(total: number, { reject }: CommandContext) {
  if (total === 13) throw new Error("unlucky");
  return total < 0 ? reject("overdrawn", "the total would be negative", { total }) : total;
}

const inMemory = defineMachine({
  initial: { total: 0 },
  commands: {
    add: {
      input: z.number(),
      apply: (state, amount, context) => {
        state.total += amount;
        return check(state.total, context);
      },
    },
  },
  queries: { total: (state) => state.total },
});

const inTables = {
  tables: { totals: table<string, number>() },
  commands: {
    add: {
      input: z.number(),
      apply({ totals }: { totals: Table<string, number> }, amount: number, context: CommandContext) {
        totals.put("all", (totals.get("all") ?? 0) + amount);
        return check(totals.get("all") ?? 0, context);
      },
    },
  },
  queries: { total: ({ totals }: { totals: ReadonlyTable<string, number> }) => totals.get("all") ?? 0 },
};

type Counter = Machine<
  Omit<(typeof inMemory)["types"], "state" | "queries"> & {
    state: unknown;
    queries: { total: (state: never) => number };
  }
>;

const lost = () => new RaftNodeError("outcomeUnknown", "the leader was lost");

type Kind = [name: string, machine: Counter, folder: () => string | undefined];

const COMMAND_MACHINES: Kind[] = [
  ["a machine in memory", inMemory, () => undefined],
  ["a durable machine", defineDurableMachine(inTables), temporaryFolder],
];
const KINDS: Kind[] = [...COMMAND_MACHINES, ["a database", defineDatabase(inTables), temporaryFolder]];

describe.each(KINDS)("%s", (_, machine, folder) => {
  const start = () => standalone(machine, { dir: folder() });

  test("rolls back a rejected command", async () => {
    const { commands, queries } = await start();
    await commands.add(5);
    await expect(commands.add(-7)).rejects.toMatchObject({
      name: "CommandRejected",
      command: "add",
      code: "overdrawn",
      details: { total: -2 },
    });
    expect(await queries.total()).toBe(5);
  });

  test("rolls back and logs a handler that throws, and continues", async () => {
    const error = vi.fn();
    const { commands } = await standalone(machine, { dir: folder(), logger: { ...SILENT, error } });
    await expect(commands.add(13, { idempotencyKey: "k" })).rejects.toThrow(
      "command add failed and was rolled back: unlucky",
    );
    expect(error.mock.calls[0]?.[0]).toMatchObject({ command: "add", error: { message: "unlucky" } });
    expect(await commands.add(1)).toBe(1);
    expect(await commands.add(13, { idempotencyKey: "k" })).toBe(14);
  });

  test("keeps sessions and idempotency keys in its snapshot", async () => {
    const [leader, follower] = [await start(), await start()];
    await leader.commands.add(1, { idempotencyKey: "größe" });
    await leader.commands.add(2);
    await copyState(leader.stateMachine, follower.stateMachine);
    for (const data of leader.log) await follower.world.apply(data);
    expect(await follower.commands.add(1, { idempotencyKey: "größe" })).toBe(1);
    expect(await follower.queries.total()).toBe(3);
  });

  test("keeps its time in its snapshot, so `now` does not go back after a restore", async () => {
    const [leader, follower] = [await start(), await start()];
    leader.world.timeMs = 60_000;
    await leader.commands.add(1);
    await copyState(leader.stateMachine, follower.stateMachine);
    const change = follower.changes().next();
    await follower.commands.add(1);
    expect((await change).value?.now).toBe(60_000);
  });

  test("forgets an idempotency key after 24 hours of commands, across a snapshot", async () => {
    const [leader, follower] = [await start(), await start()];
    const key = { idempotencyKey: "k" };
    leader.world.timeMs = 100 * 3_600_000;
    await leader.commands.add(100, key);
    await copyState(leader.stateMachine, follower.stateMachine);
    follower.world.timeMs = leader.world.timeMs;
    const results = [];
    for (let step = 0; step < 24 * 12 + 2; step += 1) {
      follower.world.timeMs += 5 * 60_000;
      results.push(await follower.commands.add(100, key));
    }
    expect(results.indexOf(200)).toBe(24 * 12 + 1);
  });
});

describe.each(KINDS)("in %s, a repeated command", (_, machine) => {
  test("returns the first result when a lost response causes a retry", async () => {
    const { commands, queries, connect, world, log } = await standalone(machine);
    world.write = async (data) => {
      await world.apply(data);
      world.write = world.apply;
      await connect().commands.add(100);
      throw lost();
    };
    expect(await commands.add(1)).toBe(1);
    expect([log.length, await queries.total()]).toEqual([3, 101]);
  });

  test("is ignored if it arrives after it has finished", async () => {
    const { commands, queries, world, log } = await standalone(machine);
    await commands.add(1);
    await commands.add(2);
    for (const data of [...log]) await world.apply(data);
    expect(await queries.total()).toBe(3);
  });

  test("with an idempotency key gets its first rejection, and is refused with other input", async () => {
    const { commands } = await standalone(machine);
    const key = { idempotencyKey: "k" };
    await expect(commands.add(-1, key)).rejects.toMatchObject({ code: "overdrawn" });
    await commands.add(5);
    await expect(commands.add(-1, key)).rejects.toMatchObject({ code: "overdrawn" });
    await expect(commands.add(1, key)).rejects.toMatchObject({
      code: "invalidArgument",
      outcome: "unknown",
      mayBeApplied: false,
    });
  });
});

const listCommands = {
  anything: { input: z.unknown(), apply: (list: List, item: unknown) => list.push(item) },
  user: { input: z.object({ name: z.string(), tags: z.array(z.string()) }), apply: () => {} },
  member: { input: MemberAddressSchema, apply: (_: unknown, member: MemberAddress) => member },
  checked: {
    input: z.string().refine(async (text) => text !== "taken", "is taken"),
    apply: (_: unknown, text: string) => text,
  },
  context: {
    apply: (_: unknown, __: unknown, { now, index, version }: CommandContext) => ({ now, index, version }),
  },
  struct: { input: ValueSchema, apply: () => {} },
};

const [NOW, DAY] = [100 * 3_600_000, 25 * 3_600_000];

describe.each(LIST_KINDS)("in %s", (_, define) => {
  const machine = define(listCommands);

  test.each<[string, unknown, object, string]>([
    ["user", { name: 1, tags: ["a", 2] }, {}, "tags.1: Invalid input"],
    ["member", { id: -1n }, {}, "invalid input for command member"],
    ["member", undefined, {}, "expected an object with the fields of"],
    [
      "struct",
      fromJson(ValueSchema, JSON.parse(`${"[".repeat(51)}${"]".repeat(51)}`), { recursionLimit: 200 }),
      {},
      "nested more than 100 levels",
    ],
    [
      "struct",
      { kind: { case: "structValue", value: { fields: { ["__proto__"]: {} } } } },
      {},
      "cannot have the key __proto__",
    ],
    ["checked", "taken", {}, "is taken"],
    ["anything", new URL("http://127.0.0.1/"), {}, "an instance of URL is not plain data"],
    ["anything", JSON.parse("[".repeat(101) + "]".repeat(101)), {}, "nested more than 100 levels"],
    ["context", { deadlineMs: 1 }, {}, "Pass options as the second argument"],
    ["context", undefined, { idempotencyKey: "" }, "idempotencyKey must be"],
    ["context", undefined, { idempotencyKey: "ü".repeat(128) }, "idempotencyKey must be"],
    ["context", undefined, { deadlineMs: 0 }, "deadlineMs must be"],
  ])("%s with invalid arguments (case %#) never reaches the log", async (name, input, options, message) => {
    const { commands, log } = await standalone(machine);
    const call: Promise<unknown> = Reflect.get(commands, name)(input, options);
    await expect(call).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(message),
    });
    expect(log).toEqual([]);
  });

  test("a command can return a protobuf message and have an async validator", async () => {
    const { commands } = await standalone(machine);
    expect(await commands.member({ id: 7n })).toEqual({
      $typeName: MemberAddressSchema.typeName,
      id: 7n,
      address: "",
    });
    expect(await commands.checked("free")).toBe("free");
  });

  test("a command's time ignores clock skew but follows a corrected clock", async () => {
    const { commands, world } = await standalone(machine);
    const times = [];
    for (const timeMs of [900_000, 899_000, 901_000, 5_000]) {
      world.timeMs = timeMs;
      times.push((await commands.context()).now);
    }
    expect(times).toEqual([900_000, 900_000, 901_000, 5_000]);
  });

  test.each<[string, number, (number | undefined)[]]>([
    ["its own clock is ahead", NOW + DAY, [NOW, NOW]],
    ["its own clock is behind", NOW - DAY, [NOW, NOW]],
    ["another clock is ahead", NOW, [NOW + DAY, NOW]],
    ["its own clock is ahead and a member is down", NOW + DAY, [NOW, undefined]],
    ["another clock is behind and a member is down", NOW, [NOW - DAY, undefined]],
  ])("a node's commands keep the time and the idempotency keys if %s", async (_, own, others) => {
    const { commands, connect, world } = await standalone(machine);
    world.timeMs = NOW;
    const first = await commands.context(undefined, { idempotencyKey: "k" });
    Object.assign(world, { timeMs: own, clocks: others });
    // The clock of the first node is set while it runs, and the second one starts with it.
    for (const node of [{ commands }, connect()]) expect((await node.commands.context()).now).toBe(NOW);
    expect(await commands.context(undefined, { idempotencyKey: "k" })).toEqual(first);
  });

  test("a key outlives any number of jumps between wrong clocks", async () => {
    const { commands, world } = await standalone(machine);
    world.timeMs = NOW - DAY;
    const first = await commands.context(undefined, { idempotencyKey: "k" });
    for (let jump = 0; jump < 900; jump += 1) {
      world.timeMs = NOW + ((jump % 3) - 1) * DAY;
      await commands.context();
    }
    expect(await commands.context(undefined, { idempotencyKey: "k" })).toEqual(first);
  });

  test("a key ages by the elapsed time after a clock was a year ahead, and not by the skew of clocks", async () => {
    const { commands, world, stateMachine } = await standalone(machine);
    world.format = formatWith("correctedClock");
    const sendAt = (minutes: number, idempotencyKey?: string) => {
      world.timeMs = NOW + minutes * 60_000;
      return commands.context(undefined, { idempotencyKey });
    };
    await sendAt(525_600);
    const first = await sendAt(0, "k");
    for (let round = 0; round < 150; round += 1)
      for (const minutes of [525_600, 0, 5, -10, 0, 5]) await sendAt(minutes);
    const restored = (await standalone(machine)).stateMachine;
    await copyState(stateMachine, restored);
    expect(await snapshotOf(restored)).toEqual(await snapshotOf(stateMachine));
    // Keys do not age in the first hour.
    for (let minutes = 8; minutes <= 1_480; minutes += 4) await sendAt(minutes);
    expect(await sendAt(1_480, "k")).toEqual(first);
    for (let minutes = 1_484; minutes <= 1_504; minutes += 4) await sendAt(minutes);
    expect(await sendAt(1_504, "k")).not.toEqual(first);
  });

  test("a retry with an idempotency key matches whatever its encoding, and other input does not", async () => {
    const { commands } = await standalone(machine);
    const [key, shared] = [{ idempotencyKey: "k" }, { n: 1 }];
    const request = {
      bytes: Buffer.of(7),
      pair: [shared, shared],
      map: new Map([
        [1, 2],
        [3, 4],
      ]),
    };
    const same = {
      map: new Map([
        [3, 4],
        [1, 2],
      ]),
      pair: [{ n: 1 }, { n: 1 }],
      bytes: Uint8Array.of(7),
      more: undefined,
    };
    expect([await commands.anything(request, key), await commands.anything(same, key)]).toEqual([1, 1]);
    for (const other of [
      { bytes: Buffer.of(8) },
      { bytes: [7] },
      { pair: [shared] },
      {
        map: new Map([
          [1, 4],
          [3, 2],
        ]),
      },
      { more: null },
    ]) {
      await expect(commands.anything({ ...request, ...other }, key)).rejects.toThrow(
        "different command or input",
      );
    }
  });

  test("a command does not change the result of an earlier query", async () => {
    const { commands, queries } = await standalone(machine);
    const before = await queries.items();
    await commands.anything(1);
    before.push("local");
    expect([before, await queries.items()]).toEqual([["local"], [1]]);
  });

  test("a truncated or untyped entry changes nothing", async () => {
    const { commands, queries, world, entries } = await standalone(machine);
    await commands.anything({ a: 1 });
    const follower = await standalone(machine);
    const entry = Buffer.from(entries.at(-1) ?? []);
    // The input of a command has no length, so a shorter one is still an input.
    const end = machine.isDatabase ? entry.length : entry.lastIndexOf('{"a":1}');
    for (let length = 1; length < end; length += 1)
      await applyEntry(follower.stateMachine, entry.subarray(0, length));
    await world.apply(Buffer.from("raw text"));
    expect([await queries.items(), await follower.queries.items()]).toEqual([[{ a: 1 }], []]);
  });

  test.each([
    ["no leader", [new RaftNodeError("noLeader", "none")], "noLeader", false],
    [
      "a leader that keeps refusing",
      [new RaftNodeError("proposalDropped", "busy")],
      "proposalDropped",
      false,
    ],
    [
      "a lost attempt, then a cancellation",
      [lost(), new RaftNodeError("aborted", "", { outcome: "notApplied" })],
      "aborted",
      true,
    ],
    [
      "a lost attempt, then no leader",
      [lost(), new RaftNodeError("noLeader", "none")],
      "outcomeUnknown",
      true,
    ],
    [
      "a lost attempt, then a full disk",
      [lost(), new RaftNodeError("noSpace", "full")],
      "outcomeUnknown",
      true,
    ],
  ])(
    "an error reports whether the command may be applied after %s",
    async (_, errors, code, mayBeApplied) => {
      const { commands, world } = await standalone(machine);
      let attempts = 0;
      world.write = () => Promise.reject(errors[attempts++] ?? errors.at(-1));
      const outcome = mayBeApplied ? "unknown" : "notApplied";
      await expect(commands.context()).rejects.toMatchObject({ code, outcome, mayBeApplied });
    },
  );

  test("a command is not applied again after its session is evicted", async () => {
    const { commands, queries, connect, world } = await standalone(machine);
    world.write = async (data) => {
      await world.apply(data);
      world.write = world.apply;
      for (let session = 0; session < 1_001; session += 1) await connect().commands.context();
      throw lost();
    };
    const idle = connect();
    await expect(commands.anything("once")).rejects.toMatchObject({ code: "outcomeUnknown" });
    await idle.commands.anything("next");
    expect(await queries.items()).toEqual(["once", "next"]);
  });
});

describe("in a machine that replicates commands", () => {
  const machine = listInMemory({ ...listCommands, newer: { since: 2, apply: () => "ran" } });

  test.each([1, 2, 3])(
    "in format %i, a key outlives the first clock that two members disagree on",
    async (format) => {
      const { commands, connect, world } = await standalone(machine, { format });
      Object.assign(world, { timeMs: NOW, clocks: [NOW - DAY, undefined] });
      const first = await commands.context(undefined, { idempotencyKey: "k" });
      world.clocks = [NOW, undefined];
      await connect().commands.context();
      expect(await connect().commands.context(undefined, { idempotencyKey: "k" })).toEqual(first);
    },
  );

  test("a newer format is enabled only when every member supports it", async () => {
    const { connect, stateMachine, world } = await standalone(machine, { format: 1 });
    const formats = [];
    for (const members of [
      { format: 1 },
      { format: 2, clocks: [1_000, undefined] },
      { clocks: [1_000, 1_000] },
    ]) {
      Object.assign(world, members);
      await connect().commands.context();
      formats.push(stateMachine.ledger.format);
    }
    expect(formats).toEqual([1, 1, 2]);
  });

  test("a command waits until its version is enabled", async () => {
    const { commands, stateMachine, world, log } = await standalone(machine);
    await expect(commands.newer()).rejects.toMatchObject({
      code: "proposalDropped",
      mayBeApplied: false,
      message: expect.stringContaining("needs version 2"),
    });
    expect(log).toEqual([]);
    const waiting = commands.newer();
    await world.apply(stateMachine.commandFormats?.allow(2) ?? new Uint8Array());
    expect([await waiting, (await commands.context()).version]).toEqual(["ran", 2]);
  });

  test("an unknown command or version stops the node", async () => {
    const newer = await standalone(machine);
    const { stateMachine: older } = await standalone(inMemory);
    await newer.commands.context();
    await newer.world.apply(newer.stateMachine.commandFormats?.allow(2) ?? new Uint8Array());
    const [command = Buffer.of(), enable = Buffer.of()] = newer.log;
    await expect(applyEntry(older, command)).rejects.toThrow(
      "command context at index 1, which this program does not define",
    );
    await expect(applyEntry(older, enable)).rejects.toThrow("upgrade this node");
    await expect(copyState(newer.stateMachine, older)).rejects.toThrow("upgrade this node");
  });
});

test.each<[object, string]>([
  [{ commands: {} }, "needs an initial state"],
  [{ initial: {} }, "commands must be an object"],
  [{ initial: {}, commands: { a: () => {} } }, "commands.a must be { input, apply }"],
  [{ initial: {}, commands: { a: { schema: {}, apply() {} } } }, "commands.a.schema is not an option"],
  [{ initial: {}, commands: { a: {} } }, "commands.a.apply must be a function"],
  [{ initial: {}, commands: { a: { apply: async () => {} } } }, "commands.a.apply must not be async"],
  [{ initial: {}, commands: { a: { input: String, apply() {} } } }, "commands.a.input must be"],
  [{ initial: {}, commands: { a: { since: 0, apply() {} } } }, "commands.a.since must be"],
  [
    { initial: {}, version: 1, commands: { a: { since: 2, apply() {} } } },
    "version must be an integer from 2",
  ],
  [{ initial: {}, commands: {}, queries: { a: {} } }, "queries.a must be a function"],
  [{ initial: 0, commands: {} }, "the state must be an object"],
  [{ initial: new (class Seats {})(), commands: {} }, "an instance of Seats is not plain data"],
])("the definition %o is refused", async (definition, message) => {
  const start = async () => standalone(Reflect.apply(defineMachine, undefined, [definition]));
  await expect(start()).rejects.toThrow(message);
});

const failLater = async (): Promise<never> => {
  throw new Error("too late");
};

describe.each(LIST_KINDS)("in %s", (_, define) => {
  test("a Standard Schema may report success with `issues: null`", async () => {
    const input = {
      "~standard": { version: 1, validate: (value: unknown) => ({ value, issues: null }) },
    } as const;
    const { commands } = await standalone(define({ run: { input, apply: (_, value) => value } }));
    expect(await commands.run(7)).toBe(7);
  });

  // Vitest fails the run on an unhandled rejection, which would end the process of every node.
  test.each<[string, ListCommand["apply"]]>([
    ["returns", () => failLater()],
    ["returns an object with", () => ({ later: failLater() })],
    ["stores", (list) => list.push(failLater())],
    ["rejects with", (_, __, { reject }) => reject("no", "no", failLater())],
  ])("a handler that %s a promise which rejects fails only its command", async (_, apply) => {
    const { commands } = await standalone(define({ run: { apply } }));
    await expect(commands.run()).rejects.toThrow(/Promise is not plain data|returned a promise/);
    await new Promise(setImmediate);
  });

  test("only the beginning of a long exception is logged", async () => {
    const error = vi.fn();
    const apply = (): never => {
      throw new Error("x".repeat(1_000_000));
    };
    const machine = define({ run: { apply } });
    const { commands } = await standalone(machine, { logger: { ...SILENT, error } });
    await expect(commands.run()).rejects.toThrow("xxx");
    expect(error.mock.calls[0]?.[0].error.message).toMatch(/^x{100,10000}$/);
  });

  test.each([
    ["deadlineExceeded", undefined],
    ["aborted", AbortSignal.abort()],
  ])("a command whose schema never finishes fails with %s", async (code, signal) => {
    const input = z.string().refine(() => new Promise(() => {}));
    const machine = define({ run: { input, apply() {} } });
    await using cluster = await testCluster({ machine, size: 1 });
    const call = cluster.node(1).commands.run("a", { signal, deadlineMs: 100 });
    await expect(call).rejects.toMatchObject({ code, outcome: "notApplied" });
  });

  test("a schema that never finishes does not hold up a call whose key was used before", async () => {
    const input = z.string().refine(async (text) => text === "quick" || new Promise(() => {}));
    const machine = define({ run: { input, apply() {} } });
    const { commands } = await standalone(machine);
    await commands.run("quick", { idempotencyKey: "k" });
    await expect(commands.run("slow", { idempotencyKey: "k" })).rejects.toMatchObject({
      // The leader of a database looks up the key before it validates the input.
      code: machine.isDatabase ? "invalidArgument" : "deadlineExceeded",
      outcome: "unknown",
    });
  });
});

test.each<[string, Machine]>([
  ["a machine in memory", defineMachine({ initial: {}, commands: {}, queries: { failLater } })],
  ["a durable machine", defineDurableMachine({ tables: {}, commands: {}, queries: { failLater } })],
  [
    "a database",
    defineDatabase({ tables: {}, commands: {}, queries: { failLater: (): unknown => failLater() } }),
  ],
])("in %s, a query that returns a promise which rejects fails only its call", async (_, machine) => {
  const { queries } = await standalone(machine);
  await expect(Object(queries).failLater()).rejects.toThrow("Promise is not plain data");
  await new Promise(setImmediate);
});

describe("a command that overflows the call stack", () => {
  const descend = (): number => descend() + 1;
  const machine = defineDurableMachine({
    tables: { times: table<bigint, number>() },
    commands: {
      note: {
        input: z.enum(["fits", "overflows", "wraps"]),
        apply({ times }, how, { index, now }) {
          times.put(index, now);
          try {
            return how === "fits" ? now : descend();
          } catch (cause) {
            throw how === "wraps" ? new Error("too deep", { cause }) : cause;
          }
        },
      },
    },
  });

  test.each([
    ["overflows", 3],
    ["wraps", 3],
    ["overflows", 2],
    ["overflows", 1],
  ] as const)("has no outcome and leaves no trace if it %s in format %i", async (how, format) => {
    const open = () => standalone(machine, { format });
    const [source, replica, expected] = [await open(), await open(), await open()];
    await source.commands.note("fits");
    source.world.timeMs += 60_000;
    await expect(source.commands.note(how)).rejects.toThrow(
      format < 3 ? "may have acknowledged" : "larger stack",
    );
    const batch = source.log.map((data, at) => ({ index: BigInt(at + 1), term: 1n, data }));
    expect(await replica.stateMachine.apply(batch, 2n, 1_000)).toHaveLength(1);
    expect(() => replica.stateMachine.apply(batch.slice(1), 2n, 1_000)).toThrow("exceeded a limit");
    await expected.stateMachine.apply(batch.slice(0, 1), 1n);
    for (const { stateMachine } of [replica, expected])
      await applyEntry(stateMachine, stateMachine.setupEntry(3, true));
    expect(String(await snapshotOf(replica.stateMachine))).toBe(
      String(await snapshotOf(expected.stateMachine)),
    );
  });
});
