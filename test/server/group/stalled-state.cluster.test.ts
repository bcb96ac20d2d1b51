// A write to the state file of a real node hangs, while its log works.

import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, type RaftGroup, type RaftHost, table } from "../../../src/index.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import { SpaceGuard } from "../../../src/raft/storage/space-guard.js";
import { StateEnvironment } from "../../../src/raft/storage/state/state-environment.js";
import { encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { collectGarbage } from "../../support/garbage.js";
import { gate } from "../../support/gate.js";
import { addressesFor, startHost, startNode, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const MIB = 1024 * 1024;
const STALL_MS = 200;
const GROUP = {
  tickIntervalMs: 100,
  callBudget: { defaultDeadlineMs: 60_000 },
  nodeLimits: { hangTimeoutMs: 2_000 },
  // A comparison would wait for the file, and stop the replica before its buffer is full.
  comparison: { mode: "off" },
} as const;

const machine = defineDatabase({
  tables: { rows: table<string, string>() },
  commands: {
    put: {
      input: z.tuple([z.string(), z.string()]),
      apply: ({ rows }, [key, value]) => rows.put(key, value),
    },
  },
  queries: { get: ({ rows }, key: string) => rows.get(key) },
  changeHistory: { maxBytes: MIB },
});

interface Replica {
  readonly host: Pick<RaftHost<StateMachine>, "close" | "deleteGroup" | "groups" | "httpAddress">;
  readonly group: Pick<RaftGroup<StateMachine>, "node" | "stateMachine">;
  readonly dataDir: string;
  readonly logger: RecordingLogger;
  put(key: string, value: string): Promise<unknown>;
  get(key: string): Promise<string | undefined>;
}

type Start = (self: TestAddress, members: readonly TestAddress[], dataDir?: string) => Promise<Replica>;

function optionsOf(dataDir = temporaryFolder()) {
  return { clusterId: "c", http: "127.0.0.1:0", dataDir, logger: new RecordingLogger() };
}

const startDatabase: Start = async (self, members, dataDir) => {
  const options = { ...optionsOf(dataDir), balanceLeaders: false };
  const host = await startHost(self, { ...options, machine, group: () => GROUP });
  const group = await host.createGroup({ id: 1, members });
  return { ...options, host, group, put: (...row) => group.commands.put(row), get: group.queries.get };
};

const startStore: Start = async (self, members, dataDir) => {
  const options = { ...optionsOf(dataDir), balanceLeaders: false };
  const limits = { flushDelayMs: 10, flushBytes: MIB, maxUnflushedBytes: 2 * MIB };
  const stateMachine = (dir: string) => KvStateMachine.open({ dir, ...limits });
  const host = await startHost(self, { ...options, group: () => ({ ...GROUP, stateMachine }) });
  const group = await host.createGroup({ id: 1, members });
  return {
    ...options,
    host,
    group,
    put: (key, value) => group.write(encodeSet(key, Buffer.from(value))),
    get: (key) => group.read((store) => Buffer.from(store.get(key)?.value ?? []).toString()),
  };
};

/** Holds LMDB's writer for the state files in a folder, and lets those writes stall early. Returns the function that ends the hang. */
function hangStates(folder: string): () => void {
  const { open: release, opened: released } = gate();
  const { commit } = StateEnvironment.prototype;
  const spy = vi.spyOn(StateEnvironment.prototype, "commit").mockImplementation(function (
    this: StateEnvironment,
    path,
    change,
    stallMs,
    writer = this.root,
  ) {
    // The recorded arguments would count as the node's memory.
    spy.mockClear();
    if (!path.startsWith(folder)) return commit.call(this, path, change, stallMs, writer);
    const batch = (write: () => void) =>
      this.root.transaction(() => released).then(() => writer.batch(write));
    return commit.call(this, path, change, STALL_MS, { batch, resetReadTxn: () => writer.resetReadTxn() });
  });
  onTestFinished(release);
  return release;
}

async function startAlone(start: Start): Promise<Replica & { readonly self: TestAddress }> {
  const [self] = await addressesFor(1);
  return { ...(await start(self, [self])), self };
}

async function expectStall({ logger }: Replica): Promise<void> {
  const hasWarned = (): boolean => logger.lines.some(({ message }) => /state file hangs/.test(message));
  await expect.poll(hasWarned).toBe(true);
}

function retainedBytes(): number {
  // The second collection counts the buffers that the first one has freed.
  collectGarbage();
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

afterEach(() => vi.restoreAllMocks());

describe.each([
  ["a database", startDatabase],
  ["the store", startStore],
])("%s on a host", (_, start) => {
  test("is stuck with bounded memory while its write hangs, and then continues", async () => {
    const members = await addressesFor(3);
    const [hanging, healthy] = await Promise.all(members.map((self) => start(self, members)));
    if (hanging === undefined || healthy === undefined) throw new Error("a host is missing");
    await healthy.put("first", "1");
    await expect.poll(() => healthy.group.node.leaderId).toBeDefined();
    if (hanging.group.node.isLeader) await hanging.group.node.internals.handOver();
    await hanging.get("first");
    const release = hangStates(hanging.dataDir);
    const fill = async (name: string, mebibytes: number): Promise<void> => {
      for (let at = 0; at < 4 * mebibytes; at += 1) await healthy.put(`${name}${at}`, "x".repeat(MIB / 4));
      await expect.poll(() => hanging.group.node.commit).toBeGreaterThanOrEqual(healthy.group.node.commit);
      const { stateMachine } = healthy.group;
      await expect.poll(() => stateMachine.durableIndex === stateMachine.appliedIndex).toBe(true);
    };

    // This fills the buffer of the state, and the 32 MiB in which the log caches entries that wait to be applied.
    await fill("early", 40);
    await expectStall(hanging);
    await expect.poll(() => hanging.group.node.internals.stuck?.cause).toBe("impaired");
    const before = { bytes: retainedBytes(), applied: hanging.group.node.applied };
    await fill("late", 12);
    expect(retainedBytes() - before.bytes).toBeLessThan(6 * MIB);
    expect(hanging.group.node.applied).toBe(before.applied);
    expect(hanging.host.groups()).toMatchObject([{ state: "running" }]);

    await healthy.put("last", "2");
    release();
    await expect.poll(() => hanging.group.node.applied).toBeGreaterThanOrEqual(healthy.group.node.applied);
    await expect.poll(() => hanging.group.node.internals.stuck).toBeUndefined();
    expect(await hanging.get("last")).toBe("2");
  });

  test("appends nothing to a large log while its write hangs, and its host stays ready", async () => {
    const members = await addressesFor(3);
    const [hanging, healthy] = await Promise.all(members.map((self) => start(self, members)));
    if (hanging === undefined || healthy === undefined) throw new Error("a host is missing");
    await hanging.put("first", "1");
    await hanging.get("first");
    const release = hangStates(hanging.dataDir);
    await healthy.put("second", "2");
    await expectStall(hanging);
    vi.spyOn(SpaceGuard.prototype, "isLogLarge", "get").mockReturnValue(true);
    // A leader hands over first.
    await healthy.put("third", "3");
    const { node } = hanging.group;
    const { lastIndex } = node.status();
    const dropped = node.metrics.counters.messagesDropped;
    await healthy.put("last", "4");
    await expect.poll(() => node.metrics.counters.messagesDropped).toBeGreaterThan(dropped);
    expect(node.status()).toMatchObject({ lastIndex, space: "ok" });
    const readyz = `http://127.0.0.1:${hanging.host.httpAddress?.port}/readyz`;
    await expect.poll(async () => (await fetch(readyz)).text()).toBe("ok\n");

    release();
    await expect.poll(() => node.applied).toBeGreaterThanOrEqual(healthy.group.node.applied);
    await expect.poll(() => node.internals.stuck).toBeUndefined();
    expect(await hanging.get("last")).toBe("4");
  });

  test("is deleted without waiting for a write that never returns", async () => {
    const replica = await startAlone(start);
    await replica.put("a", "1");
    hangStates(replica.dataDir);
    await replica.put("b", "2");
    await expectStall(replica);
    await replica.host.deleteGroup(1);
    expect(replica.host.groups()).toEqual([]);
    expect(replica.logger.lines.map(({ fields }) => fields)).not.toContainEqual({
      error: expect.objectContaining({ message: expect.stringContaining("did not close within") }),
      group: "1",
    });
  });

  test("closes without waiting for a write that never returns, and loses nothing", async () => {
    const replica = await startAlone(start);
    await replica.put("a", "1");
    const release = hangStates(replica.dataDir);
    await replica.put("b", "2");
    await expectStall(replica);
    await replica.host.close();
    expect(replica.logger.lines.map(({ fields }) => fields)).toContainEqual({
      error: expect.objectContaining({ code: "writeStalled" }),
      group: "1",
    });

    release();
    vi.restoreAllMocks();
    const restarted = await start(replica.self, [replica.self], replica.dataDir);
    expect(await restarted.get("b")).toBe("2");
  });
});

test("a node with one group fails when a write stalls, also beside a host", async () => {
  await startAlone(startDatabase);
  const [self] = await addressesFor(1);
  const options = optionsOf();
  const single = await startNode(self, { ...options, ...GROUP, members: [self], machine });
  await single.commands.put(["a", "1"]);
  hangStates(options.dataDir);
  // The previous write may stall first, and this one then fails.
  single.commands.put(["b", "2"]).catch(() => {});
  expect(await single.node.fatal).toMatchObject({ code: "writeStalled" });
});
