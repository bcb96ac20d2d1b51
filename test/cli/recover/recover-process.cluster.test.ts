// `raft-node recover` on the folders of multi-group processes, which are then restarted.

import { once } from "node:events";
import { cpSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ProcessState } from "../../../src/gen/raftnode/host_pb.js";
import { DataLossDetected } from "../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { openDirectoryFile } from "../../../src/server/host/directory/directory.js";
import {
  byId,
  createEverywhere,
  leaderOf,
  start,
  startHosts,
  type TestHost,
  textOf,
} from "../../server/host/hosts.js";
import { addressesFor } from "../../support/nodes.js";
import { portOf } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";

/** Creates a group on the given processes, and writes its id to it. */
async function createOn(hosts: readonly TestHost[], id: number, members: readonly bigint[]): Promise<void> {
  const own = members.map((member) => byId(hosts, member));
  const groups = await createEverywhere(own, id);
  await groups[0]?.write(`${id}`);
  for (const group of groups) await group.read(textOf);
}

async function stopAll(hosts: readonly TestHost[]): Promise<void> {
  await Promise.all(hosts.map(({ host }) => host.close()));
}

function restart({ at, dataDir }: Pick<TestHost, "at" | "dataDir">, clusterId = "broker"): Promise<TestHost> {
  return start(at, dataDir, undefined, { clusterId });
}

async function recover({ dataDir }: TestHost, ...options: readonly string[]) {
  return runInProcess("recover", dataDir, ...options, "--reuse-cluster-id");
}

async function reportsOf(survivors: readonly TestHost[]): Promise<string[]> {
  const folder = temporaryFolder();
  return Promise.all(
    survivors.map(async (survivor) => {
      const file = join(folder, `${survivor.at.id}.json`);
      writeFileSync(file, (await recover(survivor, "--report")).lines.join("\n"));
      return file;
    }),
  );
}

/** Writes to a group, and returns its voters and its state on the given process. */
async function afterWrite({ host }: TestHost, id: number): Promise<string> {
  const group = host.group(id);
  await group?.write("+");
  return `${group?.node.membership.voters.join()}: ${await group?.read(textOf)}`;
}

test("a sole survivor recovers all its groups under a new cluster id", async () => {
  const hosts = await startHosts(3);
  await Promise.all([0, 7, 8].map((id) => createOn(hosts, id, [1n, 2n, 3n])));
  await stopAll(hosts);
  const survivor = byId(hosts, 1n);

  const planned = await recover(survivor, "--dry-run");
  expect(planned.lines[1]).toMatch(/^groups 0, 7, 8: 1 at .*, 3 at .* → 1 at [^,]*$/);
  expect(planned.lines[2]).toBe("node 2, 3: nothing listens at its address");
  const done = await recover(survivor, "--confirm", "broker", "--new-cluster-id", "reborn");
  expect([done.status, done.lines[1]]).toEqual([0, planned.lines[1]]);
  // Scripts for earlier versions recover each group in turn.
  expect(await recover(survivor, "--confirm", "broker", "--group", "7")).toMatchObject({
    status: 0,
    lines: ["node 1 needs no change"],
  });

  const restarted = await restart(survivor, "reborn");
  expect(await Promise.all([0, 7, 8].map((id) => afterWrite(restarted, id)))).toEqual([
    "1: 0+",
    "1: 7+",
    "1: 8+",
  ]);
});

test("a recovery is refused while a group that it would change has a majority", async () => {
  const hosts = await startHosts(3);
  await Promise.all([0, 7].map((id) => createOn(hosts, id, [1n, 2n, 3n])));
  const [first, second, third] = [byId(hosts, 1n), byId(hosts, 2n), byId(hosts, 3n)];
  const outcome = async (...options: readonly string[]): Promise<string> => {
    const { status, notes } = await recover(first, "--confirm", "broker", ...options);
    return `${status}: ${notes}`;
  };
  await stopAll([first]);
  expect(await outcome()).toMatch(/^1: .*nodes 2, 3 responded, so group 0, 7 still has a majority/);
  expect(await outcome("--dry-run", "--force")).toBe("0: ");
  await stopAll([third]);
  expect(await outcome("--group", "7"), "this node is a part of it").toMatch(
    /^1: .*node 2 responded, so group 7 /,
  );
  await second.host.removeGroup(7);
  expect(await outcome("--group", "7")).toBe("0: ");

  await stopAll([second]);
  const unreadable = createServer((socket) => socket.destroy());
  onTestFinished(() => void unreadable.close());
  await once(unreadable.listen(portOf(second.at.address), "127.0.0.1"), "listening");
  expect(await outcome("--group", "0"), "a node may need TLS").toMatch(/^1: .*node 2 responded/);
});

test("a process with an old copy of its folder stops all groups, and starts again only as the sole survivor", async () => {
  const hosts = await startHosts(2);
  const [first, second] = [byId(hosts, 1n), byId(hosts, 2n)];
  await Promise.all([createOn(hosts, 7, [1n]), createOn(hosts, 8, [2n])]);
  await first.host.group(7)?.node.addLearner(2n, second.at.address);
  await expect.poll(() => second.host.group(7)?.stateMachine.text).toBe("7");
  await stopAll([second]);
  const copy = { ...second, dataDir: temporaryFolder() };
  cpSync(second.dataDir, copy.dataDir, { recursive: true });
  const current = await restart(second);
  await first.host.group(7)?.write("+");
  const leader = first.host.group(7)?.node;
  await expect.poll(() => leader?.status().progress.at(-1)?.matched).toBe(leader?.commit);
  await stopAll([current]);

  const outdated = await restart(copy);
  expect(await outdated.host.fatal).toBeInstanceOf(DataLossDetected);
  await expect.poll(() => outdated.host.groups().map(({ state }) => state)).toEqual(["failed", "failed"]);
  await stopAll([outdated, first]);
  await expect(restart(copy)).rejects.toBeInstanceOf(DataLossDetected);
  expect((await recover(copy, "--report")).notes).toMatch(/old copy/);
  expect((await recover(copy, "--confirm", "broker", "--group", "8")).notes).toMatch(/old copy/);
  expect((await recover(copy, "--confirm", "broker", "--lost", "1")).status).toBe(0);
  expect(await afterWrite(await restart(copy), 7)).toBe("2: 7+");
});

test("survivors recover only the groups that lost their majority, and can grow again", async () => {
  const hosts = await startHosts(5);
  const [first, second] = [byId(hosts, 1n), byId(hosts, 2n)];
  await Promise.all([
    createOn(hosts, 6, [1n, 2n, 3n]),
    createOn(hosts, 7, [1n, 3n, 4n]),
    createOn(hosts, 8, [2n, 4n, 5n]),
    createOn(hosts, 9, [1n, 2n, 3n, 4n, 5n]),
  ]);
  await stopAll([first]);
  await second.host.group(9)?.write("new");
  await stopAll(hosts);

  const refusal = async (...options: readonly string[]) => {
    const { status, notes } = await recover(first, "--confirm", "broker", ...options);
    return `${status}: ${notes}`;
  };
  const reports = await reportsOf([first, second]);
  expect(await refusal()).toMatch(/^2: .*some may still have a majority.*2, 3, 4, 5/);
  expect(await refusal("--lost", "3,4,5")).toMatch(/^2: .*nothing is known about node 2:/);
  expect(await refusal("--lost", "2,3,4,5", "--survivors", ...reports)).toMatch(
    /^2: .*node 2 is named as lost/,
  );
  expect(await refusal("--lost", "3,4,5", "--survivors", ...reports.slice(1))).toMatch(/^2: .*node 1 itself/);
  expect(await refusal("--survivors", import.meta.filename)).toMatch(/^2: .*not a complete report/);

  const options = ["--confirm", "broker", "--lost", "3,4,5", "--json", "--survivors"];
  const changed = async (survivor: TestHost, files: readonly string[]): Promise<string[]> => {
    const { lines, notes } = await recover(survivor, ...options, ...files);
    expect(notes).toBe("");
    return JSON.parse(lines[0] ?? "").groups.map(({ id }: { id: string }) => id);
  };
  expect(await changed(second, reports)).toEqual(["8", "9"]);
  // An interrupted operator starts over with new reports.
  const again = await reportsOf([first, second]);
  expect(await changed(second, again)).toEqual([]);
  expect(await changed(first, again)).toEqual(["7", "9"]);

  const running = await Promise.all([restart(first), restart(second)]);
  const [one, two] = running;
  expect(
    await Promise.all([afterWrite(one, 6), afterWrite(one, 7), afterWrite(two, 8), afterWrite(one, 9)]),
  ).toEqual(["1,2,3: 6+", "1: 7+", "2: 8+", "1,2: 9new+"]);
  await (await leaderOf(running, 7)).node.addLearner(2n, second.at.address);
  await expect
    .poll(() =>
      two.host
        .group(7)
        ?.read(textOf)
        .catch(() => ""),
    )
    .toBe("7+");

  await stopAll(running);
  expect(await refusal("--lost", "3,4,5", "--survivors", ...reports)).toMatch(
    /^1: .*changed since its report/,
  );
});

test("a recovery keeps drains, removals and pending deletions, and forgets the lost processes", async () => {
  const hosts = await startHosts(5);
  const [first, second, third] = [byId(hosts, 1n), byId(hosts, 2n), byId(hosts, 3n)];
  await Promise.all([createOn(hosts, 7, [1n, 4n]), createOn(hosts, 8, [2n, 4n])]);
  const member = (...args: readonly string[]) => runInProcess("member", ...args, "-e", first.at.address);
  for (const args of [
    ["add", "3", third.at.address],
    ["drain", "3"],
    ["add", "5", byId(hosts, 5n).at.address],
    ["remove", "5"],
  ])
    await expect.poll(() => member(...args)).toMatchObject({ status: 0 });
  await stopAll([second]);
  await first.host.deleteGroup(8);
  await stopAll(hosts);

  const survivors = [first, second, third];
  const addresses = await addressesFor(3);
  const options = ["--lost", "4", "--members", addresses.map(({ id, address }) => `${id}=${address}`).join()];
  const reports = await reportsOf(survivors);
  for (const survivor of survivors)
    expect(
      await recover(survivor, "--confirm", "broker", ...options, "--survivors", ...reports),
    ).toMatchObject({
      status: 0,
    });

  const moved = await Promise.all(
    addresses.map((at) => restart({ at, dataDir: byId(hosts, at.id).dataDir })),
  );
  await expect.poll(() => byId(moved, 2n).host.groups()).toEqual([]);
  const doctor = async () =>
    (await runInProcess("doctor", "-e", byId(moved, 1n).at.address)).lines.join("\n");
  await expect.poll(doctor).toMatch(/all 3 nodes respond.*node 3: it is drained/s);
  const { saved } = await openDirectoryFile(first.dataDir, SILENT);
  expect(saved.entries.find(({ id }) => id === 5n)).toMatchObject({ state: ProcessState.REMOVED });
});

test("all processes move to new addresses, and every group keeps its members", async () => {
  const hosts = await startHosts(3);
  await Promise.all([createOn(hosts, 7, [1n, 2n, 3n]), createOn(hosts, 8, [1n, 2n])]);
  await (await leaderOf(hosts, 8)).node.addLearner(3n, byId(hosts, 3n).at.address);
  await expect
    .poll(() => hosts.every(({ host }) => host.group(8)?.node.membership.learners[0] === 3n))
    .toBe(true);
  const addresses = await addressesFor(3);
  await stopAll(hosts);

  const members = addresses.map(({ id, address }) => `${id}=${address}`);
  const move = (host: TestHost, list: readonly string[]) =>
    recover(host, "--confirm", "broker", "--members", list.join());
  expect((await move(byId(hosts, 1n), members.slice(0, 2))).notes).toMatch(/the members lack node 3/);
  for (const host of hosts) expect((await move(host, members)).status).toBe(0);

  const moved = await Promise.all(
    addresses.map((at) => restart({ at, dataDir: byId(hosts, at.id).dataDir })),
  );
  const last = byId(moved, 3n);
  expect(await Promise.all([afterWrite(last, 7), afterWrite(last, 8)])).toEqual(["1,2,3: 7+", "1,2: 8+"]);
});
