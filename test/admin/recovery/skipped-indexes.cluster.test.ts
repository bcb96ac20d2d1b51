// No log index and no revision is used twice after a restore or a recovery, whatever the state machine.

import { cpSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { recoverNode, reportSurvivor } from "../../../src/advanced.js";
import {
  defineDatabase,
  defineMachine,
  type EmbeddedNode,
  restoreBackup,
  type StateMachine,
  saveBackup,
  table,
} from "../../../src/index.js";
import type { StateMachineSnapshot } from "../../../src/runtime.js";
import { startPlacementCenter } from "../../../src/store/server.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { clientOf } from "../../support/client.js";
import { addressesFor, quickOptions, startNode, type TestAddress } from "../../support/nodes.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PATIENT = { deadlineMs: 60_000 };

interface Running {
  /** Returns a number that programs use as a fencing token. Except for the store, the letter is also the idempotency key. */
  add(letter: string): Promise<bigint>;
  letters(): Promise<string>;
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

function lifeOf(node: EmbeddedNode<StateMachine>): Pick<Running, "save" | "close"> {
  return { save: (file) => saveBackup(node, file), close: () => node.close() };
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
    letters: async () => (await client.range({})).entries.map(({ key }) => key).join(""),
    save: (file) => saveBackup(client, file, PATIENT),
    close: () => client.close().then(() => center.close()),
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
  const restore = (clusterId: string, more: { restoredBefore: number; keepIndex?: boolean }) =>
    restoreBackup(folder("backup"), {
      ...more,
      dataDir: folder(clusterId),
      id: 1,
      clusterId,
      members: [at(1)],
    });
  return { at, folder, run, restore };
}

describe.each<[string, Start]>([
  ["a database", typed(database)],
  ["a command machine", typed(commandMachine)],
  ["the store", store],
  ["a state machine of the user", own(() => new TextStateMachine())],
])("%s", (_, start) => {
  test("issues higher numbers after each of several recoveries and restores, and remembers its keys", async () => {
    const { folder, run, restore } = await clusterOf(start, 1);
    const original = await run(1, "first");
    const first = await original.add("a");
    let issued = first;
    const continues = async (node: Running, letter: string, letters: string): Promise<void> => {
      const token = await node.add(letter);
      expect(token).toBeGreaterThan(issued);
      issued = await node.add(letter.toUpperCase());
      if (start !== store) expect(await node.add("a"), "a retry").toBe(first);
      expect((await node.letters()).replaceAll(/[A-Z]/g, "")).toBe(letters);
      await node.close();
    };
    await original.save(folder("backup"));
    await continues(original, "b", "ab");
    for (const name of ["copy", "spare"]) cpSync(folder(1), folder(name), { recursive: true });
    await continues(await run(1, "first"), "c", "abc");

    await recoverNode(folder("copy"), { newClusterId: "second" });
    await continues(await run(1, "second", folder("copy")), "d", "abd");
    await recoverNode(folder("copy"), { newClusterId: "third" });
    await continues(await run(1, "third", folder("copy")), "e", "abde");
    await recoverNode(folder("spare"), { newClusterId: "fourth", restoredBefore: 2 });
    await continues(await run(1, "fourth", folder("spare")), "f", "abf");
    await restore("fifth", { restoredBefore: 3 });
    await continues(await run(1, "fifth", folder("fifth")), "g", "ag");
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

describe("a state machine that cannot restore under another index", () => {
  const start = own(() => new CopyingMachine());

  test("names --keep-index after a restore, which then works", async () => {
    const { folder, run, restore } = await clusterOf(start, 1);
    const original = await run(1, "first");
    await original.add("a");
    await original.save(folder("backup"));
    await original.close();
    await restore("second", { restoredBefore: 0 });
    await expect(run(1, "second", folder("second"))).rejects.toThrow("--keep-index");
    await restore("third", { restoredBefore: 0, keepIndex: true });
    expect(await (await run(1, "third", folder("third"))).letters()).toBe("a");
  });

  test("names --keep-index after a recovery, which then loses nothing", async () => {
    const { at, folder, run } = await clusterOf(start, 1);
    const original = await run(1, "first");
    await original.add("a");
    await original.close();
    await recoverNode(folder(1), { newClusterId: "second" });
    const place = { ...quickOptions([at(1)]), clusterId: "second", dataDir: folder(1) };
    const failing = await startNode(at(1), { ...place, stateMachine: () => new CopyingMachine() });
    expect((await failing.node.fatal).message).toContain("--keep-index");
    await failing.close();
    expect((await runInProcess("recover", folder(1), "--confirm", "second", "--keep-index")).status).toBe(0);
    const kept = await run(1, "second");
    await kept.add("b");
    expect(await kept.letters()).toBe("ab");
  });
});
