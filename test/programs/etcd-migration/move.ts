// Moves a cluster of three etcd members to three nodes, and back. Meanwhile, clients with etcd's Go library (etcdctl) write, and
// hold a lease, a lock and a watch.

import assert from "node:assert/strict";
import { copyFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { freePorts } from "../../support/ports.js";
import type { TestProcess } from "../../support/test-process.js";
import { type EtcdMember, eventually, run, Sandbox } from "./processes.js";

/** Clients renew after a third of it. The rest must exceed the downtime, also on a busy machine. */
const TTL_SECONDS = 150;
const WRITES_PER_PHASE = 5;

interface Client {
  readonly process: TestProcess;
  lines(): readonly string[];
}

interface Etcdctl {
  run(...args: readonly string[]): Promise<string>;
  start(...args: readonly string[]): Client;
}

export async function move(sandbox: Sandbox, commandMain: string, withUsers: boolean): Promise<void> {
  const members = await sandbox.startEtcd(3);
  const endpoints = members.map(({ endpoint }) => endpoint);
  if (withUsers) await enableUsers(etcdctlOf(sandbox, endpoints));
  const app = etcdctlOf(sandbox, endpoints, withUsers ? "app:app-secret" : undefined);
  const root = etcdctlOf(sandbox, endpoints, withUsers ? "root:root-secret" : undefined);
  const checkClients = await startClients(app, sandbox.signal);
  const writer = new Writer(app, sandbox.signal);
  await writer.more();

  const addresses = (await freePorts(members.length)).map((port) => `127.0.0.1:${port}`);
  const command = (...args: readonly string[]): Promise<string> =>
    run(process.execPath, commandMain, ...args);
  const identity = (at: number) => [
    `--data=${join(sandbox.dir, `node-${at}`)}`,
    `--id=${at + 1}`,
    "--cluster-id=shop",
    `--members=${addresses.map((address, other) => `${other + 1}=${address}`).join(",")}`,
  ];
  const restore = (file: string, at: number, ...flags: readonly string[]): Promise<string> =>
    command("snapshot", "restore", file, ...identity(at), ...flags);

  step("1. do a dry run while etcd runs");
  const rehearsal = join(sandbox.dir, "rehearsal.db");
  await etcdctlOf(sandbox, endpoints.slice(0, 1), withUsers ? "root:root-secret" : undefined).run(
    "snapshot",
    "save",
    rehearsal,
  );
  assert.match(await restore(rehearsal, 0, "--dry-run"), /nothing was written/);

  step("2. stop every etcd member");
  const stoppedMs = performance.now();
  await Promise.all(members.map((member) => member.process.stop()));

  step("3. choose one file");
  const file = join(sandbox.dir, "etcd.db");
  await copyFile(await newestFile(members, command), file);

  step("4. restore that file for every node");
  await Promise.all(members.map((_, at) => restore(file, at)));

  step("5. start the nodes");
  for (const [at, address] of addresses.entries()) {
    sandbox.spawn(process.execPath, [
      commandMain,
      "start",
      ...identity(at),
      `--listen=${address}`,
      `--etcd=${endpoints[at]}`,
    ]);
  }
  await eventually(() => root.run("endpoint", "health"));
  step(`the downtime was ${Math.round((performance.now() - stoppedMs) / 1_000)} s`);
  await writer.more();
  await checkClients(await writer.stop());

  step("rollback: keep the current keys");
  await Sandbox.run(async (other) => {
    const target = (await other.startEtcd(1)).map(({ endpoint }) => endpoint);
    root.start("make-mirror", ...target);
    const expected = await root.run("get", "--prefix", "");
    await eventually(async () =>
      assert.equal(await etcdctlOf(other, target).run("get", "--prefix", ""), expected),
    );
  });
}

/** Starts a watch, a lease, a lock's holder and a client that waits for the lock. Returns the checks for after the move. */
async function startClients(
  app: Etcdctl,
  signal: AbortSignal,
): Promise<(acknowledged: readonly string[]) => Promise<void>> {
  const watched = watchKeys(app, signal);
  const [, lease = ""] = (await app.run("lease", "grant", `${TTL_SECONDS}`)).split(" ");
  await app.run("put", "app/leased", "alive", `--lease=${lease}`);
  const keeper = app.start("lease", "keep-alive", lease);
  const holder = app.start("lock", "app/lock", `--ttl=${TTL_SECONDS}`);
  await eventually(() => assert.notEqual(holder.lines().length, 0));
  const waiter = app.start("lock", "app/lock", `--ttl=${TTL_SECONDS}`);
  const keysOf = (json: string): readonly unknown[] => JSON.parse(json).kvs;
  const queue = async () => keysOf(await app.run("get", "--prefix", "app/lock/", "--write-out=json"));
  await eventually(async () => assert.equal((await queue()).length, 2));
  const before = [await queue(), keysOf(await app.run("get", "app/leased", "--write-out=json"))];

  return async (acknowledged) => {
    const renewals = keeper.lines().length;
    const stored = (await app.run("get", "--prefix", "app/log/", "--keys-only", "--sort-by=MODIFY"))
      .split("\n")
      .filter(Boolean);
    assert.deepEqual(
      stored.filter((key) => acknowledged.includes(key)),
      acknowledged,
    );
    step(`all ${acknowledged.length} acknowledged writes are there`);

    await eventually(() => assert.deepEqual(watched, stored));
    step("the watch received every write once, in order");

    assert.deepEqual([await queue(), keysOf(await app.run("get", "app/leased", "--write-out=json"))], before);
    await eventually(() => assert.match(keeper.lines()[renewals] ?? "", /keepalived/));
    step("the lease is renewed, and its key has the same revisions");

    assert.deepEqual([holder.process.exit, waiter.lines()], [undefined, []]);
    await holder.process.stop("SIGINT");
    await eventually(() => assert.notEqual(waiter.lines().length, 0));
    step("the lock was held throughout, and then went to the client that waited");
  };
}

/**
 * Returns a growing list of the keys that a watch reports. The watch of etcdctl requires a leader, so it ends if it reaches a
 * node before the first election. Like any program that uses that option, this one then watches again from the next revision.
 */
function watchKeys(app: Etcdctl, signal: AbortSignal): readonly string[] {
  const keys: string[] = [];
  let revision = 1;
  const watch = (): void => {
    if (signal.aborted) return;
    const { child } = app.start(
      "watch",
      "--prefix",
      "app/log/",
      `--rev=${revision}`,
      "--write-out=json",
    ).process;
    child.once("close", watch);
    createInterface(child.stdout ?? assert.fail()).on("line", (line) => {
      for (const { kv } of JSON.parse(line).Events ?? []) {
        keys.push(Buffer.from(kv.key, "base64").toString());
        revision = kv.mod_revision + 1;
      }
    });
  };
  watch();
  return keys;
}

/** Writes one new key after the other, also during the downtime. */
class Writer {
  readonly #acknowledged: string[] = [];
  readonly #running: Promise<void>;
  #isStopped = false;

  constructor(app: Etcdctl, signal: AbortSignal) {
    this.#running = this.#write(app, signal);
  }

  async more(): Promise<void> {
    const wanted = this.#acknowledged.length + WRITES_PER_PHASE;
    await eventually(() => assert.ok(this.#acknowledged.length >= wanted, "writes are failing"));
  }

  async stop(): Promise<readonly string[]> {
    this.#isStopped = true;
    await this.#running;
    return this.#acknowledged;
  }

  async #write(app: Etcdctl, signal: AbortSignal): Promise<void> {
    for (let count = 0; !this.#isStopped && !signal.aborted; count += 1) {
      const key = `app/log/${count}`;
      await app.run("put", key, "written").then(
        () => this.#acknowledged.push(key),
        () => {},
      );
    }
  }
}

async function newestFile(
  members: readonly EtcdMember[],
  command: (...args: readonly string[]) => Promise<string>,
): Promise<string> {
  const entries = await Promise.all(
    members.map(async ({ db }) => Number(/entry (\d+)/.exec(await command("snapshot", "status", db))?.[1])),
  );
  return members[entries.indexOf(Math.max(...entries))]?.db ?? assert.fail("no file has an entry");
}

async function enableUsers(etcdctl: Etcdctl): Promise<void> {
  for (const name of ["root", "app"]) {
    await etcdctl.run("user", "add", `${name}:${name}-secret`);
    await etcdctl.run("role", "add", name);
    await etcdctl.run("user", "grant-role", name, name);
  }
  await etcdctl.run("role", "grant-permission", "app", "readwrite", "app/", "--prefix=true");
  await etcdctl.run("auth", "enable");
}

function etcdctlOf(sandbox: Sandbox, endpoints: readonly string[], user?: string): Etcdctl {
  const flags = [`--endpoints=${endpoints.join(",")}`, ...(user === undefined ? [] : [`--user=${user}`])];
  return {
    run: (...args) => run("etcdctl", ...flags, ...args),
    start: (...args) => {
      const child = sandbox.spawn("etcdctl", [...flags, ...args]);
      return { process: child, lines: () => child.stdout.split("\n").filter(Boolean) };
    },
  };
}

function step(text: string): void {
  console.log(`  ${text}`);
}
