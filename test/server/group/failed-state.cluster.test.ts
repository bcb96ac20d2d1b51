// The state file of a real node fails, and no write follows. The node must either serve reads, or stop and say so.

import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { Code, createClient } from "@connectrpc/connect";
import { afterEach, describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { LmdbRecordStore } from "../../../src/database/state/lmdb-record-store.js";
import { Maintenance } from "../../../src/gen/etcd/rpc_pb.js";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type RaftGroup,
  type Table,
  table,
} from "../../../src/index.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import { WrittenFile } from "../../../src/raft/storage/lmdb/written-file.js";
import { damagedRecord } from "../../../src/raft/storage/storage-fault.js";
import { encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../src/store/kv/disk/kv-store.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { startStore } from "../../store/cluster.js";
import { dialerOf } from "../../support/client.js";
import { failEachFileOperationBesideLog } from "../../support/failing-files.js";
import { ANY_PORT, addressesFor, startHost, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const SELF = [{ id: 1, address: "127.0.0.1:7001" }];
const GROUP = { tickIntervalMs: 30, callBudget: { defaultDeadlineMs: 60_000 } };
const RETRYABLE = { name: "RaftNodeError", code: "nodeStopped", outcome: "notApplied" };

type Rows = { readonly rows: Table<string, string> };
type ReadRows = { readonly rows: Pick<Rows["rows"], "get"> };
const valueFor = (key: string): string => `VALUE-OF-${key}`;
const definition = {
  tables: { rows: table<string, string>() },
  commands: {
    put: { input: z.string(), apply: ({ rows }: Rows, key: string) => rows.put(key, valueFor(key)) },
    look: { input: z.string(), apply: ({ rows }: Rows, key: string) => rows.get(key) },
  },
  queries: {
    get: ({ rows }: ReadRows, key: string) => rows.get(key),
    getOrDefault: ({ rows }: ReadRows, key: string) => {
      try {
        return rows.get(key);
      } catch {
        return "default";
      }
    },
  },
};
const database = defineDatabase({ ...definition, views: { all: () => ({ rows: {} }) } });
const migrated = defineDurableMachine({
  ...definition,
  version: 2,
  previous: defineMachine({ initial: {}, commands: {} }),
  migrate: () => {},
});

interface Subject {
  readonly group: Pick<RaftGroup<StateMachine>, "node" | "stateMachine">;
  readonly file: string;
  readonly logger: RecordingLogger;
  put(key: string): Promise<unknown>;
  get(key: string, options?: { readonly consistency: "serializable" }): Promise<string | undefined>;
  /** Checks what operators and remote callers see after the failure. */
  expectUnavailable(): Promise<void>;
}

function hostOptions() {
  return { clusterId: "c", http: "127.0.0.1:0", dataDir: temporaryFolder(), logger: new RecordingLogger() };
}

async function statusOf(
  address: { readonly port: number } | undefined,
  path: string,
  request?: object,
): Promise<number> {
  const post = request && {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(request),
  };
  const response = await fetch(`http://127.0.0.1:${address?.port}/${path}`, post);
  await response.text();
  return response.status;
}

async function expectUnready(address: { readonly port: number } | undefined): Promise<void> {
  const statuses = await Promise.all(["readyz", "metrics", "status"].map((page) => statusOf(address, page)));
  expect(statuses).toEqual([503, 200, 200]);
}

async function startDatabase() {
  const options = hostOptions();
  const expose = { queries: { get: { input: z.string() } } };
  const group = await startNode(ANY_PORT, { ...options, ...GROUP, members: SELF, machine: database, expose });
  return {
    ...options,
    group,
    file: join(options.dataDir, "state", "machine.mdb"),
    put: group.commands.put,
    get: group.queries.get,
    getRemotely: (input: string) =>
      statusOf(group.httpAddress, "raftnode.v1.DatabaseService/Query", { name: "get", input }),
    expectUnavailable: () => expectUnready(group.httpAddress),
  };
}

async function startMigrated(): Promise<Subject> {
  const options = hostOptions();
  const group = await startNode(ANY_PORT, { ...options, ...GROUP, members: SELF, machine: migrated });
  return {
    ...options,
    group,
    file: join(options.dataDir, "state", "machine.mdb"),
    put: group.commands.put,
    get: group.queries.get,
    expectUnavailable: () => expectUnready(group.httpAddress),
  };
}

async function startStoreAmongGroups(): Promise<Subject> {
  const options = hostOptions();
  const stateMachine = (dir: string) => KvStateMachine.open({ dir, flushDelayMs: 10 });
  const host = await startHost(ANY_PORT, { ...options, group: () => ({ ...GROUP, stateMachine }) });
  const group = await host.createGroup({ id: 1, members: SELF });
  const other = await host.createGroup({ id: 2, members: SELF });
  return {
    ...options,
    group,
    file: join(options.dataDir, "groups", "1", "state", "state.mdb"),
    put: (key) => group.write(encodeSet(key, Buffer.from(valueFor(key)))),
    get: (key, read) => group.read((store) => Buffer.from(store.get(key)?.value ?? []).toString(), read),
    expectUnavailable: async () => {
      expect(host.groups().filter(({ state }) => state === "failed")).toMatchObject([{ id: 1n }]);
      expect(await other.read((store) => store.exists("a"))).toBe(false);
    },
  };
}

async function startCenter() {
  const options = hostOptions();
  const { center, address } = await startStore({ ...options, members: SELF });
  const { node, store, httpAddress } = center;
  return {
    ...options,
    address,
    group: { node, stateMachine: store },
    file: join(options.dataDir, "kv", "state.mdb"),
    put: (key: string) => node.propose(encodeSet(key, Buffer.from(valueFor(key))), { deadlineMs: 60_000 }),
    getRemotely: (key: string) => statusOf(httpAddress, "raftnode.v1.KvService/Get", { key }),
    expectUnavailable: () => expectUnready(httpAddress),
  };
}

async function putDurably(
  { put, group: { node, stateMachine } }: Omit<Subject, "get">,
  key: string,
): Promise<void> {
  await put(key);
  await expect
    .poll(() => node.failure !== undefined || stateMachine.durableIndex === stateMachine.appliedIndex)
    .toBe(true);
  expect(node.failure).toBeUndefined();
}

/** Writes the row "a", and then zeroes the block of the file in which its value begins. */
async function damageRow(subject: Omit<Subject, "get">, blockBytes = 1): Promise<void> {
  await putDurably(subject, "a");
  const [bytes, value] = [readFileSync(subject.file), valueFor("a")];
  const file = openSync(subject.file, "r+");
  for (let at = bytes.indexOf(value); at >= 0; at = bytes.indexOf(value, at + 1))
    writeSync(file, Buffer.alloc(blockBytes), 0, blockBytes, at - (at % blockBytes));
  closeSync(file);
}

async function expectStopped(
  { group: { node }, logger, expectUnavailable }: Omit<Subject, "get">,
  code: string,
): Promise<void> {
  await expect.poll(() => node.status().state).toBe("failed");
  expect(await node.fatal).toMatchObject({ name: "StorageFault", code });
  await expectUnavailable();
  const errors = logger.lines.flatMap(({ level, message }) => (level === "error" ? message : []));
  expect(errors.filter((message) => !/has failed.* stops/.test(message))).toEqual([]);
}

function makeCompactionWorthwhile(): void {
  vi.spyOn(LmdbRecordStore.prototype, "isWorthRebuilding").mockResolvedValue(true);
  vi.spyOn(KvStore.prototype, "usage").mockReturnValue({
    fileBytes: 2 ** 20,
    freeBytes: 2 ** 20,
    usedBytes: 0,
  });
}

afterEach(() => vi.restoreAllMocks());

describe.each<readonly [string, () => Promise<Subject>]>([
  ["a database", startDatabase],
  ["a machine that has migrated to tables", startMigrated],
  ["the store as one of many groups", startStoreAmongGroups],
])("%s", (_, start) => {
  test("stops when a read meets a damaged row", async () => {
    const subject = await start();
    await damageRow(subject);
    await expect(subject.get("a")).rejects.toMatchObject(RETRYABLE);
    await expectStopped(subject, "checksum");
  });

  test("stops when a read meets a damaged page", async () => {
    const subject = await start();
    await damageRow(subject, 4_096);
    await expect(subject.get("a")).rejects.toMatchObject(RETRYABLE);
    await subject.expectUnavailable();
  });

  test.each<readonly [string, (group: Subject["group"]) => Promise<unknown>]>([
    ["a snapshot", ({ node }) => node.takeSnapshot()],
    ["a backup", ({ node }) => node.internals.openSnapshot({ take: true })],
    ["a comparison", ({ node }) => node.compareStates()],
    ["a compaction", ({ node }) => node.compact({ file: true })],
  ])("stops when %s meets a damaged row", async (_, meet) => {
    makeCompactionWorthwhile();
    const subject = await start();
    await damageRow(subject);
    await expect(meet(subject.group)).rejects.toMatchObject({ name: "RaftNodeError" });
    await expectStopped(subject, "checksum");
  });

  test("stops when a flush fails", async () => {
    const subject = await start();
    await putDurably(subject, "a");
    const { commit } = WrittenFile.prototype;
    vi.spyOn(WrittenFile.prototype, "commit").mockImplementation(function (this: WrittenFile, path, write) {
      return path === subject.file ? Promise.reject(new Error("EIO")) : commit.call(this, path, write);
    });
    // An entry of the node itself may be flushed first, and this write then fails.
    await subject.put("b").catch(() => {});
    await expectStopped(subject, "writeFailed");
    await expect(subject.get("a")).rejects.toMatchObject(RETRYABLE);
    await expect(subject.get("a", { consistency: "serializable" })).rejects.toMatchObject(RETRYABLE);
  });

  test.each<readonly [string, (group: Subject["group"]) => Promise<unknown>, boolean]>([
    ["a compaction", async ({ stateMachine }) => stateMachine.compactFile?.(), true],
    ["a snapshot", ({ node }) => node.takeSnapshot({ deadlineMs: 60_000 }), false],
  ])("keeps no error for later if a file operation of %s fails", async (_, run, mayStop) => {
    makeCompactionWorthwhile();
    let subject = await start();
    let stops = 0;
    const failed = await failEachFileOperationBesideLog(async (attempt, failing) => {
      // This also shows that the node was right to continue after the previous attempt.
      await putDurably(subject, `${attempt}`);
      await failing(() => run(subject.group)).catch(() => {});
      if (subject.group.node.failure === undefined)
        return expect(await subject.get(`${attempt}`)).toBe(valueFor(`${attempt}`));
      await expectStopped(subject, "writeFailed");
      stops += 1;
      subject = await start();
    });
    expect(failed).toEqual(expect.arrayContaining(["open", "rename", "sync"]));
    expect(stops > 0).toBe(mayStop);
  });
});

test.each([
  ["a database", startDatabase],
  ["the store", startCenter],
])("%s sends a remote caller who meets a damaged row to another node", async (_, start) => {
  const subject = await start();
  await damageRow(subject);
  expect(await subject.getRemotely("a")).toBe(503);
  await expectStopped(subject, "checksum");
});

test("a backup through etcd's API that meets a damaged row fails with a code that clients do not retry", async () => {
  const subject = await startCenter();
  await damageRow(subject);
  const dialer = dialerOf();
  const parts = createClient(Maintenance, dialer.dial(subject.address)).snapshot({});
  await expect(parts[Symbol.asyncIterator]().next()).rejects.toMatchObject({ code: Code.DataLoss });
  await expectStopped(subject, "checksum");
});

test("doctor names a node that has failed, if its program keeps running", async () => {
  const members = await addressesFor(1);
  const replica = await startNode(members[0], { ...hostOptions(), members, machine: database });
  replica.node.fail(new Error("EIO"));
  const { lines } = await runInProcess("doctor", "--endpoints", members[0].address, "--deadline-ms", "60000");
  expect(lines).toContainEqual(expect.stringMatching(/^problem .*node 1.* has failed/));
});

type DatabaseGroup = Awaited<ReturnType<typeof startDatabase>>["group"];

test.each<readonly [string, (group: DatabaseGroup) => Promise<unknown>]>([
  ["a query that catches the error", ({ queries }) => queries.getOrDefault("a")],
  ["a command", ({ commands }) => commands.look("a")],
  ["a scan", async ({ scan }) => (await scan("rows"))[Symbol.asyncIterator]().next()],
  ["a view", ({ views }) => views.all.updates().next()],
])("a database stops when %s meets a damaged row", async (_, meet) => {
  const subject = await startDatabase();
  await damageRow(subject);
  await expect(meet(subject.group)).rejects.toMatchObject({ name: "RaftNodeError" });
  await expectStopped(subject, "checksum");
});

test("a reader's own error stops no node, even if it is a StorageFault", async () => {
  const { group, get } = await startDatabase();
  const foreign = damagedRecord("another file", "a");
  await expect(group.read(() => Promise.reject(foreign))).rejects.toBe(foreign);
  await expect(get("k".repeat(10_000))).resolves.toBeUndefined();
  expect(group.node.failure).toBeUndefined();
});
