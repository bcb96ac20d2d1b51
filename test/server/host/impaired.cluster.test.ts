// Replicas that cannot serve, in real hosts with real files: how they recover, and what operators see.

import { readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test, vi } from "vitest";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import type { GroupOptions } from "../../../src/server/group/group-options.js";
import type { RaftHost } from "../../../src/start/raft-host.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { gate } from "../../support/gate.js";
import { addressesFor, startHost, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

class Text {
  text = "";
  apply(command: Buffer): undefined {
    this.text += command.toString();
  }
  *contents(): Generator<[string, string]> {
    yield ["text", this.text];
  }
  snapshot(): string {
    return this.text;
  }
  restore(snapshot: Buffer): void {
    this.text = snapshot.toString();
  }
}

type Machine = MemoryStateMachine<Text>;

const PATIENT = { deadlineMs: 20_000 };
const WAIT = { timeout: 20_000 };
const INITIAL = "initial state;";

function start(
  at: TestAddress,
  dataDir: string,
  options: Partial<GroupOptions<Machine>> = {},
): Promise<RaftHost<Machine>> {
  return startHost<Machine>(at, {
    dataDir,
    clusterId: "impaired",
    group: () => ({ stateMachine: () => new MemoryStateMachine(new Text()), tickIntervalMs: 30, ...options }),
  });
}

function flipBit(file: string, at: number): void {
  const bytes = readFileSync(file);
  const position = at < 0 ? bytes.length + at : at;
  bytes.writeUInt8(bytes.readUInt8(position) ^ 1, position);
  writeFileSync(file, bytes);
}

const DAMAGES: readonly ((file: string) => void)[] = [
  (file) => flipBit(file, 0),
  (file) => flipBit(file, -20),
  (file) => truncateSync(file, 5),
  (file) => rmSync(file),
];

test("replicas with a damaged, truncated or missing snapshot recover from the leader", async () => {
  const members = await addressesFor(3);
  const folders = members.map(() => temporaryFolder());
  const [first, second, third] = await Promise.all(members.map((at, n) => start(at, folders[n] ?? "")));
  const [address, dataDir] = [members[2], folders[2]];
  if (!first || !second || !third || !address || !dataDir) throw new Error("three hosts are needed");
  // Each damage hits two groups: one that still has its initial snapshot and its whole log, and one that has compacted its log.
  const groups = DAMAGES.flatMap((damage, n) => [
    { id: 2 * n + 1, damage, isCompacted: false },
    { id: 2 * n + 2, damage, isCompacted: true },
  ]);
  const snapshotsOf = (id: number): string[] => {
    const dir = join(dataDir, "groups", String(id), "snapshots");
    return readdirSync(dir).map((name) => join(dir, name));
  };
  await Promise.all(
    groups.map(async ({ id, isCompacted }) => {
      const create = (host: RaftHost<Machine>) =>
        host.createGroup({ id, members, state: Buffer.from(INITIAL) });
      const [, , group] = await Promise.all([create(first), create(second), create(third)]);
      await vi.waitFor(() => group.write("x", PATIENT), WAIT);
      await group.read(() => {}, PATIENT);
      if (!isCompacted) return;
      await group.node.takeSnapshot(PATIENT);
      await group.node.compact(PATIENT);
    }),
  );
  await third.close();
  for (const { id, damage } of groups) for (const file of snapshotsOf(id)) damage(file);

  const restarted = await start(address, dataDir);
  for (const { id } of groups) {
    const read = (host: RaftHost<Machine>) => host.group(id)?.read(({ state }) => state.text, PATIENT);
    await vi.waitFor(
      async () => expect(await read(restarted), `group ${id}`).toMatch(/^initial state;x+$/),
      WAIT,
    );
    expect(await read(restarted)).toBe(await read(first));
    expect(snapshotsOf(id)).toHaveLength(1);
  }
});

test("a replica that has lost its state serves no local reads", async () => {
  const members = await addressesFor(2);
  const [address] = members;
  if (address === undefined) throw new Error("an address is needed");
  const dataDir = temporaryFolder();
  const host = await start(address, dataDir);
  await host.createGroup({ id: 1, members, state: Buffer.from(INITIAL) });
  await host.close();
  rmSync(join(dataDir, "groups", "1", "snapshots"), { recursive: true });
  const restarted = await start(address, dataDir);
  const group = await restarted.createGroup({ id: 1 });
  await expect(group.read(({ state }) => state.text, { consistency: "serializable" })).rejects.toThrow(
    "has lost its state",
  );
  expect(restarted.groups()).toMatchObject([{ state: "running", impairment: { kind: "stateLost" } }]);
});

test("doctor and the metrics report a state machine that hangs", async () => {
  const members = await addressesFor(1);
  const [address] = members;
  if (address === undefined) throw new Error("an address is needed");
  const machine = new MemoryStateMachine(new Text());
  const { open: release, opened } = gate();
  const snapshot = machine.snapshot.bind(machine);
  machine.snapshot = () => opened.then(snapshot);
  const options = { stateMachine: () => machine, nodeLimits: { hangTimeoutMs: 200 } };
  const host = await start(address, temporaryFolder(), options);
  const group = await host.createGroup({ id: 1, members });
  const taken = group.node.takeSnapshot(PATIENT);
  await vi.waitFor(async () => {
    await group.node.leaderKnown();
    expect(group.node.impairment?.kind).toBe("snapshotHangs");
  }, WAIT);
  const doctor = await runInProcess("doctor", "--endpoints", address.address);
  expect(doctor.status).toBe(1);
  expect(JSON.stringify(doctor)).toContain("node 1 cannot serve: a snapshot of the state machine hangs");
  expect(host.metrics().groups.impaired).toBe(1);
  release();
  await taken;
});

test("a replica that differs in one of many groups ends its streams, and is named, shown and rebuilt", async () => {
  const members = await addressesFor(3);
  const hosts = await Promise.all(
    members.map((member) => start(member, temporaryFolder(), { tickIntervalMs: 100 })),
  );
  const [, damaged] = await Promise.all(hosts.map((host) => host.createGroup({ id: 7, members })));
  await Promise.all(hosts.map((host) => host.createGroup({ id: 8, members })));
  if (damaged === undefined) throw new Error("there is no second node");
  const command = async (...args: string[]): Promise<string> => {
    const { status, lines, notes } = await runInProcess(...args, "--endpoints", members[0].address);
    return `${status} ${lines.join("\n")}${notes}`;
  };
  await damaged.write("right", PATIENT);
  await damaged.read(() => {}, PATIENT);
  const transport = createGrpcTransport({ baseUrl: `http://${members[1]?.address}` });
  const watch = createClient(RaftMetricsService, transport).watchMetrics(
    { intervalMs: 600_000 },
    { headers: { "raft-group": "7" } },
  );
  const reports = watch[Symbol.asyncIterator]();
  await reports.next();
  const ended = expect(reports.next()).rejects.toThrow("differs from that of the majority");
  damaged.stateMachine.state.text = "wrong";

  await expect
    .poll(() => command("state", "diff", "--group", "7"))
    .toMatch(/^1 .*text\n {2}nodes 1, 3: right\n {2}node 2: wrong$/s);
  await ended;
  await expect.poll(() => command("doctor")).toMatch(/^1 .*group 7 on node 2.*state rebuild 2 --group 7/s);
  expect(await command("state", "diff")).toMatch(/^2 .*name one with --group/s);
  await expect.poll(() => command("state", "rebuild", "2", "--group", "7")).toMatch(/^0 /);
  expect(await damaged.read(({ state }) => state.text, PATIENT)).toBe("right");
});
