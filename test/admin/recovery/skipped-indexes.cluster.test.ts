// No log index, term or revision is used twice after a restore, a recovery or a split, whatever the state machine.

import { cpSync, statSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { recoverNode, reportSurvivor } from "../../../src/advanced.js";
import {
  type ApplyContext,
  defineDatabase,
  defineMachine,
  type EmbeddedNode,
  type MemoryState,
  MemoryStateMachine,
  type RaftHost,
  restoreBackup,
  restoreClusterBackup,
  type StateMachine,
  saveBackup,
  saveClusterBackup,
  table,
} from "../../../src/index.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import type { StateMachineSnapshot } from "../../../src/runtime.js";
import { startPlacementCenter } from "../../../src/store/server.js";
import { Random } from "../../../src/testing/time/random.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { clientOf } from "../../support/client.js";
import { addressesFor, quickOptions, startHost, startNode, type TestAddress } from "../../support/nodes.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PATIENT = { deadlineMs: 60_000 };

interface Running {
  /** Returns a number that programs use as a fencing token. Except for the store, the letter is also the idempotency key. */
  add(letter: string): Promise<bigint>;
  /** Returns the term that a task of the leader gets. The store has no such tasks, and returns its current term. */
  term(): Promise<bigint>;
  letters(): Promise<string>;
  /** Moves the letters to a new group, which the other methods then use. */
  split?(): Promise<unknown>;
  save(file: string): Promise<unknown>;
  close(): Promise<void>;
}

type Place = ReturnType<typeof quickOptions> & { readonly dataDir: string; readonly clusterId: string };
type Start = (at: TestAddress, place: Place) => Promise<Running>;

const database = defineDatabase({
  tables: { letters: table<string, boolean>() },
  commands: {
    add: {
      input: z.string(),
      apply: ({ letters }, letter, { index }) => {
        letters.put(letter, true);
        return index;
      },
    },
  },
  queries: { letters: ({ letters }) => [...letters.range()].map(([letter]) => letter).join("") },
});

const commandMachine = defineMachine({
  initial: () => ({ letters: "" }),
  commands: {
    add: {
      input: z.string(),
      apply: (state, letter, { index }) => {
        state.letters += letter;
        return index;
      },
    },
  },
  queries: { letters: ({ letters }) => letters },
});

/** Takes its index from the body, as a machine does that copies its file. */
class CopyingMachine extends TextStateMachine {
  override async snapshot(): Promise<StateMachineSnapshot> {
    const body = Buffer.from(`${this.appliedIndex} ${this.text}`);
    return { ...(await super.snapshot()), write: (sink) => sink(body) };
  }

  override async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(appliedIndex, body);
    const [index = "", text = ""] = this.text.split(" ");
    this.appliedIndex = BigInt(index);
    this.text = text;
  }
}

/** Stores its index in 32 bits. */
class NarrowMachine extends TextStateMachine {
  override async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(BigInt.asUintN(32, appliedIndex), body);
  }
}

/** The command `split` moves all letters to a new group. */
class MovingLetters implements MemoryState {
  data: { letters: string; movedTo?: string } = { letters: "" };

  constructor(
    private readonly parent: bigint,
    private readonly host: Pick<RaftHost<StateMachine>, "splitGroup">,
  ) {}

  readonly usesTime = true;

  apply(command: Buffer, entry: ApplyContext): undefined {
    if (`${command}` === "split") {
      const { child } = this.host.splitGroup({
        parent: this.parent,
        entry,
        state: Buffer.from(this.snapshot()),
      });
      this.data = { letters: "", movedTo: `${child}` };
    } else this.data.letters += command;
  }

  snapshot(): string {
    return JSON.stringify(this.data);
  }

  restore(snapshot: Buffer): void {
    this.data = JSON.parse(`${snapshot}`);
  }
}

function lifeOf(node: EmbeddedNode<StateMachine>): Pick<Running, "term" | "save" | "close"> {
  return {
    term: () => new Promise((resolve) => node.whileLeader(({ term }) => resolve(term))),
    save: (file) => saveBackup(node, file),
    close: () => node.close(),
  };
}

function typed(machine: typeof database | typeof commandMachine): Start {
  return async (at, place) => {
    const node = await startNode(at, { ...place, machine });
    return {
      ...lifeOf(node),
      add: (letter) => node.commands.add(letter, { idempotencyKey: letter }),
      letters: () => node.queries.letters(),
    };
  };
}

function own(stateMachine: () => TextStateMachine): Start {
  return async (at, place) => {
    const node = await startNode(at, { ...place, stateMachine });
    return {
      ...lifeOf(node),
      add: async (letter) => (await node.write(letter, { idempotencyKey: letter })).index,
      letters: () => node.read(({ text }) => text),
    };
  };
}

const store: Start = async ({ id, address }, place) => {
  const center = await startPlacementCenter({ ...place, id, listen: address });
  closeAfterTest(center);
  const client = clientOf(address, PATIENT);
  return {
    add: async (letter) => (await client.set(letter, "")).revision,
    term: async () => center.node.term,
    letters: async () => (await client.range({})).entries.map(({ key }) => key).join(""),
    save: (file) => saveBackup(client, file, PATIENT),
    close: () => client.close().then(() => center.close()),
  };
};

const splitting: Start = async (at, { members, tickIntervalMs, callBudget, ...place }) => {
  const host = await startHost<MemoryStateMachine<MovingLetters>>(at, {
    ...place,
    group: (id, own) => ({
      tickIntervalMs,
      callBudget,
      stateMachine: () => new MemoryStateMachine(new MovingLetters(id, own)),
    }),
  });
  const first = await host.createGroup({ id: 1, members });
  const owner = async (group = first): Promise<typeof first> => {
    const movedTo = await group.read(({ state }) => state.data.movedTo);
    return movedTo === undefined ? group : owner(host.group(BigInt(movedTo)) ?? expect.fail());
  };
  return {
    add: async (letter) => (await (await owner()).write(letter, { idempotencyKey: letter })).index,
    term: () =>
      owner().then((group) => new Promise((resolve) => group.whileLeader(({ term }) => resolve(term)))),
    letters: async () => (await owner()).read(({ state }) => state.data.letters),
    split: async () => (await owner()).write("split"),
    save: (folder) => saveClusterBackup({ endpoints: at.address, ...PATIENT }, folder),
    close: () => host.close(),
  };
};

/** A cluster whose nodes are started, stopped and given new folders by their ids. */
async function clusterOf(start: Start, size: number) {
  const members = await addressesFor(size);
  const root = temporaryFolder();
  const at = (id: number): TestAddress => members[id - 1] ?? expect.fail();
  const folder = (name: number | string): string => join(root, String(name));
  const run = (id: number, clusterId: string, dataDir = folder(id)): Promise<Running> =>
    start(at(id), { ...quickOptions(members), ...(size < 5 && { tickIntervalMs: 20 }), clusterId, dataDir });
  const restore = (clusterId: string, more: { keepIndex?: boolean } = {}) =>
    restoreBackup(folder("backup"), {
      ...more,
      dataDir: folder(clusterId),
      id: 1,
      clusterId,
      members: [at(1)],
    });
  return { at, folder, run, restore };
}

/** The data that a cluster left behind: its folder, and a backup that lacks its last write. */
interface Remains {
  readonly folder: string;
  readonly backup: string;
  readonly savedLetters: string;
  readonly letters: string;
}

/** Makes a folder for the next cluster of a chain from an earlier one, and returns the letters that it holds. */
type Step = (from: Remains, to: { dataDir: string; clusterId: string; at: TestAddress }) => Promise<string>;

const STEPS: Readonly<Record<string, Step>> = {
  async restore({ backup, savedLetters }, { at, ...place }) {
    const restore = statSync(backup).isDirectory() ? restoreClusterBackup : restoreBackup;
    await restore(backup, { ...place, id: at.id, members: [at] });
    return savedLetters;
  },
  async recovery({ folder, letters }, { dataDir, clusterId }) {
    cpSync(folder, dataDir, { recursive: true });
    await recoverNode(dataDir, { newClusterId: clusterId });
    return letters;
  },
};

const SEED = Number(process.env["CHAIN_SEED"] ?? 1);

describe.each<[string, Start]>([
  ["a database", typed(database)],
  ["a command machine", typed(commandMachine)],
  ["the store", store],
  ["a state machine of the user", own(() => new TextStateMachine())],
  ["a state machine whose group is split on the way", splitting],
])("%s", (name, start) => {
  test(`issues only higher numbers in a chain of restores and recoveries, and remembers its keys (seed ${SEED})`, async () => {
    const { at, folder, run } = await clusterOf(start, 1);
    const random = new Random(SEED).fork(name);
    const chain: Remains[] = [];
    const steps: string[] = [];
    let issued = { token: 0n, term: 0n };
    let first: bigint | undefined;

    const serve = async (clusterId: string, before: string): Promise<void> => {
      const [saved = "", lost = ""] = "abcdefghijklmnopqrstuvwxyz".slice(2 * chain.length);
      const node = await run(1, clusterId, folder(clusterId));
      const add = async (letter: string, isFirstLeader: boolean): Promise<void> => {
        const isSplit = node.split !== undefined && random.chance(0.6);
        if (isSplit) steps.push("split");
        if (isSplit) await node.split?.();
        const now = { token: await node.add(letter), term: await node.term() };
        expect(now.token, steps.join()).toBeGreaterThan(issued.token);
        if (isFirstLeader || isSplit) expect(now.term, steps.join()).toBeGreaterThan(issued.term);
        issued = now;
        first ??= now.token;
        if (start !== store) expect(await node.add("a"), "a retry").toBe(first);
      };
      await add(saved, true);
      expect(await node.letters(), steps.join()).toBe(before + saved);
      const backup = folder(`${clusterId}.backup`);
      await node.save(backup);
      await add(lost, false);
      await node.close();
      chain.push({
        folder: folder(clusterId),
        backup,
        savedLetters: before + saved,
        letters: before + saved + lost,
      });
    };
    const continueWith = async (step: string, from: Remains): Promise<void> => {
      const clusterId = `cluster-${chain.length}`;
      steps.push(`${step} of cluster ${chain.indexOf(from)}`);
      const to = { dataDir: folder(clusterId), clusterId, at: at(1) };
      await serve(clusterId, (await STEPS[step]?.(from, to)) ?? expect.fail());
    };

    await serve("cluster-0", "");
    // Each step is made twice from the same data, which cannot know of the first time.
    for (const step of random.shuffled(Object.keys(STEPS))) {
      const from = random.pick(chain);
      await continueWith(step, from);
      await continueWith(step, from);
    }
    await continueWith(random.pick(Object.keys(STEPS)), chain.at(-1) ?? expect.fail());
  });
});

test("an old copy of a cluster of one node issues only higher numbers under the same cluster id", async () => {
  const start = own(() => new TextStateMachine());
  const { folder, run } = await clusterOf(start, 1);
  await (await run(1, "first")).close();
  cpSync(folder(1), folder("copy"), { recursive: true });
  const original = await run(1, "first");
  const issued = { token: await original.add("a"), term: await original.term() };
  await original.close();

  await recoverNode(folder("copy"), { reuseClusterId: true });
  const repeated = await recoverNode(folder("copy"), { reuseClusterId: true });
  const copy = await run(1, "first", folder("copy"));
  expect(await copy.add("b")).toBeGreaterThan(issued.token);
  expect(await copy.term()).toBeGreaterThan(issued.term);
  expect(repeated.isComplete).toBe(true);
});

test.each([
  { keepIndex: false, format: 5n },
  { keepIndex: true, format: 3n },
])(
  "a restore and a recovery with keepIndex $keepIndex leave a log of format $format",
  async ({ keepIndex, format }) => {
    const { at, folder, run } = await clusterOf(
      own(() => new TextStateMachine()),
      1,
    );
    const first = await run(1, "first");
    await first.add("a");
    await first.save(folder("backup"));
    await first.close();
    const member = { clusterId: "second", id: at(1).id, members: [at(1)] };
    await restoreBackup(folder("backup"), { ...member, dataDir: folder("restored"), keepIndex });
    await recoverNode(folder(1), { newClusterId: "second", keepIndex });
    for (const dataDir of [folder("restored"), folder(1)]) {
      const inspector = await LogInspector.open(dataDir);
      onTestFinished(() => inspector.close());
      expect(inspector.records.formatVersion).toBe(format);
    }
  },
);

describe("a clock that is behind", () => {
  const start = own(() => new TextStateMachine());
  const setClock = (wallClockMs: number): void => {
    vi.useFakeTimers({ toFake: ["Date"], now: wallClockMs });
    onTestFinished(() => void vi.useRealTimers());
  };

  test("the last jump is refused by a restore, a recovery and the first leader, but not with keepIndex", async () => {
    const { at, folder, run, restore } = await clusterOf(start, 1);
    await (await run(1, "first")).close();
    await recoverNode(folder(1), { newClusterId: "second" });
    const jumped = await run(1, "second");
    await jumped.add("a");
    await jumped.save(folder("backup"));
    await jumped.close();
    await restore("third");

    setClock(Date.now() - 3_600_000);
    const advice = /behind the data.*set the clock/;
    await expect(restore("fourth")).rejects.toThrow(advice);
    await expect(recoverNode(folder(1), { newClusterId: "fourth" })).rejects.toThrow(advice);
    const place = { ...quickOptions([at(1)]), clusterId: "third", dataDir: folder("third") };
    const failing = await startNode(at(1), { ...place, stateMachine: () => new TextStateMachine() });
    expect((await failing.node.fatal).message).toMatch(advice);
    await failing.close();
    await restore("fourth", { keepIndex: true });
    expect(await (await run(1, "fourth", folder("fourth"))).letters()).toBe("a");
  });

  test("any possible time is refused", async () => {
    const { folder, run } = await clusterOf(start, 1);
    await (await run(1, "first")).close();
    setClock(5_000);
    await expect(recoverNode(folder(1), { newClusterId: "second" })).rejects.toThrow(/1970.*set the clock/);
  });
});

describe.each<[string, Start]>([
  ["the store", store],
  ["a state machine of the user", own(() => new TextStateMachine())],
])("%s", (_, start) => {
  test("continues with two survivors of five, one of which lags", async () => {
    const { folder, run } = await clusterOf(start, 5);
    const [lagging, newest, ...lost] = await Promise.all([
      run(1, "first"),
      run(2, "first"),
      run(3, "first"),
      run(4, "first"),
      run(5, "first"),
    ]);
    await lagging.add("a");
    await lagging.close();
    const unseen = await newest.add("b");
    await newest.letters();
    await newest.close();
    const issued = await lost[0].add("c");
    await Promise.all(lost.map((node) => node.close()));

    const survivors = await Promise.all([1, 2].map((id) => reportSurvivor(folder(id))));
    for (const id of [1, 2])
      await recoverNode(folder(id), { survivors, lost: [3, 4, 5], newClusterId: "second" });
    // A discarded member comes back under the old cluster id.
    const [one, two] = await Promise.all([run(1, "second"), run(2, "second"), run(3, "first")]);
    expect(await one.add("d")).toBeGreaterThan(issued + 1_000_000n);
    if (start !== store) expect(await one.add("b"), "a retry").toBe(unseen);
    expect([await one.letters(), await two.letters()]).toEqual(["abd", "abd"]);
  });
});

describe.each([
  ["takes its index from the body", () => new CopyingMachine()],
  ["has 32 bits for its index", () => new NarrowMachine()],
])("a state machine that %s", (_, stateMachine) => {
  const start = own(stateMachine);
  const expectFailure = async (at: TestAddress, clusterId: string, dataDir: string): Promise<void> => {
    const failing = await startNode(at, { ...quickOptions([at]), clusterId, dataDir, stateMachine });
    expect((await failing.node.fatal).message).toContain("--keep-index");
    await failing.close();
  };

  test("names --keep-index after a restore, which then works", async () => {
    const { at, folder, run, restore } = await clusterOf(start, 1);
    const original = await run(1, "first");
    await original.add("a");
    await original.save(folder("backup"));
    await original.close();
    await restore("second");
    await expectFailure(at(1), "second", folder("second"));
    await restore("third", { keepIndex: true });
    expect(await (await run(1, "third", folder("third"))).letters()).toBe("a");
  });

  test("names --keep-index after a recovery, which then loses nothing", async () => {
    const { at, folder, run } = await clusterOf(start, 1);
    const original = await run(1, "first");
    await original.add("a");
    await original.close();
    await recoverNode(folder(1), { newClusterId: "second" });
    await expectFailure(at(1), "second", folder(1));
    expect((await runInProcess("recover", folder(1), "--confirm", "second", "--keep-index")).status).toBe(0);
    const kept = await run(1, "second");
    await kept.add("b");
    expect(await kept.letters()).toBe("ab");
  });
});
