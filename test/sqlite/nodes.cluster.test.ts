// SqliteStateMachine on real nodes: Connect, backups, recovery, many groups, `doctor`, and a long migration.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { Code, createClient } from "@connectrpc/connect";
import { createConnectTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { RaftClientService, recoverNode } from "../../src/advanced.js";
import {
  clientRoutes,
  type EmbedOptions,
  MemoryStateMachine,
  reject,
  restoreBackup,
  type StateMachine,
  saveBackup,
} from "../../src/index.js";
import { SqliteStateMachine } from "../../src/sqlite.js";
import { runInProcess } from "../cli/recorded-output.js";
import {
  addressesFor,
  leaderOf,
  quickOptions,
  startHost,
  startNode,
  type TestAddress,
} from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import {
  command,
  expectEqualStates,
  type Machine,
  open,
  program,
  read,
  rejectionCode,
  run,
  TOPICS,
  topic,
  UNIQUE,
} from "./support.js";

const WITH_RACK = [TOPICS, "ALTER TABLE topics ADD COLUMN rack"];
const COUNTED = `SELECT count(*) AS count FROM topics`;

type More = Partial<EmbedOptions<Machine>>;

function machineOf(migrations: readonly string[]): (dir: string) => Machine {
  return (dir) => new SqliteStateMachine(dir, program(migrations));
}

function startOne(
  at: TestAddress,
  members: readonly TestAddress[],
  migrations: readonly string[],
  more?: More,
) {
  return startNode<Machine>(at, { ...quickOptions(members), stateMachine: machineOf(migrations), ...more });
}

async function startAll(size: number, migrations: readonly string[], more?: More) {
  const members = await addressesFor(size);
  const nodes = await Promise.all(members.map((at) => startOne(at, members, migrations, more)));
  return { members, nodes, leader: await leaderOf(nodes) };
}

/** Returns the only node of a new cluster. */
async function startFromBackup(file: string, migrations: readonly string[]) {
  const [at] = await addressesFor(1);
  const place = { dataDir: join(temporaryFolder(), "data"), clusterId: "restored" };
  await restoreBackup(file, { ...place, id: at.id, members: [at], rehearsal: true });
  return startOne(at, [at], migrations, place);
}

function stateInMemory(snapshot: string): () => StateMachine {
  return () => new MemoryStateMachine({ apply() {}, snapshot: () => snapshot, restore() {} });
}

test("a rejection that is too large to be forwarded does not count as applied", async () => {
  const members = await addressesFor(2);
  const state = { ...program([TOPICS]), apply: () => reject("busy", "x".repeat(20 * 2 ** 20)) };
  const more = { stateMachine: (dir: string) => new SqliteStateMachine(dir, state) };
  const nodes = await Promise.all(members.map((at) => startOne(at, members, [TOPICS], more)));
  const leader = await leaderOf(nodes);
  const follower = nodes.find((node) => node !== leader) ?? expect.fail();
  for (const idempotencyKey of [undefined, "key"]) {
    await expect(follower.write(command([]), { idempotencyKey })).rejects.toMatchObject({
      outcome: "unknown",
      message: expect.stringContaining("may have rejected"),
    });
  }
});

test("a Connect client gets the status of a rejection from any node, with and without a key", async () => {
  const { members, leader } = await startAll(2, [`${TOPICS}; ${UNIQUE}`], { routes: clientRoutes });
  await run(leader, topic("a"));
  for (const { address } of members) {
    const baseUrl = `http://${address}`;
    const sessionManager = new Http2SessionManager(baseUrl);
    onTestFinished(() => sessionManager.abort());
    const client = createClient(
      RaftClientService,
      createConnectTransport({ baseUrl, httpVersion: "2", sessionManager }),
    );
    for (const headers of [{}, { "idempotency-key": "k" }]) {
      const writing = client.write({ command: command(topic("a")) }, { headers });
      await expect(writing).rejects.toMatchObject({ code: Code.AlreadyExists });
    }
    const { result } = await client.read({ query: Buffer.from("SELECT name FROM topics") });
    expect(Buffer.from(result).toString()).toBe('[{"name":"a"}]');
  }
});

test("a backup with keys restores after a column was added, and `snapshot extract` makes it a file of SQLite", async () => {
  const { leader } = await startAll(1, WITH_RACK);
  const first = await leader.write(command(topic("orders")), { idempotencyKey: "k" });
  await leader.formats.require(2);
  await run(leader, "UPDATE topics SET rack = 'a'", { format: 2 });
  const [backup, extracted] = [join(temporaryFolder(), "backup"), join(temporaryFolder(), "state.db")];
  await saveBackup(leader, backup);

  const restored = await startFromBackup(backup, WITH_RACK);
  const retried = await restored.write(command(topic("orders")), { idempotencyKey: "k" });
  expect(retried.index).toBe(first.index);
  expect(await read(restored, "SELECT name, rack FROM topics")).toEqual([{ name: "orders", rack: "a" }]);

  expect(await runInProcess("snapshot", "extract", backup, extracted)).toMatchObject({ status: 0 });
  {
    using db = new DatabaseSync(extracted);
    expect(db.prepare("SELECT rack FROM topics").all()).toEqual([{ rack: "a" }]);
  }
  expect((await runInProcess("snapshot", "extract", backup, extracted)).notes).toContain("already exists");
  writeFileSync(backup, readFileSync(backup).fill(7, 5_000, 5_001));
  expect((await runInProcess("snapshot", "extract", backup, `${extracted}2`)).notes).toContain("checksum");
  expect(existsSync(`${extracted}2`)).toBe(false);
});

test("a cluster with the store.ts of 0.15.0 moves over with a backup, which a new member then gets", async () => {
  const rows = [
    { table: "sqlite_sequence", row: { name: "topics", seq: 5 } },
    { table: "formats", row: { format: 2 } },
    { table: "topics", row: { id: 2, name: "größe" } },
  ];
  const [at, joining] = await addressesFor(2);
  const stateMachine = stateInMemory(rows.map((row) => `${JSON.stringify(row)}\n`).join(""));
  const old = await startNode(at, { ...quickOptions([at]), stateMachine });
  await old.write("x");
  const backup = join(temporaryFolder(), "backup");
  await saveBackup(old, backup);

  const migrations = [
    "CREATE TABLE topics (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT); INSERT INTO topics VALUES (1, 'deleted')",
  ];
  const first = await startFromBackup(backup, migrations);
  await run(first, topic("next"));
  const second = await startOne(joining, [], migrations, { clusterId: "restored" });
  await first.node.addLearner(joining.id, joining.address);
  await expect.poll(() => second.node.membership.learners).toEqual([joining.id]);
  expect(await read(second, "SELECT * FROM topics")).toEqual([
    { id: 2, name: "größe" },
    { id: 6, name: "next" },
  ]);
  await expectEqualStates([first, second]);
});

test("a node does not start on the snapshot of a state in memory, and the earlier program still does", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const inMemory = { ...quickOptions([at]), dataDir, stateMachine: stateInMemory("") };
  const old = await startNode(at, inMemory);
  await old.write("x");
  await old.node.compact();
  await old.close();
  await expect(startOne(at, [at], [TOPICS], { dataDir })).rejects.toThrow("not one of a SqliteStateMachine");
  await expect((await startNode(at, inMemory)).write("y")).resolves.toBeDefined();
});

test("a survivor keeps its rows and its schema through a recovery", async () => {
  const members = await addressesFor(2);
  const migrations = [TOPICS, UNIQUE];
  const dataDir = temporaryFolder();
  const [survivor, lost] = await Promise.all([
    startOne(members[0], members, migrations, { dataDir }),
    startOne(members[1], members, migrations),
  ]);
  await survivor.formats.require(2);
  const before = await survivor.write(command(topic("a")));
  await read(survivor, COUNTED);
  await Promise.all([survivor.close(), lost.close()]);

  await recoverNode(dataDir, { newClusterId: "recovered", force: true });
  const recovered = await startOne(members[0], [members[0]], migrations, { dataDir, clusterId: "recovered" });
  expect(await rejectionCode(run(recovered, topic("a")))).toBe("alreadyExists");
  expect((await recovered.write(command(topic("b")))).index).toBeGreaterThan(before.index + 1_000_000n);
});

test("each group of a host has its own state and format, and doctor shows the version of SQLite", async () => {
  const [at] = await addressesFor(1);
  const { members, ...quick } = quickOptions([at]);
  const host = await startHost<Machine>(at, {
    ...quick,
    group: () => ({ stateMachine: machineOf([TOPICS, UNIQUE]) }),
  });
  const strict = await host.createGroup({ id: 1, members });
  const lax = await host.createGroup({ id: 2, members });
  await strict.formats.require(2);
  for (const group of [strict, lax]) await run(group, topic("a"));
  await run(lax, topic("a"));
  expect(await rejectionCode(run(strict, topic("a")))).toBe("alreadyExists");
  expect([await read(strict, COUNTED), await read(lax, COUNTED)]).toEqual([[{ count: 1 }], [{ count: 2 }]]);
  const { lines } = await runInProcess("doctor", "-e", at.address);
  expect(lines).toContainEqual(
    expect.stringContaining(`every node has SQLite ${process.versions["sqlite"]}`),
  );
});

test("doctor names each node's version of SQLite if they differ", async () => {
  const members = await addressesFor(2);
  const withVersion = (sqliteVersion: string) => (dir: string) =>
    Object.assign(machineOf([TOPICS])(dir), { sqliteVersion });
  const nodes = members.map((at) =>
    startOne(at, members, [TOPICS], { stateMachine: withVersion(`3.5${at.id}.0`) }),
  );
  await leaderOf(await Promise.all(nodes));
  const { lines } = await runInProcess("doctor", "-e", members[0].address);
  expect(lines).toContainEqual(
    expect.stringMatching(/^warning.*node 1.* has SQLite 3\.51\.0; node 2.* has SQLite 3\.52\.0/),
  );
});

test("a migration that outlasts the limit for a hanging apply leaves the thread free, and the node healthy", async () => {
  // The subquery runs only for a real row, so the trial at the start is quick.
  const slow = `UPDATE topics SET name = (
    WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 6000000) SELECT max(i) FROM n)`;
  const { leader } = await startAll(1, [TOPICS, slow], { nodeLimits: { hangTimeoutMs: 500 } });
  await run(leader, topic("a"));
  const { term } = leader.node.status();
  const seen: unknown[] = [];
  const watching = setInterval(() => {
    const { impairment, commit, applied } = leader.node.status();
    if (applied < commit) seen.push(impairment);
  }, 20);
  await leader.formats.require(2).finally(() => clearInterval(watching));
  expect(seen.length).toBeGreaterThan(3);
  expect(new Set(seen)).toEqual(new Set([undefined]));
  expect(leader.node.status().term).toBe(term);
  expect(await read(leader, "SELECT name FROM topics")).toEqual([{ name: "6000000" }]);
});

test("a retry does not get the result that the program before a move has returned", async () => {
  const [at] = await addressesFor(1);
  const folder = temporaryFolder();
  const start = <S extends StateMachine>(clusterId: string, stateMachine: (dir: string) => S) =>
    startNode(at, { ...quickOptions([at]), clusterId, dataDir: join(folder, clusterId), stateMachine });
  const snapshot = (): string => '{"table":"topics","row":{"id":1,"name":"orders"}}\n';
  const before = await start(
    "before",
    () => new MemoryStateMachine({ apply: () => "refused", snapshot, restore() {} }),
  );
  const earlier = [command(topic("orders")), { idempotencyKey: "earlier" }] as const;
  await before.write(...earlier);
  await saveBackup(before, join(folder, "backup"));
  await before.close();
  await restoreBackup(join(folder, "backup"), {
    clusterId: "after",
    dataDir: join(folder, "after"),
    id: at.id,
    members: [at],
  });

  const later = [command(topic("payments")), { idempotencyKey: "later" }] as const;
  const indexes = new Set<bigint>();
  for (let starts = 0; starts < 2; starts += 1) {
    const after = await start("after", (dir) => open([TOPICS], dir));
    indexes.add((await after.write(...later)).index);
    await expect(after.write(...earlier)).rejects.toMatchObject({
      message: expect.stringContaining("no longer kept"),
      outcome: "unknown",
    });
    await after.close();
  }
  expect(indexes.size).toBe(1);
});
