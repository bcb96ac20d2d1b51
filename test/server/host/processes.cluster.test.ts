// Multi-group processes as a whole: what one reports about the others, requests without a group, and errors at startup. These
// tests use real LMDB and local HTTP/2.

import { readFileSync } from "node:fs";
import type { DescMethod, DescMethodStreaming, DescMethodUnary } from "@bufbuild/protobuf";
import { createClient, type Transport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { AccessService } from "../../../src/gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { defineDatabase, type MachineGroup, table } from "../../../src/index.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { GROUP_HEADER } from "../../../src/raft/transport/headers.js";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import { LeaderBalance } from "../../../src/server/host/groups/leader-balance.js";
import { DuplicateNodeDetector } from "../../../src/server/process/peers/host-network.js";
import type { RaftHostOptions } from "../../../src/start/raft-host.js";
import { startRaftHost } from "../../../src/start/start-raft-host.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { PROTOCOLS, transportTo } from "../../support/calls.js";
import { addressesFor, startHost, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const SHARD: GroupOptions<TextStateMachine> = { stateMachine: () => new TextStateMachine() };

async function start(at: TestAddress, options: Partial<RaftHostOptions<TextStateMachine>> = {}) {
  return { at, host: await startHost(at, { clusterId: "broker", group: () => SHARD, ...options }) };
}

async function startTwo(options: Partial<RaftHostOptions<TextStateMachine>> = {}) {
  const [one, two] = await Promise.all((await addressesFor(2)).map((at) => start(at, options)));
  if (one === undefined || two === undefined) throw new Error("two were made");
  return [one, two] as const;
}

const isUnary = (method: DescMethod): method is DescMethodUnary => method.methodKind === "unary";
const isStreaming = (method: DescMethod): method is DescMethodStreaming => !isUnary(method);

/** Returns the reason for which an empty request is rejected, or "served". */
async function outcomeOf(transport: Transport, method: DescMethod): Promise<string | undefined> {
  try {
    if (isUnary(method)) await transport.unary(method, undefined, 10_000, undefined, {});
    if (isStreaming(method)) {
      const requests = async function* () {
        yield {};
      };
      const { message } = await transport.stream(method, undefined, 10_000, undefined, requests());
      for await (const _ of message) break;
    }
    return "served";
  } catch (error) {
    return errorDetail(error)?.reason ?? String(error);
  }
}

test("a process reports other processes' failed groups and which ones do not respond", async () => {
  const [one, two] = await startTwo();
  for (const { host } of [one, two]) await host.createGroup({ id: 1, members: [one.at, two.at] });
  for (const id of [2, 3]) await two.host.createGroup({ id, members: [two.at] });
  two.host.group(3)?.node.fail(new Error("poisoned"));
  await expect.poll(() => two.host.groups()[2]?.state).toBe("failed");
  const operators = createClient(RaftHostService, transportTo(one.at));
  await expect
    .poll(async () => (await operators.groups({ allProcesses: true, unhealthy: true })).groups)
    .toMatchObject([{ id: 3n, processId: 2n }]);
  const rest = await operators.groups({ allProcesses: true, fromId: 2n });
  expect(rest.groups).toMatchObject([{ id: 2n }, { id: 3n, problem: "poisoned" }]);
  expect(rest.silentProcesses).toEqual([]);

  const problems = async () => (await operators.processes({})).processes.map(({ problem }) => problem);
  const { address } = two.at;
  await one.host.createGroup({ id: 4, members: [one.at, { id: 9n, address }] });
  expect(await problems()).toEqual(["", "", `node 2 responds at ${address}`]);
  await two.host.close();
  const silent = expect.stringContaining(address);
  expect(await problems()).toEqual(["", silent, silent]);
  const left = await operators.groups({ allProcesses: true });
  expect(left.groups).toMatchObject([1n, 4n].map((id) => ({ id, processId: 1n })));
  expect(left.silentProcesses).toEqual([2n, 9n]);
});

test("a process names the new address of another only while that one responds there", async () => {
  const [first, former, current] = await addressesFor(3);
  const dataDir = temporaryFolder();
  const [one, two] = await Promise.all([start(first), start(former, { dataDir })]);
  for (const { host } of [one, two]) await host.createGroup({ id: 1, members: [first, former] });
  await two.host.group(1)?.write("x", { deadlineMs: 60_000 });
  await two.host.close();
  const moved = await start({ ...current, id: former.id }, { dataDir, advertise: current.address });
  const operators = createClient(RaftHostService, transportTo(first));
  const newAddress = async () => (await operators.processes({})).processes[1]?.advertisedAddress;
  await expect.poll(newAddress).toBe(current.address);
  await moved.host.close();
  expect(await newAddress()).toBe("");
});

test("a process reports the same facts about itself with or without a group", async () => {
  const [one, two] = await startTwo({ log: { space: { quotaBytes: 5_000_000_000 } } });
  const seen = vi.spyOn(DuplicateNodeDetector.prototype, "isNewest");
  const twice = vi.spyOn(DuplicateNodeDetector.prototype, "members", "get").mockReturnValue([9n]);
  onTestFinished(() => {
    seen.mockRestore();
    twice.mockRestore();
  });
  for (const { host } of [one, two]) await host.createGroup({ id: 7, members: [one.at, two.at] });
  await one.host.group(7)?.write("word", { deadlineMs: 20_000 });
  const metrics = createClient(RaftMetricsService, transportTo(one.at));
  const { version } = JSON.parse(readFileSync(new URL("../../../package.json", import.meta.url), "utf8"));
  const [own, ofGroup] = [
    await metrics.metrics({}),
    await metrics.metrics({}, { headers: { [GROUP_HEADER]: "7" } }),
  ];
  for (const reported of [own, ofGroup]) {
    expect(reported).toMatchObject({
      id: 1n,
      clusterId: "broker",
      version,
      incarnation: own.incarnation,
      duplicateNodes: [9n],
      outOfSpace: false,
      usage: { logQuotaBytes: 5_000_000_000n },
    });
  }
  // Peers see the same incarnation.
  expect(seen.mock.calls).toContainEqual([1n, own.incarnation]);
});

test("a process reports its address from its groups, unless advertise is set", async () => {
  const [at] = await addressesFor(1);
  // This address is never dialled, because the group has no other member.
  const member = { id: at.id, address: "localhost:7001" };
  for (const advertise of [undefined, "localhost:7002"]) {
    const { host } = await start(at, { advertise });
    const operators = createClient(RaftHostService, transportTo(at));
    const named = async () => (await operators.processes({})).processes.map(({ address }) => address);
    expect(await named()).toEqual([advertise ?? at.address]);
    await host.createGroup({ id: 7, members: [member] });
    expect(await named()).toEqual([advertise ?? member.address]);
    await host.close();
  }
});

test("a group's failing routes are logged, and its other services still respond", async () => {
  const [at] = await addressesFor(1);
  const logger = new RecordingLogger();
  const fail = (): never => {
    throw new Error("a mistake of the program");
  };
  const group = (id: bigint) => ({ ...SHARD, routes: id === 7n ? fail : () => fail });
  const { host } = await start(at, { logger, group });
  const metrics = createClient(RaftMetricsService, transportTo(at));
  for (const id of [7, 8]) {
    await host.createGroup({ id, members: [at] });
    const headers = { [GROUP_HEADER]: String(id) };
    expect((await metrics.metrics({}, { headers })).membership?.members).toMatchObject([{ id: at.id }]);
  }
  const logged = logger.lines.filter(({ message }) => message.includes("routes"));
  expect(logged).toMatchObject(["7", "8"].map((group) => ({ level: "error", fields: { group } })));
});

test("typed groups keep their own options if the program reuses one object for them", async () => {
  const [at] = await addressesFor(1);
  const shared = { machine: defineDatabase({ tables: { rows: table<string, string>() }, commands: {} }) };
  const opened = new Map<bigint, bigint>();
  const group = (id: bigint) =>
    Object.assign(shared, {
      onOpen: ({ groupId }: Pick<MachineGroup, "groupId">) => void opened.set(groupId, id),
    });
  const options: object = { group };
  const { host } = await start(at, options);
  await Promise.all([7, 8].map((id) => host.createGroup({ id, members: [at] })));
  expect([opened.get(7n), opened.get(8n)]).toEqual([7n, 8n]);
});

test("without group 0, group requests that name no group fail with unknownGroup", async () => {
  const [at] = await addressesFor(1);
  await start(at);
  const responses: Record<string, string> = {
    metrics: "served",
    whoAmI: "served",
    compact: "served",
    // The log level is shared by all groups, and this program provides no way to change it.
    logLevel: "unsupported",
  };
  for (const protocol of PROTOCOLS) {
    const transport = transportTo(at, protocol);
    for (const service of [RaftMetricsService, RaftAdminService, AccessService]) {
      for (const method of service.methods) {
        const expected = responses[method.localName] ?? "unknownGroup";
        expect(await outcomeOf(transport, method), `${method.name} over ${protocol}`).toBe(expected);
      }
    }
  }
});

test("rejects invalid options for a process or a group", async () => {
  const [at] = await addressesFor(1);
  const { host } = await start(at, { group: () => ({ ...SHARD, raft: { electionTick: 1 } }) });
  const refused = { code: "invalidArgument", message: expect.stringContaining("electionTick") };
  await expect(host.createGroup({ id: 7, members: [at] })).rejects.toMatchObject(refused);
  expect(host.groups()).toEqual([]);
  await host.close();
  for (const [change, message] of [
    [{ group: SHARD }, "group must be a function that returns the options of a group"],
    [{ electionTimeoutMs: 0 }, "electionTimeoutMs must be greater than 0, got 0"],
  ] as const) {
    const options = Object.assign({ dataDir: temporaryFolder(), group: () => SHARD }, change);
    const common = { id: at.id, clusterId: "broker", listen: at.address };
    await expect(startRaftHost({ ...common, ...options })).rejects.toThrow(message);
  }
});

test("balances leaders unless balanceLeaders is false", async () => {
  const [at] = await addressesFor(1);
  const started = vi.spyOn(LeaderBalance.prototype, "start");
  onTestFinished(() => started.mockRestore());
  for (const balanceLeaders of [undefined, true, false]) {
    started.mockClear();
    const { host } = await start(at, { listen: "127.0.0.1:0", balanceLeaders });
    expect(started).toHaveBeenCalledTimes(balanceLeaders === false ? 0 : 1);
    await host.close();
  }
});
