// The contract passes every legal state machine, and names the cause of each usual mistake. These tests need a process of their
// own, because the debugger takes seconds to start in one that has loaded other tests.

import "./interpreter-only.js";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { MemoryStateMachine } from "../../../src/runtime.js";
import { type ContractCase, stateMachineContract } from "../../../src/testing.js";
import { List, list } from "../machines.js";
import { type Disk, jsonFile, linkedFile, lmdb, rewrittenFile, sqlite } from "./disks.js";
import { type Freedom, type Mistake, TallyMachine } from "./tally-machine.js";

const COMMANDS = ["ab", "cd", "ab", "ef", "gh", "cd", "ab", "kl"].map((key) => Buffer.from(key));

async function failuresOf(cases: readonly ContractCase[]): Promise<string[]> {
  const failures: string[] = [];
  for (const { run } of cases) await run().catch((error: Error) => failures.push(error.message));
  return failures;
}

function failuresWith(quirk: Freedom | Mistake, disk: (dir: string) => Disk = jsonFile): Promise<string[]> {
  return failuresOf(stateMachineContract((dir) => new TallyMachine(disk(dir), quirk), COMMANDS));
}

function expectOnly(cause: string, failures: readonly string[]): void {
  expect(failures).not.toEqual([]);
  expect(failures.filter((failure) => !failure.includes(cause))).toEqual([]);
}

const CAUSES: Readonly<Record<Mistake, string>> = {
  "does not pin its snapshot": "must pin the state before it returns, because apply runs",
  "pins its snapshot only against apply": "must pin the state before it returns, because restore runs",
  "resolves write before it has written": "write has resolved before its last chunk",
  "resolves write before it has begun": "write has resolved before its last chunk",
  "leaves a row out of its snapshot": "missing from the snapshot",
  "restores only the first chunk": "restore has returned before the end of the body",
  "expects whole records in each chunk": "a chunk can end within a record",
  "keeps old rows in restore": "restore keeps a part of the old state",
  "keeps a cache in restore": "such as a cache",
  "keeps what a restore has staged before it threw": "an earlier, interrupted restore",
  "keeps what a restore has staged before a crash": "an earlier, interrupted restore",
  "takes a command for a Buffer": "not a Buffer",
  "ignores the offset of a command": "has a byteOffset",
  "swallows an error of the body": "must let an error of its body propagate",
  "stores the index of a restore that has thrown": "stored the index of a restore that has thrown",
  "remembers commands only in memory": "results depend on data that a snapshot lacks",
  "cannot apply beside a snapshot": "apply has thrown, but must work while a snapshot is open",
  "stores nothing after a restore": "commands that follow a restore are not stored",
  "modifies a command": "apply has modified a command's data",
  "draws random numbers": "apply is not deterministic",
  "stores its rows before their index": "apply must store both in one transaction",
  "stores its index before the rows": "apply must store both in one transaction",
  "stores the index of a restore first": "store the index 0 first and the new one last",
  "stores the index of a restore last, without 0 first": "store the index 0 first and the new one last",
  "never stores the index of a restore": "restore has not stored its index",
  "keeps its index if a restore names a far higher one": "--keep-index",
  "has a durableIndex ahead of its disk": "durableIndex is ahead of the disk",
  "has no durableIndex": "durableIndex is missing",
  "stores nothing, and lacks inMemory": "set inMemory",
  "ignores an empty batch": "also without commands",
  "returns too few results": "one result for each command",
};

test.each(Object.keys(CAUSES) as Mistake[])(
  "a machine that %s is told so, and nothing else",
  async (mistake) => {
    expectOnly(CAUSES[mistake], await failuresWith(mistake));
  },
);

test.each<Freedom>([
  "stores its state only now and then",
  "returns early",
  "does not await its chunks",
  "lets restore reuse its buffer",
  "has a number as durableIndex",
  "lets other calls wait for a snapshot",
])("a machine that %s passes", async (freedom) => {
  expect(await failuresWith(freedom)).toEqual([]);
});

describe.each([
  { name: "LMDB with synchronous transactions", disk: lmdb("transactionSync") },
  { name: "LMDB with asynchronous transactions", disk: lmdb("childTransaction") },
  { name: "SQLite with a rollback journal", disk: sqlite("DELETE") },
  { name: "SQLite with a write-ahead log", disk: sqlite("WAL") },
])("on $name", ({ disk }) => {
  test.each<Freedom>(["does nothing unusual", "restores in steps after storing the index 0"])(
    "a machine that %s passes",
    async (freedom) => expect(await failuresWith(freedom, disk)).toEqual([]),
  );

  test.each<Mistake>(["stores its rows before their index", "stores the index of a restore first"])(
    "a machine that %s is told so",
    async (mistake) => expectOnly(CAUSES[mistake], await failuresWith(mistake, disk)),
  );
});

test("a machine that switches a link to its newest file passes", async () => {
  expect(await failuresWith("does nothing unusual", linkedFile)).toEqual([]);
});

test("a machine that rewrites its file in place is told so", async () => {
  expectOnly("loses what was durable before", await failuresWith("does nothing unusual", rewrittenFile));
});

test("a machine whose restore throws at its own snapshot is told so, and not to pass `compare`", async () => {
  const open = (dir: string): TallyMachine =>
    Object.assign(new TallyMachine(jsonFile(dir), "does nothing unusual"), {
      restore: () => Promise.reject(new Error("syntax error")),
    });
  const failures = await failuresOf(stateMachineContract(open, COMMANDS));
  expectOnly("restore has thrown, although its body is a whole snapshot (Error: syntax error)", failures);
});

test("old rows that a restore keeps are found although both halves have the same keys", async () => {
  const open = (dir: string): TallyMachine => new TallyMachine(jsonFile(dir), "keeps old rows in restore");
  const commands = [..."abab"].map((key) => Buffer.from(key));
  expectOnly("keeps a part of the old state", await failuresOf(stateMachineContract(open, commands)));
});

test("a MemoryStateMachine passes", async () => {
  expect(await failuresOf(stateMachineContract(list, COMMANDS))).toEqual([]);
});

test("a snapshot that lacks a counter of ids is found although no result shows an id", async () => {
  class Numbered extends List {
    #nextId = 0;

    override apply(): string {
      this.items.push(String(this.#nextId++));
      return "ok";
    }

    override restore(snapshot: Buffer): void {
      super.restore(snapshot);
      this.#nextId = 0;
    }
  }
  const open = (): MemoryStateMachine => new MemoryStateMachine(new Numbered());
  expectOnly("such as a counter of ids", await failuresOf(stateMachineContract(open, COMMANDS)));
});

test("machines that share a variable are told so", async () => {
  let items: string[] = [];
  const open = (): MemoryStateMachine =>
    new MemoryStateMachine({
      apply: (command) => String(items.push(command.toString())),
      snapshot: () => JSON.stringify(items),
      restore(snapshot) {
        items = JSON.parse(snapshot.toString());
      },
    });
  expectOnly("share one state", await failuresOf(stateMachineContract(open, COMMANDS)));
});

test.each(["deno", "bun"])("on %s, the crash cases ask for Node.js", async (runtime) => {
  Object.defineProperty(process.versions, runtime, { value: "1.0.0", configurable: true });
  onTestFinished(() => void Reflect.deleteProperty(process.versions, runtime));
  const failures = await failuresWith("does nothing unusual");
  expect(failures).toHaveLength(2);
  expectOnly("need the debugger of Node.js", failures);
});

test("a large file in the folder does not hide two transactions", async () => {
  const ballast = Buffer.alloc(32 * 2 ** 20);
  const open = (dir: string): TallyMachine => {
    const disk = jsonFile(dir);
    writeFileSync(join(dir, "ballast"), ballast);
    return new TallyMachine(disk, "stores its rows before their index");
  };
  const cases = stateMachineContract(open, COMMANDS).filter(({ name }) =>
    name.includes("crash during apply"),
  );
  expectOnly("one transaction", await failuresOf(cases));
});

test("a machine whose snapshots vary is told to pass `compare`, and passes with it", async () => {
  let snapshots = 0;
  const open = (): ReturnType<typeof list> => {
    const machine = list();
    machine.state.snapshot = () => JSON.stringify(machine.state.items) + " ".repeat(snapshots++);
    return machine;
  };
  expectOnly("pass `compare`", await failuresOf(stateMachineContract(open, COMMANDS)));
  expect(await failuresOf(stateMachineContract(open, COMMANDS, ({ state }) => state.items))).toEqual([]);
});

test("a machine that expects its folder to exist is told so", async () => {
  const open = (dir: string): TallyMachine => {
    writeFileSync(join(dir, "lock"), "");
    return new TallyMachine(jsonFile(dir), "does nothing unusual");
  };
  expectOnly("has not created its folder", await failuresOf(stateMachineContract(open, COMMANDS)));
});

test("commands or a `compare` that show no change are refused", async () => {
  expectOnly("must change", await failuresOf(stateMachineContract(list, COMMANDS, () => ({}))));
});

test.each<[string, unknown, string]>([
  ["a MemoryState", new List(), "MemoryStateMachine"],
  ["a machine with a number as appliedIndex", { appliedIndex: 0, close() {} }, "must be a bigint"],
])("%s is told what to change", async (_, machine, cause) => {
  expectOnly(
    cause,
    await failuresOf(Reflect.apply(stateMachineContract, undefined, [() => machine, COMMANDS])),
  );
});

test.each<[unknown[], string]>([
  [[list(), COMMANDS], "open must be a function"],
  [[list, COMMANDS.slice(0, 3)], "at least four Uint8Arrays"],
  [[list, ["a", "b", "c", "d"]], "at least four Uint8Arrays"],
  [[list, COMMANDS, {}], "compare must be a function"],
])("invalid arguments are refused at once (%#)", (args, message) => {
  expect(() => Reflect.apply(stateMachineContract, undefined, args)).toThrow(message);
});

test.each<Freedom | Mistake>(["does nothing unusual", "stores its rows before their index"])(
  "the cases for a machine that %s close it and remove its folders, also at once and with fake timers",
  async (quirk) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const dirs: string[] = [];
    let closed = 0;
    const open = (dir: string): TallyMachine => {
      dirs.push(dir);
      return new TallyMachine({ ...jsonFile(dir), close: () => void closed++ }, quirk);
    };
    const outcomes = await Promise.allSettled(stateMachineContract(open, COMMANDS).map(({ run }) => run()));
    expect(outcomes.filter(({ status }) => status === "rejected")).toHaveLength(quirk in CAUSES ? 1 : 0);
    expect(closed).toBe(dirs.length);
    expect(dirs.filter((dir) => existsSync(join(dir, "..")))).toEqual([]);
  },
);

test.each<readonly [string, object, string]>([
  ["an async checkProposal", { checkProposal: async () => {} }, "checkProposal is asynchronous"],
  [
    "a checkProposal that returns a promise",
    { checkProposal: () => Promise.reject(new Error("refused")) },
    "checkProposal is asynchronous",
  ],
  ["an undeclared method evaluate", { evaluate: () => Buffer.from("ab") }, "set its usesEvaluateHook"],
])("a machine with %s is told so, and nothing else", async (_, hooks, cause) => {
  const open = (dir: string) => Object.assign(new TallyMachine(jsonFile(dir), "does nothing unusual"), hooks);
  expectOnly(cause, await failuresOf(stateMachineContract(open, COMMANDS)));
});
