// Commands that change all groups of a process, with real LMDB and local HTTP/2.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { expect, test } from "vitest";
import { runHostOperation } from "../../../src/admin/hosts/executor.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { damaged } from "../../raft/storage/stored-records.js";
import { gate } from "../../support/gate.js";
import { addressesFor, type TestAddress } from "../../support/nodes.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import {
  byId,
  createEverywhere,
  leaderOf,
  SHARD,
  start,
  startHosts,
  type TestHost,
  textOf,
} from "./hosts.js";

const GROUPS = [1, 2, 3];
const FAST = { ...SHARD, tickIntervalMs: 50 };

function startAt(at: TestAddress, dataDir?: string, zone?: string): Promise<TestHost> {
  return start(at, dataDir, () => FAST, { balanceLeaders: false, zone });
}

/** Starts three processes with all groups, and reserves a spare address. */
async function cluster(zones: readonly string[] = []) {
  const addresses = await addressesFor(4);
  const hosts = await Promise.all(addresses.slice(0, 3).map((at, nth) => startAt(at, undefined, zones[nth])));
  const first = byId(hosts, 1n);
  await Promise.all(GROUPS.map((id) => createEverywhere(hosts, id)));
  const writeAll = (text: string) =>
    Promise.all(GROUPS.map((id) => first.host.group(id)?.write(`${text} ${id};`)));
  await writeAll("written to");
  const run = async (...args: readonly string[]) => {
    const { status, lines, notes } = await runInProcess(...args, "--endpoints", first.at.address);
    return { status, says: [...lines, notes].join("\n") };
  };
  /** Retries as an operator would, because an election may be in progress. */
  const repeat = (...args: readonly string[]) => expect.poll(() => run(...args)).toMatchObject({ status: 0 });
  return { hosts, first, third: byId(hosts, 3n), spare: addresses[3]?.address ?? "", run, repeat, writeAll };
}

function readAll({ host }: TestHost): Promise<unknown[]> {
  return Promise.all(GROUPS.map((id) => host.group(id)?.read(textOf)));
}

const WRITTEN = GROUPS.map((id) => `written to ${id};`);

test("replaces a lost process in all its groups, resuming a partial replacement", async () => {
  const { first, third, spare, run, repeat } = await cluster();
  await third.host.close();
  const fresh = await startAt({ id: 4n, address: spare });
  const replace = ["member", "replace", "3", "--with", `4=${spare}`];
  expect((await run("doctor")).says).toContain("raft-node member replace 3 --with");
  await expect
    .poll(async () => (await run(...replace, "--dry-run")).says)
    .toMatch(
      /^scope: all groups\ngroups 1, 2, 3: replace voter 3 with node 4\n[\s\S]* 3 +3 +0\n +4 +0 +3\n0 groups changed\n$/,
    );
  expect(fresh.host.groups()).toEqual([]);

  await repeat("member", "add", "4", spare, "--group", "1");
  await expect.poll(async () => (await run(...replace)).says).toContain("keep its folder");
  expect(await readAll(fresh)).toEqual(WRITTEN);
  const members = () => first.host.groups().map(({ voters, learners }) => `${voters}|${learners}`);
  await expect.poll(members).toEqual(GROUPS.map(() => "1,2,4|"));
  await repeat("doctor");
});

test("doctor detects a moved process, and member update fixes all its groups", async () => {
  const { third, spare, run, repeat } = await cluster();
  await third.host.close();
  const moved = await startAt({ id: 3n, address: spare }, third.dataDir);
  const advice = `raft-node member update 3 ${spare}`;
  await expect.poll(async () => (await run("doctor")).says).toContain(advice);
  await repeat("member", "update", "3", spare, "--group", "1");
  await expect
    .poll(async () => (await run("doctor")).says)
    .toMatch(/problem +address +groups 2, 3: node 3 runs at/);

  await repeat("member", "update", "3", spare, "--parallel", "1");
  expect(await readAll(moved)).toEqual(WRITTEN);
  expect(moved.host.groups().map(({ addresses }) => addresses.get(3n))).toEqual(GROUPS.map(() => spare));
  await repeat("doctor");
});

test("rebuilds a replica with a damaged log and a deleted one in place", async () => {
  const { third, run, repeat } = await cluster();
  await readAll(third);
  await third.host.removeGroup(1);
  await third.host.close();
  const file = join(third.dataDir, "log", "raft.mdb");
  writeFileSync(file, damaged(readFileSync(file), Buffer.from("written to 2;")));
  const again = await startAt(third.at, third.dataDir);
  const doctor = async () => (await run("doctor")).says;
  await expect
    .poll(doctor)
    .toMatch(/group 2: failed on node 3[\s\S]*member rebuild 3`\n[\s\S]*member rebuild 3 --group 1/);

  await repeat("member", "rebuild", "3");
  await repeat("member", "rebuild", "3", "--group", "1");
  await again.host.close();
  const last = await startAt(third.at, third.dataDir);
  expect(await readAll(last)).toEqual(WRITTEN);
  expect(last.host.groups().map(({ voters }) => voters.join())).toEqual(GROUPS.map(() => "1,2,3"));
});

test("an added process is remembered, relieves a crowded zone, and can be drained and removed", async () => {
  const { first, spare, run, repeat } = await cluster(["a", "b", "b"]);
  const says = async (...args: readonly string[]) => (await run(...args)).says;
  expect(await run("member", "drain", "3")).toMatchObject({
    status: 1,
    says: expect.stringContaining("add a node first"),
  });
  expect(await says("member", "add", "4", spare)).toContain("node 4 cannot be reached");
  const fresh = await startAt({ id: 4n, address: spare }, undefined, "c");
  await repeat("member", "add", "4", spare);
  await repeat("member", "promote", "4");
  expect(fresh.host.groups()).toEqual([]);
  await first.host.close();
  await startAt(first.at, first.dataDir, "a");
  expect(await says("member", "list")).toMatch(/^ 4 +\S+ +c +active +0$/m);
  await expect
    .poll(() => says("doctor"))
    .toMatch(/groups 1, 2, 3: several voters are in zone b[^→]+→ separate them/);

  await repeat("member", "rebalance");
  expect(await readAll(fresh)).toEqual(WRITTEN);
  expect(await says("doctor")).not.toContain("zone");

  // The replicas return to the processes that have just deleted them.
  await repeat("member", "drain", "4");
  expect(fresh.host.groups()).toEqual([]);
  expect(existsSync(join(fresh.dataDir, "groups", "1"))).toBe(false);
  expect(await says("doctor")).toContain("node 4: it is drained");
  await expect.poll(() => says("member", "remove", "4")).toContain("stop it, and delete its folder");
  await fresh.host.close();
  await repeat("doctor");
  await repeat("compact", "--file");
});

test("doctor reports an interrupted operation, and a rerun completes it", async () => {
  const { first, third, spare, run, repeat } = await cluster();
  const options = { endpoints: [first.at.address], parallel: 1 };
  const { open, opened } = gate();
  const fresh = await start({ id: 4n, address: spare }, undefined, () => ({
    ...FAST,
    stateMachine: () => opened.then(() => new TextStateMachine()),
  }));
  await runHostOperation({ type: "add", id: 4, address: spare }, options);
  const interruption = new AbortController();
  const drain = runHostOperation({ type: "drain", id: 3 }, { ...options, signal: interruption.signal });
  const interrupted = expect(drain).rejects.toThrow("interrupted");
  await expect.poll(() => first.host.groups().some(({ learners }) => learners.includes(4n))).toBe(true);
  expect((await run("member", "rebalance")).says).toContain("`member drain 3` is in progress");
  interruption.abort(new Error("interrupted"));
  await interrupted;
  const { says } = await run("doctor");
  expect(says).toMatch(/stopped after 0 of 3 groups[^→]+→ resume it: `raft-node member drain 3/);
  expect(says).toContain("node 4 was added, but is still opening");

  open();
  await repeat("member", "drain", "3");
  expect(await readAll(fresh)).toEqual(WRITTEN);
  const members = () => first.host.groups().map(({ voters, learners }) => `${voters}|${learners}`);
  await expect.poll(members).toEqual(GROUPS.map(() => "1,2,4|"));
  expect(third.host.groups()).toEqual([]);
});

test("member set moves the replicas of all unlisted processes to the listed ones", async () => {
  const { first, third, spare, run, repeat } = await cluster();
  const fresh = await startAt({ id: 4n, address: spare });
  const set = ["member", "set", "1", `4=${spare}`];
  await expect.poll(async () => (await run(...set)).says).toContain(`${set.join(" ")} --shrink\``);
  expect((await run("member", "set", "1", "2", "4")).says).toContain("name it as 4=HOST:PORT");
  expect(await run(...set, "--learners", "2")).toMatchObject({ status: 2 });
  await repeat(...set, "--shrink", "--dry-run");
  expect(fresh.host.groups()).toEqual([]);

  await expect
    .poll(async () => (await run(...set, "--shrink")).says)
    .toContain("each of nodes 2, 3 is removed from all groups");
  expect(await readAll(fresh)).toEqual(WRITTEN);
  await expect
    .poll(() => first.host.groups().map(({ voters }) => voters.join()))
    .toEqual(GROUPS.map(() => "1,4"));
  expect(third.host.groups()).toEqual([]);
  expect(await run(...set)).toMatchObject({ status: 0, says: expect.stringMatching(/^0 groups changed/m) });
});

test("member init introduces empty processes, and starts the groups that wait on all of them", async () => {
  const hosts = await Promise.all((await addressesFor(3)).map((at) => startAt(at)));
  const { host } = byId(hosts, 3n);
  await Promise.all(hosts.map((each) => each.host.createGroup({ id: 1 })));
  await host.createGroup({ id: 2 });
  const init = ["member", "init", ...hosts.map(({ at }) => `${at.id}=${at.address}`)];
  expect((await runInProcess(...init)).lines[1]).toBe("group 1: start with the voters 1, 2, 3");
  await expect.poll(() => host.groups().map(({ voters }) => voters.join())).toEqual(["1,2,3", ""]);
  await host.group(1)?.write("started");
  expect((await host.createGroup({ id: 3, replicas: 3 })).members).toHaveLength(3);

  expect(await runInProcess(...init)).toMatchObject({ status: 0 });
  expect((await runInProcess(...init.slice(0, -1))).notes).toContain("already form a cluster with node 3");
});

test("leader transfer moves the leaders of all groups to a process, or away from it", async () => {
  const { first, third, run, repeat } = await cluster();
  await (await first.host.createGroup({ id: 4, members: [first.at] })).write("alone");
  const led = ({ host }: TestHost) =>
    host.groups().flatMap(({ id, isLeader }) => (isLeader ? Number(id) : []));
  const ledAfter = (...args: readonly string[]) =>
    expect.poll(() => run("leader", "transfer", ...args).then(({ status }) => [status, led(third)]));
  await ledAfter("3").toEqual([0, GROUPS]);
  await repeat("leader", "transfer", "--from", "3", "--dry-run");
  await ledAfter("--from", "3").toEqual([0, []]);

  await third.host.removeGroup(1);
  await ledAfter("3").toEqual([1, [2, 3]]);
  expect((await run("leader", "transfer", "3")).says).toContain("group 1: node 3 has no running replica");
  expect((await run("leader", "transfer", "9")).says).toContain("node 9 is not a member");
});

test("leader transfer moves only group 0 where it exists, unless --from is given", async () => {
  const { hosts, third, run } = await cluster();
  await createEverywhere(hosts, 0);
  await third.host.group(0)?.write("started");
  const led = () => third.host.groups().flatMap(({ id, isLeader }) => (isLeader ? Number(id) : []));
  const away = () => run("leader", "transfer", "--from", "3");
  const awayAndBack = async () => {
    await away();
    return [(await run("leader", "transfer", "3")).says, led()];
  };
  await expect
    .poll(awayAndBack)
    .toEqual([expect.stringMatching(/^scope: group 0 alone.*\nnode 3 leads/), [0]]);
  await expect.poll(() => away().then(led)).toEqual([]);
});

test("commands for the key-value store explain that a host does not serve it", async () => {
  const { at } = byId(await startHosts(1), 1n);
  for (const command of [["bench"], ["put", "key", "value"], ["get", "key"]]) {
    expect(await runInProcess(...command, "--endpoints", at.address)).toMatchObject({
      status: 1,
      notes: expect.stringContaining("does not serve the built-in key-value store"),
    });
  }
});

test("removing a process from one group deletes only that replica", async () => {
  const { third, run } = await cluster();
  await expect
    .poll(async () => (await run("member", "remove", "3", "--group", "2")).says)
    .toContain("node 3 keeps its other groups, and its data of group 2 is deleted");
  expect(third.host.groups().map(({ id }) => id)).toEqual([1n, 3n]);
});

test("removal warns about a replica that began differently, and keeps it", async () => {
  const { first, third, run } = await cluster();
  await third.host.createGroup({ id: 9, members: [third.at] });
  await first.host.createGroup({ id: 9, members: [first.at] });
  // The higher term makes this side the group that the operation sees.
  await first.host.close();
  const again = await startAt(first.at, first.dataDir);
  await again.host.group(9)?.write("other");
  await expect
    .poll(async () => (await run("member", "remove", "3", "--shrink")).says)
    .toMatch(/keep its folder.*group 9/);
  expect(third.host.groups().map(({ id }) => id)).toEqual([9n]);
});

test("member add reactivates a drained process of a cluster with a group 0", async () => {
  const { hosts, spare, run, repeat } = await cluster();
  await startAt({ id: 4n, address: spare });
  await repeat("member", "add", "4", spare);
  await createEverywhere(hosts, 0);
  await repeat("member", "drain", "4");
  expect((await run("doctor")).says).toContain("node 4: it is drained");
  await repeat("member", "add", "4", spare);
  expect((await run("doctor")).says).not.toContain("drained");
});

test("a node that was added takes over group 0, and the JSON of a removal names its members", async () => {
  const { hosts, first, third, spare, run, repeat } = await cluster();
  await createEverywhere(hosts, 0);
  await third.host.group(0)?.write("started");
  await expect.poll(async () => (await run("member", "remove", "3")).says).toContain("remove 3 --shrink");
  await startAt({ id: 4n, address: spare });
  await repeat("member", "add", "4", spare);
  await repeat("member", "drain", "3");
  expect((await run("compact")).says).toMatch(/^scope: group 0 alone/);
  const firstIndex = () => first.host.group(1)?.node.status().firstIndex ?? 0n;
  await first.host.group(1)?.read((state) => {
    state.durableIndex = state.appliedIndex;
  });
  const before = firstIndex();
  await repeat("compact", "--all-groups");
  expect(firstIndex()).toBeGreaterThan(before);

  const lastLine = async () =>
    JSON.parse((await run("member", "remove", "3", "--json")).says.trim().split("\n").at(-1) ?? "");
  const members = ["1", "2", "4"].map((id) => ({ id, learner: false }));
  await expect
    .poll(lastLine)
    .toMatchObject({ members, joint: false, index: expect.any(String), remaining: 0 });
});

test("a removal does not succeed while the node may share unseen groups with another silent node", async () => {
  const { hosts, spare, repeat } = await cluster();
  await startAt({ id: 4n, address: spare });
  await repeat("member", "add", "4", spare);
  await Promise.all(hosts.map(({ host }) => host.close()));
  expect(await runInProcess("member", "remove", "3", "-e", spare)).toMatchObject({
    status: 1,
    notes: expect.stringContaining("nodes 3 and 1 do not respond"),
  });
});

test("a drain succeeds although a group is deleted while it moves", async () => {
  const { first, third, spare, repeat } = await cluster();
  await startAt({ id: 4n, address: spare });
  await repeat("member", "add", "4", spare);
  let deletion: Promise<unknown> | undefined;
  const onPlan = (): void => {
    deletion ??= first.host.deleteGroup(3);
  };
  const options = { endpoints: [first.at.address], parallel: 1, onPlan };
  const { problems } = await runHostOperation({ type: "drain", id: 3 }, options);
  await deletion;
  expect(problems.filter(({ group }) => group === 3n)).toEqual([]);
  await repeat("member", "drain", "3");
  expect(third.host.groups()).toEqual([]);
});

/**
 * Restarts the second of three processes, which has applied its removal from group 0. Returns undefined if a peer's rejection
 * has told it first, which is reported in another way.
 */
async function restartOutsideGroup0() {
  const addresses = await addressesFor(3);
  const logged: string[] = [];
  const record = (fields: object, message: string): void => {
    logged.push(`${inspect(fields)} ${message}`);
  };
  const logger = { debug: () => {}, info: record, warn: record, error: record };
  const hosts = await Promise.all(addresses.map((at) => start(at, undefined, () => FAST, { logger })));
  const [first, second, third] = [byId(hosts, 1n), byId(hosts, 2n), byId(hosts, 3n)];
  await createEverywhere([first, second], 0);
  await first.host.group(0)?.write("started");
  await second.host.createGroup({ id: 1, members: [second.at] });
  const repeat = (...args: readonly string[]) =>
    expect.poll(() => runInProcess("member", ...args, "-e", second.at.address)).toMatchObject({ status: 0 });
  await repeat("remove", "2", "--group", "0");
  await expect.poll(() => second.host.groups()[0]?.state).toBe("removed");
  await second.host.close();
  const again = await start(second.at, second.dataDir, () => FAST, { logger, peers: [first.at] });
  const wasRejected = logged.some((line) => line.includes("while it was down or unreachable"));
  return wasRejected ? undefined : { again, third, logged, repeat };
}

test("a process that has left group 0 adds a newer one to another group, and is not told to stop", async () => {
  let restarted = await restartOutsideGroup0();
  while (restarted === undefined) restarted = await restartOutsideGroup0();
  const { again, third, logged, repeat } = restarted;
  // The endpoint no longer has the group, so the command must find it.
  await repeat("add", "3", third.at.address, "--group", "0");
  await expect.poll(() => third.host.groups()[0]?.learners).toEqual([3n]);

  await again.host.group(1)?.write("kept");
  await repeat("add", "3", third.at.address, "--group", "1");
  await expect.poll(() => third.host.group(1)?.stateMachine.text).toBe("kept");
  expect(logged.filter((line) => /stop it|not start again/.test(line))).toEqual([]);
});

/** Starts three processes, of which the third has left group 0 and was restarted. */
async function afterLeavingGroup0(groups: readonly number[]) {
  const addresses = await addressesFor(4);
  const hosts = await Promise.all(addresses.slice(0, 3).map((at) => startAt(at)));
  const first = byId(hosts, 1n);
  let third = byId(hosts, 3n);
  for (const id of groups) await (await createEverywhere(hosts, id))[2]?.write("started");
  const run = async (...args: readonly string[]) => {
    const { status, lines, notes } = await runInProcess(
      ...args,
      "-e",
      `${first.at.address},${third.at.address}`,
    );
    return `${status}: ${[...lines, notes].join("\n")}`;
  };
  const repeat = (...args: readonly string[]) => expect.poll(() => run(...args)).toMatch(/^0/);
  for (;;) {
    // An attempt that has failed may still have taken effect.
    await expect
      .poll(() => run("member", "remove", "3", "--group", "0"))
      .toMatch(/^0|node 3 is not a member/);
    await expect.poll(() => third.host.groups()[0]?.state).toBe("removed");
    await third.host.close();
    third = await startAt(third.at, third.dataDir);
    if (third.host.groups()[0]?.voters.length === 0) break;
    // It was only told of its removal, so its replica still runs. No leader sends it the entry any more, unless it returns.
    await repeat("member", "add", "3", third.at.address, "--group", "0");
  }
  return { hosts, first, third, spare: addresses[3]?.address ?? "", run, repeat };
}

test("no command returns a process to group 0, but one that is sent there finds the group", async () => {
  const { first, third, spare, run, repeat } = await afterLeavingGroup0([0]);
  const { address } = third.at;
  const runAtFirst = async (...args: readonly string[]) => {
    const { status, lines, notes } = await runInProcess("member", ...args, "-e", first.at.address);
    return `${status}: ${[...lines, notes].join("\n")}`;
  };
  // The members forget a removed node after an election timeout.
  await expect
    .poll(() => runAtFirst("list", "--all-groups"))
    .toSatisfy((says: string) => says.startsWith("0") && !says.includes(address));
  for (const args of [
    ["add", "3", address],
    ["add", "3", address, "--group", "0"],
    ["replace", "2", "--with", `3=${address}`, "--group", "0"],
    ["set", "1", "2", "--learners", `3=${address}`],
  ]) {
    const refusal = /^1: .*node 3 has left group 0.*add 3 \S+ --all-groups/s;
    expect(await runAtFirst(...args)).toMatch(refusal);
    expect(await run("member", ...args)).toMatch(refusal);
  }
  await expect
    .poll(() => runAtFirst("replace", "2", "--with", `3=${address}`, "--dry-run"))
    .toMatch(/^1: .*node 3 left group 0/s);
  await repeat("member", "add", "3", address, "--all-groups");
  expect(first.host.groups()[0]?.learners).toEqual([]);
  await startAt({ id: 4n, address: spare });
  await expect
    .poll(() => runInProcess("member", "add", "4", spare, "-e", address))
    .toMatchObject({ status: 0 });
  await expect.poll(() => first.host.groups()[0]?.learners).toEqual([4n]);
});

test.for([[0], [0, 1]])(
  "a learner that cannot return to group 0 blocks no operation, and doctor says how to remove it (%#)",
  async (groups) => {
    const { hosts, first, third, spare, run, repeat } = await afterLeavingGroup0(groups);
    const leader = await leaderOf(hosts.slice(0, 2), 0);
    await leader.node.addLearner(3n, third.at.address);
    await expect
      .poll(() => run("doctor"))
      .toMatch(/^1: .*node 3 .*cannot return.*member remove 3 --group 0/s);
    await startAt({ id: 4n, address: spare });
    await repeat("member", "add", "4", spare, "--all-groups");
    await repeat("member", "rebalance", "--replicas", "3");
    await repeat("member", "remove", "3", "--group", "0");
    await expect.poll(() => first.host.groups()[0]).toMatchObject({ voters: [1n, 2n, 4n], learners: [] });
    await repeat("doctor");
  },
);
