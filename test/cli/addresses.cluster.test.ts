// The command with real nodes that have `addresses`: it shows and accepts their addresses, and its advice repairs their cluster.

import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { Finding } from "../../src/admin/diagnosis/finding.js";
import { withAddresses } from "../../src/protocol/node-addresses.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { type PlacementCenter, startPlacementCenter } from "../../src/store/server.js";
import { TICK_MS } from "../support/nodes.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { type Ran, runInProcess } from "./recorded-output.js";

class Nodes {
  readonly logged: object[] = [];
  readonly #root = temporaryFolder();
  readonly #running = new Map<string, PlacementCenter>();

  constructor(readonly addresses: readonly string[]) {
    onTestFinished(() => this.stop());
  }

  static async withData(): Promise<Nodes> {
    const nodes = new Nodes((await freePorts(3)).map((port) => `127.0.0.1:${port}`));
    await nodes.start("first");
    await nodes.untilHealthy();
    expect(await nodes.run("put", "key", "kept", "--deadline-ms", "60000")).toMatchObject({ status: 0 });
    await nodes.untilHealthy();
    return nodes;
  }

  path(name: string): string {
    return join(this.#root, name.replace(":", "-"));
  }

  async start(clusterId: string, some = this.addresses): Promise<void> {
    for (const address of some) await this.startAt(address, clusterId);
  }

  async startAt(advertise: string, clusterId: string, folder = advertise): Promise<PlacementCenter> {
    const logger = { ...SILENT, info: (fields: object) => void this.logged.push(fields) };
    const place = { addresses: this.addresses, advertise, listen: advertise, dataDir: this.path(folder) };
    const settings = { clusterId, logger, probes: "127.0.0.1:0", tickIntervalMs: TICK_MS };
    const center = await startPlacementCenter({ ...place, ...settings });
    this.#running.set(advertise, center);
    return center;
  }

  async stop(some = this.addresses): Promise<void> {
    await Promise.all(some.map((address) => this.#running.get(address)?.stop()));
    for (const address of some) this.#running.delete(address);
  }

  nodeAt(address: string): PlacementCenter["node"] {
    const center = this.#running.get(address);
    if (center === undefined) throw new Error(`no node runs at ${address}`);
    return center.node;
  }

  async findings(): Promise<readonly Finding[]> {
    return JSON.parse((await this.run("doctor", "--json")).lines.join()).findings;
  }

  wipe(addresses: readonly string[]): void {
    for (const address of addresses) rmSync(this.path(address), { recursive: true });
  }

  run(...args: readonly string[]): Promise<Ran> {
    return runInProcess(...args, "--endpoints", this.addresses.join());
  }

  async untilHealthy(): Promise<void> {
    const { status, lines } = await this.run("doctor", "--wait-ms", "60000");
    expect([status, lines.join("\n")]).toEqual([0, expect.stringContaining("3 of 3 voters respond")]);
  }
}

test.each([
  ["node 111111111 leads; node 111111111", "node 111111111 (a:1) leads; node 111111111"],
  ["voters 111111111, 333333333 and 222222222", "voters 111111111 (a:1), 333333333 and 222222222 (b:1)"],
  ["node 111111111 at a:1", undefined],
  ["run `member remove 111111111`", undefined],
  ["index 111111111, node 1111111110, node 1", undefined],
])("text gets an address only where it names a node by a random id: %s", (text, expected) => {
  const addresses = new Map([
    [111111111n, "a:1"],
    [222222222n, "b:1"],
    [1n, "c:1"],
  ]);
  expect(withAddresses(text, addresses)).toBe(expected ?? text);
});

test("commands accept and show the address of a node, and JSON keeps its id", async () => {
  const nodes = await Nodes.withData();
  const [first = "", , last = ""] = nodes.addresses;
  const transfer =
    (...flags: string[]) =>
    async () =>
      (await nodes.run("leader", "transfer", first, ...flags)).lines.join();
  await expect.poll(transfer()).toMatch(new RegExp(`^node \\d{9} \\(${first}\\) leads$`));
  await expect.poll(transfer("--json")).toMatch(/^\{"leaderId":"\d{9}"\}$/);
  expect(nodes.logged).toContainEqual(expect.objectContaining({ leaderAddress: first }));
  const members = async () => (await nodes.run("member", "set", nodes.addresses.join())).lines.join();
  await expect.poll(members).toMatch(new RegExp(`\\d{9}  ${last} +voter`));
  expect(await nodes.run("member", "remove", "127.0.0.1:1")).toMatchObject({
    status: 1,
    notes: expect.stringContaining("no member has the address 127.0.0.1:1"),
  });
});

test("after two of three folders are lost, doctor's advice leads to three voters with the data", async () => {
  const nodes = await Nodes.withData();
  const [survivor = "", ...lost] = nodes.addresses;
  // The survivor must have the write.
  await expect.poll(async () => (await nodes.run("leader", "transfer", survivor)).status).toBe(0);
  await nodes.stop();
  nodes.wipe(lost);
  await nodes.start("first");
  const advice = (await nodes.run("doctor")).lines.join("\n");
  expect(advice).toContain("its data folder is lost or not mounted");
  expect(advice).toMatch(
    /recover FOLDER --lost \d{9},\d{9} --new-cluster-id NEW-CLUSTER-ID --survivors REPORTS/,
  );
  await nodes.stop();
  const [folder, report] = [nodes.path(survivor), nodes.path("report")];
  writeFileSync(report, (await runInProcess("recover", folder, "--report")).lines.join());
  const flags = ["--lost", lost.join(), "--new-cluster-id", "second", "--confirm", "first"];
  expect(await runInProcess("recover", folder, ...flags, "--survivors", report)).toMatchObject({ status: 0 });
  nodes.wipe(lost);
  await nodes.start("second");
  await nodes.untilHealthy();
  expect((await nodes.run("get", "key", "--deadline-ms", "60000")).lines).toEqual(["kept"]);
});

test("doctor's steps recover a replacement that has lost the majority of its new voters", async () => {
  const nodes = await Nodes.withData();
  const [leader = "", lost = "", replaced = ""] = nodes.addresses;
  const addresses = new Map(nodes.addresses.map((address) => [`${nodes.nodeAt(address).id}`, address]));
  const addressesOf = (ids: readonly string[] = []): string[] =>
    ids.map((id) => addresses.get(id) ?? replaced);
  await expect.poll(async () => (await nodes.run("leader", "transfer", leader)).status).toBe(0);
  await nodes.stop([lost]);
  const steps = [
    { type: "addLearner", id: 7, address: replaced },
    { type: "remove", id: nodes.nodeAt(replaced).id },
  ] as const;
  // The former voters commit the change, and the new ones cannot finish it.
  const change = nodes.nodeAt(leader).changeMembership(steps, { force: true });
  change.catch(() => {});
  await expect.poll(() => nodes.nodeAt(leader).membership.votersOutgoing).toHaveLength(3);

  const quorum = (await nodes.findings()).find(({ check }) => check === "quorum");
  expect(quorum).toMatchObject({ severity: "problem", says: expect.stringContaining("1 of 2 voters") });
  expect((await runInProcess("member", "list", "--endpoints", leader)).lines.at(-1)).toMatch(
    /a majority of the new voters [^,]+, [^,]+, and of the former voters [^,]+, [^,]+, [^,]+$/,
  );
  const [restart, recovery] = quorum?.remedy?.options ?? [];
  expect(restart?.steps.map((step) => "nodes" in step && addressesOf(step.nodes))).toEqual([[lost], [lost]]);
  const reports: string[] = [];
  for (const step of recovery?.steps ?? []) {
    const where = "nodes" in step ? addressesOf(step.nodes) : [];
    if (step.action === "stop") await nodes.stop(where);
    if (step.action === "startEmpty") nodes.wipe(where);
    if (step.action === "start" || step.action === "startEmpty") await nodes.start("second", where);
    if (step.action !== "run") continue;
    for (const address of where) {
      const values: Record<string, readonly string[]> = {
        FOLDER: [nodes.path(address), ...(step.args.includes("--report") ? [] : ["--confirm", "first"])],
        "NEW-CLUSTER-ID": ["second"],
        REPORTS: reports,
      };
      const ran = await runInProcess(...step.args.flatMap((arg) => values[arg] ?? arg));
      expect(ran).toMatchObject({ status: 0 });
      if (!step.args.includes("--report")) continue;
      writeFileSync(nodes.path(`${address}.json`), ran.lines.join());
      reports.push(nodes.path(`${address}.json`));
    }
  }
  await nodes.untilHealthy();
  expect((await nodes.run("get", "key", "--deadline-ms", "60000")).lines).toEqual(["kept"]);
});

test("recover rewrites the addresses of swapped folders, and then names the nodes by their new ones", async () => {
  const nodes = await Nodes.withData();
  const [a = "", b = "", c = ""] = nodes.addresses;
  await nodes.stop();
  const moves = new Map([
    [a, a],
    [b, c],
    [c, b],
  ]);
  const members = [...moves].map((move) => move.join("=")).join();
  for (const [from, to] of moves) {
    const ran = await runInProcess("recover", nodes.path(from), "--confirm", "first", "--members", members);
    expect(ran.lines[0]).toContain(`(${to}) is recovered`);
  }
  for (const [from, to] of moves) await nodes.startAt(to, "first", from);
  await nodes.untilHealthy();
});

test("the other nodes join one that was restored with --advertise", async () => {
  const nodes = await Nodes.withData();
  const [, restored = ""] = nodes.addresses;
  const backup = nodes.path("backup");
  await expect.poll(async () => (await nodes.run("snapshot", "save", backup)).status).toBe(0);
  await nodes.stop();
  nodes.wipe(nodes.addresses);
  const flags = ["--data", nodes.path(restored), "--cluster-id", "second", "--advertise", restored];
  expect(await runInProcess("snapshot", "restore", backup, ...flags)).toMatchObject({ status: 0 });
  await nodes.start("second");
  await nodes.untilHealthy();
  expect((await nodes.run("get", "key", "--deadline-ms", "60000")).lines).toEqual(["kept"]);
});

test("doctor's advice repairs a node that was restored with the address of another", async () => {
  const nodes = await Nodes.withData();
  const [other = "", restored = ""] = nodes.addresses;
  const backup = nodes.path("backup");
  await expect.poll(async () => (await nodes.run("snapshot", "save", backup)).status).toBe(0);
  await nodes.stop();
  nodes.wipe(nodes.addresses);
  const flags = ["--data", nodes.path(restored), "--cluster-id", "second", "--advertise", other];
  expect(await runInProcess("snapshot", "restore", backup, ...flags)).toMatchObject({ status: 0 });
  await nodes.start("second");
  const update = ["member", "update", `${nodes.nodeAt(restored).id}`, restored, "--endpoints", restored];
  const advice = async () =>
    (await nodes.findings()).flatMap(({ remedy }) => remedy?.options[0]?.steps ?? []);
  await expect.poll(advice).toContainEqual(expect.objectContaining({ args: update }));
  await expect.poll(async () => (await runInProcess(...update)).status).toBe(0);
  await nodes.untilHealthy();
});

test("a folder that returns after its replacement says that it was removed", async () => {
  const nodes = await Nodes.withData();
  const [, , address = ""] = nodes.addresses;
  await nodes.stop([address]);
  const successor = (await nodes.startAt(address, "first", "unmounted")).node.id;
  await nodes.untilHealthy();
  await nodes.stop([address]);
  const { node, probesAddress } = await nodes.startAt(address, "first");
  await expect.poll(() => node.isMember).toBe(false);

  expect(node.status().member).toBe(false);
  const readyz = await (await fetch(`http://127.0.0.1:${probesAddress?.port}/readyz`)).text();
  expect(readyz).toMatch(/\[-\] member: this node was removed.*move its data folder away/);
  const status = await runInProcess("status", "--endpoints", address);
  expect(status.lines.join()).toMatch(/was removed.*move its data folder away/);
  const list = await runInProcess("member", "list", "--endpoints", address);
  expect(list.lines.join()).toMatch(new RegExp(`${successor} +${address} +voter`));
  expect(list.notes).toContain("was removed");
});
