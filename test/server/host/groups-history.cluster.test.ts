// Groups are created, bootstrapped, written to, compacted, failed, reopened and removed, concurrently, in any order and across
// restarts. Each group's state must follow from its own history. These tests use real LMDB.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import { newHardState } from "../../../src/raft/core/messages.js";
import { GroupLogs } from "../../../src/raft/storage/group-logs.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import type { CreateGroupOptions } from "../../../src/server/host/place-group.js";
import type { RaftHost } from "../../../src/start/raft-host.js";
import { addressesFor, startHost, type TestAddress } from "../../support/nodes.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const IDS = [1, 2, 3];
const KINDS = ["wait", "begin", "split", "write", "write", "cut", "fail", "remove"] as const;
const SPLIT_OFF = "split off, ";

interface Step {
  readonly id: number;
  readonly kind: (typeof KINDS)[number];
}

const step = fc.record({ id: fc.constantFrom(...IDS), kind: fc.constantFrom(...KINDS) });
/** The steps between two starts of the process. */
const runs = fc.array(fc.array(step, { maxLength: 12 }), { minLength: 1, maxLength: 3 });

class TestProcess {
  readonly #machines: TextStateMachine[] = [];
  #isClosing = false;

  private constructor(readonly dataDir: string) {}

  static async start(
    at: TestAddress,
    dataDir: string,
  ): Promise<TestProcess & { host: RaftHost<TextStateMachine> }> {
    const started = new TestProcess(dataDir);
    const host = await startHost(at, {
      dataDir,
      group: () => ({
        stateMachine: () => started.#newMachine(),
        tickIntervalMs: 5,
        raft: { electionTick: 3, heartbeatTick: 1 },
        compaction: { keepEntries: 0 },
        callBudget: { defaultDeadlineMs: 20_000 },
      }),
    });
    return Object.assign(started, { host });
  }

  /** Once `close()` resolves, the caller may delete the folder or start the next process. */
  async close(host: RaftHost<TextStateMachine>): Promise<void> {
    this.#isClosing = true;
    await host.close();
    expect(this.#machines.every(({ closed }) => closed)).toBe(true);
  }

  #newMachine(): TextStateMachine {
    const machine = new TextStateMachine();
    const close = machine.close.bind(machine);
    machine.close = async () => {
      // Gives everything else that the process closes time to finish first.
      for (let turns = 0; this.#isClosing && turns < 1_000; turns += 1) await nextTurn();
      await close();
    };
    this.#machines.push(machine);
    return machine;
  }
}

class History {
  /** The expected text, once the group has been bootstrapped. */
  #text: string | undefined;
  #beganEmpty = false;
  #state: "absent" | "open" | "removed" = "absent";

  constructor(
    private readonly id: number,
    private readonly member: TestAddress,
  ) {}

  async run(host: RaftHost<TextStateMachine>, kind: Step["kind"]): Promise<void> {
    const { id, member } = this;
    const begin = { id, members: [member] };
    if (kind === "wait") await this.#open(host, { id }, undefined);
    else if (kind === "begin") await this.#open(host, begin, "");
    else if (kind === "split" && this.#beganEmpty && this.#state === "open") {
      // The group would still accept the state until it has a leader.
      await host.group(id)?.read(() => {});
      const split = host.createGroup({ ...begin, state: Buffer.from(SPLIT_OFF) });
      await expect(split).rejects.toThrow("has already started without an initial state");
    } else if (kind === "split")
      await this.#open(host, { ...begin, state: Buffer.from(SPLIT_OFF) }, SPLIT_OFF);
    else if (kind === "remove") {
      const removed = host.removeGroup(id);
      // Removing a group that never existed here leaves its id free.
      if (this.#state !== "absent") {
        this.#state = "removed";
        await expect(host.createGroup(begin)).rejects.toMatchObject({ code: "removed" });
      }
      await removed;
    } else if (this.#text !== undefined && this.#state === "open") await this.#use(host, kind);
  }

  async check(host: RaftHost<TextStateMachine>): Promise<void> {
    const { id } = this;
    const states = host.groups().flatMap((group) => (group.id === BigInt(id) ? group.state : []));
    expect(states, `group ${id}`).toEqual(this.#state === "open" ? ["running"] : []);
    if (this.#state !== "open" || this.#text === undefined) return;
    expect(await host.group(id)?.read(({ text }) => text), `group ${id}`).toBe(this.#text);
  }

  async #open(
    host: RaftHost<TextStateMachine>,
    options: CreateGroupOptions,
    text: string | undefined,
  ): Promise<void> {
    // Concurrent calls get the same group.
    const both = Promise.all([host.createGroup(options), host.createGroup(options)]);
    if (this.#state === "removed") {
      await expect(both).rejects.toMatchObject({ code: "removed" });
      return;
    }
    const [one, other] = await both;
    expect(one.node).toBe(other.node);
    this.#state = "open";
    if (this.#text === undefined) this.#beganEmpty = text === "";
    this.#text ??= text;
  }

  async #use(host: RaftHost<TextStateMachine>, kind: "write" | "cut" | "fail"): Promise<void> {
    const group = host.group(this.id);
    if (kind === "write") {
      const word = `${this.#text?.length} `;
      this.#text += word;
      expect((await group?.write(word))?.result.toString()).toBe(this.#text);
    } else if (kind === "cut") {
      await group?.node.takeSnapshot();
      await group?.node.compact({ file: true });
    } else {
      group?.node.fail(new Error("as the test wants it"));
      await host.createGroup({ id: this.id });
    }
  }
}

test("each group's state depends only on its own history", async () => {
  const [at] = await addressesFor(1);
  const property = fc.property(runs, async (chosen) => {
    const dataDir = temporaryFolder();
    const histories = IDS.map((id) => new History(id, at));
    for (const steps of [...chosen, []]) {
      const started = await TestProcess.start(at, dataDir);
      const { host } = started;
      try {
        await Promise.all(histories.map((history) => history.check(host)));
        await Promise.all(
          histories.map(async (history, nth) => {
            for (const { id, kind } of steps) if (id === IDS[nth]) await history.run(host, kind);
          }),
        );
      } finally {
        await started.close(host);
      }
    }
  });
  await fc.assert(property, propertyRuns(30));
});

test("bootstrapping a group keeps its earlier vote", async () => {
  const [at, other] = await addressesFor(2);
  const dataDir = temporaryFolder();
  const logs = await GroupLogs.open({ dir: join(dataDir, "log"), clusterId: "test", nodeId: at.id });
  const log = await logs.openGroup(7n, { snapshots: await SnapshotFiles.open(join(dataDir, "none")) });
  await log.append({ snapshot: undefined, entries: [], hardState: newHardState(5n, 2n, 0n), mustSync: true });
  await logs.close();
  const { host } = await TestProcess.start(at, dataDir);
  const { node } = await host.createGroup({ id: 7, members: [at, other], state: Buffer.from(SPLIT_OFF) });
  expect(node.status()).toMatchObject({ term: 5n, vote: 2n, commit: 1n });
});

test("a removal interrupted by a crash leaves a whole group or none", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const first = await TestProcess.start(at, dataDir);
  await first.host.createGroup({ id: 7, members: [at], state: Buffer.from(SPLIT_OFF) });
  vi.spyOn(GroupLogs.prototype, "removeGroup").mockRejectedValueOnce(new Error("killed"));
  await expect(first.host.removeGroup(7)).rejects.toThrow("killed");
  await first.host.close();

  const second = await TestProcess.start(at, dataDir);
  expect(await second.host.group(7)?.read(({ text }) => text)).toBe(SPLIT_OFF);
  await second.host.removeGroup(7);
  await second.host.close();
  // The tombstone is on disk, but the files have not been deleted yet.
  const folder = join(dataDir, "groups", "7");
  mkdirSync(folder);

  const third = await TestProcess.start(at, dataDir);
  expect(third.host.groups()).toEqual([]);
  expect(() => mkdirSync(folder)).not.toThrow();
});

test("group 0 accepts an initial state too, and keeps it across a restart", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const first = await TestProcess.start(at, dataDir);
  const group = await first.host.createGroup({ id: 0, members: [at], state: Buffer.from(SPLIT_OFF) });
  await group.write(", and more");
  expect(await group.read(({ text }) => text)).toBe(`${SPLIT_OFF}, and more`);
  await first.host.close();

  const second = await TestProcess.start(at, dataDir);
  expect(await second.host.group(0)?.read(({ text }) => text)).toBe(`${SPLIT_OFF}, and more`);
  await second.host.close();
});
