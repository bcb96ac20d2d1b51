// Many groups in each of several processes share one listener, one log and one connection per peer. These tests use real LMDB and
// local HTTP/2.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { GroupState, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { GROUP_HEADER } from "../../../src/raft/transport/headers.js";
import { startRaftHost } from "../../../src/start/start-raft-host.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { transportTo } from "../../support/calls.js";
import { addressesFor, onceAllRespond, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { BlockedTextStateMachine } from "../../support/text-state-machine.js";
import {
  byId,
  createEverywhere,
  FailingTextStateMachine,
  leaderOf,
  membersOf,
  SHARD,
  start,
  startHosts,
  textOf,
} from "./hosts.js";

describe("many groups in three processes", () => {
  test("failing or removing a group leaves the others running, and a failed one reopens", async () => {
    const hosts = await startHosts(1);
    const { host } = byId(hosts, 1n);
    const [[good], [bad]] = await Promise.all([createEverywhere(hosts, 1), createEverywhere(hosts, 2)]);
    await bad?.write("fine");
    await expect(bad?.write("poison")).rejects.toThrow();
    await expect.poll(() => host.groups()[1]).toMatchObject({ id: 2n, state: "failed" });
    expect(host.groups()[1]?.error?.message).toContain("poisoned");
    const { result, index } = (await good?.write("still here")) ?? {};
    expect(result?.toString()).toBe("still here");
    await expect.poll(() => host.groups()[0]).toMatchObject({ commit: index, applied: index });
    await expect(host.createGroup({ id: 2 })).resolves.toMatchObject({ groupId: 2n });
    await host.removeGroup(1);
    const late = { code: "nodeStopped", mayBeApplied: false };
    await expect(good?.write("too late")).rejects.toMatchObject(late);
    await expect(good?.read(textOf)).rejects.toMatchObject(late);
  });
});

describe("operating many groups", () => {
  test("a restarted process is not ready until its groups have caught up", async () => {
    const [at] = await addressesFor(1);
    const { host, dataDir } = await start(at);
    await host.createGroup({ id: 1, members: [at] });
    await host.close();
    const words = new BlockedTextStateMachine();
    const again = await start(at, dataDir, () => ({ stateMachine: () => words }), { http: "127.0.0.1:0" });
    const { port } = again.host.httpAddress ?? {};
    const readyz = async () => (await fetch(`http://127.0.0.1:${port}/readyz?verbose`)).text();
    expect(await readyz()).toContain("[-] groups: 1 groups have not caught up");
    words.unblock();
    await expect.poll(readyz).toMatch(/\nready\n$/);
    const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
    expect(metrics).toContain("raftnode_server_running 1\n");
    expect(metrics).toContain("raftnode_server_out_of_space 0\n");
  });

  test("a restarted process is ready once it has the groups that were created meanwhile", async () => {
    const hosts = await startHosts(3);
    await createEverywhere(hosts, 1);
    await leaderOf(hosts, 1);
    const { at, dataDir, host } = byId(hosts, 3n);
    await expect.poll(() => host.group(1)?.node.leaderId).toBeDefined();
    await host.close();
    const others = hosts.slice(0, 2);
    const members = hosts.map((each) => each.at);
    await Promise.all(others.map((each) => each.host.createGroup({ id: 2, members })));
    await leaderOf(others, 2);
    const blocked = new BlockedTextStateMachine();
    const group = (id: bigint) => (id === 2n ? { stateMachine: () => blocked } : SHARD);
    const again = await start(at, dataDir, group, { http: "127.0.0.1:0" });
    const url = `http://127.0.0.1:${again.host.httpAddress?.port}/readyz?verbose`;
    const readyz = async () => (await fetch(url)).text();
    await again.host.group(1)?.node.leaderKnown({ deadlineMs: 20_000 });
    await again.host.group(1)?.node.readIndex({ deadlineMs: 20_000 });
    expect(await readyz()).toContain("[-] groups:");
    blocked.unblock();
    await expect.poll(readyz).toMatch(/\nready\n$/);
    expect(again.host.group(2)?.node.isMember).toBe(true);
  });

  test("any process reports all processes and groups, including unhealthy ones", async () => {
    const hosts = await startHosts(2);
    for (const id of [1, 2]) await createEverywhere(hosts, id);
    const leaders = [await leaderOf(hosts, 1), await leaderOf(hosts, 2)];
    const { at } = byId(hosts, 1n);
    const operators = createClient(RaftHostService, transportTo(at));
    const { processes } = await operators.processes({});
    const each = hosts.map(({ at: { id, address } }) => ({
      id,
      address,
      problem: "",
      groups: { running: 2 },
    }));
    expect(processes).toMatchObject(each);
    const { groups, nextId } = await operators.groups({ limit: 1, allProcesses: true });
    expect(groups).toMatchObject([1n, 2n].map((processId) => ({ id: 1n, processId, voters: [1n, 2n] })));
    expect(nextId).toBe(2n);

    const here = ["--endpoints", at.address];
    await expect(leaders[1]?.write("poison")).rejects.toThrow();
    const status = async () => (await runInProcess("status", ...here)).lines.join("\n");
    await expect.poll(status).toMatch(/and 1 is unhealthy.*\n.*\n2 [\s\S]*failed: .*poisoned/);
    const doctor = await runInProcess("doctor", ...here);
    expect(doctor.status).toBe(1);
    expect(doctor.lines.join("\n")).toMatch(/problem +failed +group 2: failed on node.*poisoned/);

    expect((await runInProcess("doctor", ...here, "--group", "1")).status).toBe(0);
    const folder = await runInProcess("doctor", byId(hosts, 1n).dataDir);
    expect(folder.lines.join("\n")).toContain(
      "log: the entries of 2 groups; all pages and checksums are correct",
    );

    const one = await runInProcess("status", ...here, "--group", "1", "--json");
    expect(one.lines.map((line) => JSON.parse(line).id)).toEqual(["1", "2"]);
    expect((await runInProcess("status", ...here, "--group", "2")).lines.join("\n")).toMatch(/ failed\n/);
    const watch = await runInProcess("status", ...here, "--watch");
    expect(watch).toMatchObject({ status: 2, notes: expect.stringContaining("select one to watch") });
    const none = await runInProcess("status", ...here, "--group", "3");
    expect(none).toMatchObject({ status: 1, notes: "error: there is no group 3 on the nodes 1, 2" });
  });

  test("commands change one group of many through any process", async () => {
    const hosts = await startHosts(2);
    await createEverywhere(hosts, 1);
    await createEverywhere(hosts.slice(0, 1), 2);
    const leader = await leaderOf(hosts, 1);
    const other = leader.node.id === 1n ? 2n : 1n;
    const run = (...args: readonly string[]) =>
      runInProcess(...args, "--endpoints", hosts.map(({ at }) => at.address).join(","));
    expect((await run("leader", "transfer", `${other}`, "--group", "1")).lines).toEqual([
      "scope: group 1",
      `node ${other} leads`,
    ]);
    const members = async (group: string) => {
      const { lines } = await run("member", "list", "--group", group, "--json");
      return JSON.parse(lines[0] ?? "").members.map(({ id }: { id: string }) => id);
    };
    expect(await members("1")).toEqual(["1", "2"]);
    expect(await members("2")).toEqual(["1"]);
    expect((await run("member", "list", "--group", "3")).notes).toContain("group 3 is not open here");
    expect((await run("member", "promote", "2", "--force")).notes).toContain(
      "apply to one group: add --group",
    );
    const { status, lines } = await run("leader", "balance", "--json");
    expect([status, lines.map((line) => JSON.parse(line).id)]).toEqual([0, ["1", "2"]]);
  });

  test("serves the console unless it is turned off", async () => {
    const [at] = await addressesFor(1);
    const common = {
      id: 1,
      clusterId: "broker",
      listen: at?.address ?? "",
      http: "127.0.0.1:0",
      group: () => SHARD,
    };
    const pageOf = async (options: object) => {
      const host = await startRaftHost({ ...common, dataDir: temporaryFolder(), ...options });
      const page = await fetch(`http://127.0.0.1:${host.httpAddress?.port}/`);
      await host.close();
      return page;
    };
    expect(await (await pageOf({})).text()).toContain("<html data-groups ");
    expect(await (await pageOf({ console: "read-only" })).text()).toContain(
      'data-mode="read-only" data-groups',
    );
    expect((await pageOf({ console: "off" })).status).toBe(404);
    await expect(pageOf({ console: "yes" })).rejects.toThrow('console must be on, read-only, off, got "yes"');
  });
});

test("a host opens embedRaftNode's data as group 0, next to other groups", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const embedded = await startNode(at, { ...SHARD, dataDir, clusterId: "broker", members: [at] });
  await embedded.write("from before");
  await embedded.close();

  const { host } = await start(at, dataDir);
  expect(await host.group(0)?.read(textOf)).toBe("from before");
  const other = await host.createGroup({ id: 1, members: [at] });
  await other.write("new");
  await host.group(0)?.write(", and now");
  await expect(host.removeGroup(0)).rejects.toThrow("group 0 cannot be removed");
  await host.close();
  const again = await start(at, dataDir);
  expect(await again.host.group(0)?.read(textOf)).toBe("from before, and now");
  expect(await again.host.group(1)?.read(textOf)).toBe("new");
});

describe("a group's lifecycle", () => {
  test("a leader adds a group to a process, and it cannot be recreated after removal", async () => {
    const hosts = await startHosts(4);
    const fourth = byId(hosts, 4n);
    await createEverywhere(hosts.slice(0, 3), 7);
    await byId(hosts, 1n).host.group(7)?.write("before");
    const leader = await leaderOf(hosts, 7);
    await leader.node.addLearner(fourth.at.id, fourth.at.address);
    await expect.poll(() => fourth.host.group(7)?.stateMachine.text).toBe("before");
    await onceAllRespond(() => leader.node.promote(4n));
    expect(await fourth.host.group(7)?.read(textOf)).toBe("before");

    const successor = await leaderOf(hosts, 7);
    await onceAllRespond(() => successor.node.removeNode(4n));
    await expect.poll(() => fourth.host.groups()).toMatchObject([{ id: 7n, state: "removed" }]);
    await fourth.host.close();
    const { host } = await start(fourth.at, fourth.dataDir);
    expect(host.groups()).toMatchObject([{ id: 7n, state: "removed" }]);
    // A concurrent close waits for the removal.
    await Promise.all([host.removeGroup(7), host.close()]);
    expect(existsSync(join(fourth.dataDir, "groups", "7"))).toBe(false);
    const again = await start(fourth.at, fourth.dataDir);
    expect(again.host.groups()).toEqual([]);
    await expect(again.host.createGroup({ id: 7 })).rejects.toMatchObject({ code: "removed" });
  });

  test("a group's initial state also reaches members that join later", async () => {
    const hosts = await startHosts(3);
    const shards = await createEverywhere(hosts.slice(0, 2), 8, "split off, ");
    expect((await shards[1]?.write("gone on"))?.result.toString()).toBe("split off, gone on");
    const third = byId(hosts, 3n);
    await (await leaderOf(hosts, 8)).node.addLearner(3n, third.at.address);
    await expect.poll(() => third.host.group(8)?.stateMachine.text).toBe("split off, gone on");
    const again = await createEverywhere(hosts.slice(0, 2), 8, "something else");
    expect(await again[0]?.read(textOf)).toBe("split off, gone on");
  });

  test("a process that has lost its data opens no group", async () => {
    const hosts = await startHosts(2);
    await createEverywhere(hosts, 7);
    await leaderOf(hosts, 7);
    const second = byId(hosts, 2n);
    await second.host.close();
    const { host: empty } = await start(second.at, temporaryFolder(), (_, host) => ({
      ...SHARD,
      stateMachine: async () => {
        await host.fatal;
        return new FailingTextStateMachine();
      },
    }));
    const opening = empty.createGroup({ id: 9, members: [second.at] });
    expect((await empty.fatal).message).toContain("another data folder");
    await opening;
    expect(empty.groups()).toMatchObject([{ id: 9n, state: "failed" }]);
    await expect(empty.createGroup({ id: 10, members: [second.at] })).rejects.toThrow("another data folder");
  });

  test("a group from a peer is accepted only if there is free space", async () => {
    const [one, two] = await addressesFor(2);
    let freeBytes = 0;
    const warnings: string[] = [];
    const full = await start(two, temporaryFolder(), () => SHARD, {
      log: { freeBytes: async () => freeBytes },
      logger: { ...SILENT, warn: (_, message) => warnings.push(message) },
    });
    const { host } = await start(one);
    const group = await host.createGroup({ id: 7, members: [one, two] });
    const diskFull = "rejected a new group from a peer: the disk is full";
    await expect.poll(() => warnings).toContain(diskFull);
    expect(full.host.groups()).toEqual([]);
    freeBytes = 2 ** 40;
    expect((await group.write("there is")).result.toString()).toBe("there is");
    expect(full.host.groups()).toMatchObject([{ id: 7n, state: "running" }]);
  });

  test("clients select a group with a header", async () => {
    const hosts = await startHosts(1);
    const { at } = byId(hosts, 1n);
    await createEverywhere(hosts, 9);
    await leaderOf(hosts, 9);
    const metrics = createClient(RaftMetricsService, transportTo(at));
    const named = (group: string) => ({ headers: { [GROUP_HEADER]: group } });
    expect(await metrics.metrics({}, named("9"))).toMatchObject({
      id: 1n,
      leaderId: 1n,
      clusterId: "broker",
    });
    await expect(metrics.metrics({}, named("10"))).rejects.toThrow("group 10 is not open here");
    expect(await metrics.metrics({})).toMatchObject({ id: 1n, leaderId: 0n, clusterId: "broker" });
    const operators = createClient(RaftHostService, transportTo(at));
    await createEverywhere(hosts, 10);
    const { groups, nextId } = await operators.groups({ limit: 1 });
    expect(groups).toMatchObject([{ id: 9n, state: GroupState.RUNNING, leaderId: 1n }]);
    expect(nextId).toBe(10n);
    expect((await operators.groups({ fromId: nextId })).groups).toMatchObject([{ id: 10n }]);
    expect(await operators.balanceLeaders({})).toMatchObject({ moved: 0, waiting: 0 });
  });

  const mistakes: readonly (readonly [change: Readonly<Record<string, unknown>>, message: string])[] = [
    [{ id: "7" }, 'id must be an integer, as in 1 or 1n, got "7"'],
    [{ id: -1 }, "id must be 0 or higher, got -1"],
    [{ members: [{ id: 2, address: "127.0.0.1:1" }] }, "members lists 2 but not this node, 1"],
    [{ members: undefined, state: Buffer.from("state") }, "group 7 has an initial state, but no members"],
  ];
  test.each(mistakes)("createGroup rejects %o", async (change, message) => {
    const hosts = await startHosts(1);
    const { host } = byId(hosts, 1n);
    const options = Object.assign({ id: 7, members: membersOf(hosts) }, change);
    await expect(host.createGroup(options)).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(message),
    });
    expect(host.groups()).toEqual([]);
  });
});
