// Tests what operators see of a typed machine: the console, the log, versions, the state and metrics.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { defineMachine, embedRaftNode, type Machine, type Replica, startRaftHost } from "../../src/index.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import type { RunningProcess } from "../../src/server/embedded-node.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../cli/recorded-output.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TextStateMachine } from "../support/text-state-machine.js";
import { jobDatabase, jobMachine, jobNodeOptions } from "./jobs.js";
import { Topics } from "./services/own-service.js";

type Served = Pick<RunningProcess, "httpAddress">;

function request({ httpAddress }: Served, path: string, init?: RequestInit): Promise<Response> {
  return fetch(`http://127.0.0.1:${httpAddress?.port}${path}`, init);
}

async function readState(node: Served, query: object, headers: object = {}): Promise<unknown> {
  const init = {
    method: "POST",
    headers: { "content-type": "application/json", ...headers },
    body: JSON.stringify(query),
  };
  return (await request(node, "/raftnode.v1.RaftAdminService/ReadState", init)).json();
}

async function metricsOf(node: Served): Promise<string[]> {
  return (await (await request(node, "/metrics")).text()).split("\n");
}

async function statusOf(endpoint: string, ...flags: string[]): Promise<string> {
  return (
    await runInProcess("status", "--endpoints", endpoint, "--deadline-ms", "60000", ...flags)
  ).lines.join("\n");
}

test.each([
  [{}, 200],
  [{ listen: false }, 200],
  [{ console: "off" }, 404],
] as const)("with the options %j, a request for the console gets status %d", async (options, status) => {
  await using node = await embedRaftNode({ ...(await jobNodeOptions()), ...options });
  expect((await request(node, "/")).status).toBe(status);
});

test("metrics and the log show each command by name", async () => {
  const options = await jobNodeOptions();
  await using node = await embedRaftNode(options);
  expect(await metricsOf(node)).toContain('raftnode_machine_commands_total{command="add"} 0');
  const job = { id: 7n, title: "a\u009b" };
  await node.commands.add(job, { idempotencyKey: "once" });
  await node.commands.add(job, { idempotencyKey: "once" });
  await expect(node.commands.add(job)).rejects.toThrow("alreadyExists");
  await expect(node.commands.broken({ addresses: [{ id: 3n, address: "a:1" }] })).rejects.toThrow("broken");
  expect(await metricsOf(node)).toEqual(
    expect.arrayContaining([
      'raftnode_machine_commands_total{command="add"} 2',
      'raftnode_machine_command_rejections_total{command="add"} 1',
      'raftnode_machine_command_failures_total{command="broken"} 1',
      'raftnode_machine_command_duration_seconds_count{command="add"} 2',
    ]),
  );
  await node.close();
  const dump = (await runInProcess("log", "dump", options.dataDir)).lines.join("\n");
  expect(dump).toContain("enable version 2 of the machine");
  expect(dump).toContain('add({id: 7n, title: "a\\u009b"}) with idempotency key once');
  expect(dump).toContain('broken(protobuf {"1": {"1": 3, "2": "a:1"}})');
  expect(dump).not.toContain("not decodable");
  const { lines } = await runInProcess("log", "dump", options.dataDir, "--json");
  expect(lines.map((line) => JSON.parse(line))).toContainEqual(
    expect.objectContaining({ command: "add", input: '{id: 7n, title: "a\\u009b"}' }),
  );
});

test("the log of a database shows each command with its outcome and its rows", async () => {
  const options = await jobNodeOptions();
  await using node = await embedRaftNode({ ...options, machine: jobDatabase(), logger: SILENT });
  for (const id of [1n, 2n, 3n, 4n]) await node.commands.add({ id, title: "a\u009b" });
  await expect(node.commands.add({ id: 1n, title: "" })).rejects.toThrow("alreadyExists");
  await expect(node.commands.broken()).rejects.toThrow("JSON");
  await node.commands.clear();
  await node.close();
  const dump = (await runInProcess("log", "dump", options.dataDir)).lines.join("\n");
  expect(dump).toContain(
    'add({id: 4n, title: "a\\u009b"}) succeeded; put jobs ["mail", 4n] = {title: "a\\u009b"}',
  );
  expect(dump).toContain('add({id: 1n, title: ""}) rejected: ["alreadyExists"');
  expect(dump).toMatch(/broken\(\) failed: ".*JSON/);
  expect(dump).toMatch(/clear\(\) succeeded: 4; delete jobs \["mail", 1n\];.*; 1 more row/);
  expect(dump).not.toContain("not decodable");
  const { lines } = await runInProcess("log", "dump", options.dataDir, "--json");
  const rows = [{ table: "jobs", key: '["mail",1n]', deleted: false, value: '{title: "a\\u009b"}' }];
  expect(lines.map((line) => JSON.parse(line))).toContainEqual(
    expect.objectContaining({ command: "add", outcome: "succeeded", rows }),
  );
});

test("status shows a version that waits for an absent member as not enabled", async () => {
  const members = await addressesFor(2);
  const listen = members[0].address;
  await using _node = await embedRaftNode({ ...(await jobNodeOptions()), members, listen });
  expect(await statusOf(listen)).toMatch(/machine +enabled\n.* 2 +1$/m);
  expect(await statusOf(listen, "--json")).toMatch(/"machineVersion":2,"enabledMachineVersion":1/);
});

test("only administrators read the state", async () => {
  const tokens = (["admin", "client", "metrics", "peer"] as const).map((role) => createToken(role, [role]));
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, tokens.flatMap(tokenLines).join("\n"), { mode: 0o600 });
  await using node = await embedRaftNode({ ...(await jobNodeOptions()), access: { tokensFile } });
  const responses = tokens.map(({ token }) => readState(node, {}, { authorization: `Bearer ${token}` }));
  const denied = { code: "permission_denied" };
  expect(await Promise.all(responses)).toMatchObject([
    { rows: [{ key: "jobs", type: "table" }] },
    denied,
    denied,
    denied,
  ]);
  expect(await readState(node, {})).toMatchObject({ code: "unauthenticated" });
});

test.each<[string, Machine]>([
  ["durable machine", jobMachine],
  ["database", jobDatabase()],
])("a table of a %s is paged by key, and an invalid key leaves the node running", async (_, machine) => {
  await using node = await embedRaftNode({ ...(await jobNodeOptions()), machine });
  for (const start of ["null", "x".repeat(2_000), "x".repeat(9_000), "[[]]"])
    expect(await readState(node, { path: ["jobs"], start })).toMatchObject({ code: "invalid_argument" });
  for (const id of [1n, 2n, 10n]) await node.commands["add"]?.({ id, title: `job ${id}` });
  expect(await readState(node, { path: ["jobs"], start: '["mail",2n]', limit: 1 })).toMatchObject({
    rows: [{ key: '["mail",2n]', preview: '{title: "job 2"}' }],
    next: '["mail",10n]',
  });
});

test("a host reports its machine, and counts commands and calls for as long as a group has them", async () => {
  const { members, callBudget, ...options } = await jobNodeOptions();
  await using host = await startRaftHost({
    ...options,
    access: { anonymous: true },
    group: () => ({ callBudget, routes: () => (router) => router.service(Topics, { create: () => ({}) }) }),
  });
  for (const id of [1n, 2n]) {
    await (await host.createGroup({ id, members })).commands.add({ id, title: "" });
    const headers = { "content-type": "application/json", "raft-group": `${id}` };
    await request(host, "/topics.Topics/Create", { method: "POST", headers, body: '""' });
  }
  expect(await readState(host, { path: ["jobs"] }, { "raft-group": "2" })).toMatchObject({
    rows: [{ key: '["mail",2n]' }],
  });
  expect(await statusOf(options.listen)).toMatch(/machine +enabled\n.* 2 +2$/m);
  await host.removeGroup(1);
  const counted = async (): Promise<string[]> =>
    (await metricsOf(host)).filter((line) => /_(commands|calls)_total.*"(add|Create)"/.test(line));
  expect(await counted()).toEqual([
    'raftnode_machine_commands_total{command="add"} 2',
    'raftnode_rpc_calls_total{service="topics.Topics",method="Create"} 2',
  ]);
  await host.removeGroup(2);
  expect(await counted()).toEqual([]);
});

test.each([
  ["one group", "a typed machine"],
  ["many groups", "a typed machine"],
  ["one group", "a state machine of the user"],
  ["many groups", "a state machine of the user"],
])("doctor and the metrics show a failing leader task, with %s and %s", async (kind, machineKind) => {
  const { members, callBudget, machine, ...options } = await jobNodeOptions();
  const onOpen = (replica: Pick<Replica, "whileLeader">): void =>
    void replica.whileLeader(() => Promise.reject(new Error("no database")));
  const own = { stateMachine: () => new TextStateMachine(), onOpen };
  const startTyped = () =>
    kind === "one group"
      ? embedRaftNode({ ...options, members, machine, onOpen })
      : startRaftHost({ ...options, machine, group: () => ({ onOpen }) });
  const startOwn = () =>
    kind === "one group"
      ? embedRaftNode({ ...options, members, ...own })
      : startRaftHost({ ...options, group: () => own });
  await using node = await (machineKind === "a typed machine" ? startTyped() : startOwn());
  if ("createGroup" in node) await node.createGroup({ id: 1, members });
  await expect.poll(() => metricsOf(node)).toContain("raftnode_machine_leader_tasks_failing 1");
  expect((await metricsOf(node)).join("\n")).toMatch(/^raftnode_machine_leader_task_failures_total [1-9]/m);
  const { lines } = await runInProcess("doctor", "--endpoints", options.listen, "--deadline-ms", "60000");
  expect(lines.join("\n")).toContain("1 failing whileLeader task");
});

test.each(["one group", "many groups"])("doctor warns while snapshots fail, with %s", async (kind) => {
  let isBroken = true;
  const machine = defineMachine({
    initial: {},
    commands: { touch: { apply() {} } },
    snapshot: (state) => (isBroken ? /x/ : state),
  });
  const { members, id, clusterId, dataDir, listen } = await jobNodeOptions();
  const options = { id, clusterId, dataDir, listen, machine, logger: SILENT };
  await using node = await (kind === "one group"
    ? embedRaftNode({ ...options, members })
    : startRaftHost(options));
  const replica = "createGroup" in node ? await node.createGroup({ id: 1, members }) : node;
  await replica.commands.touch(undefined, { deadlineMs: 60_000 });
  const doctor = async (): Promise<string> =>
    (await runInProcess("doctor", "--endpoints", listen, "--deadline-ms", "60000")).lines.join("\n");
  await expect(replica.node.takeSnapshot()).rejects.toThrow();
  expect(await doctor()).toMatch(/^warning.*could not create a snapshot: an instance of RegExp/m);
  isBroken = false;
  await replica.node.takeSnapshot();
  expect(await doctor()).not.toContain("could not create a snapshot");
});
