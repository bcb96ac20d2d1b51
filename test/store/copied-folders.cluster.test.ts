// Nodes run at their own addresses on copies of the folders of a cluster that they can reach, as in a staging cluster made from volumes.

import { cpSync, lstatSync } from "node:fs";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { startPlacementCenter } from "../../src/store/server.js";
import { runInProcess } from "../cli/recorded-output.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { skipHandOver } from "../support/teardown.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestCluster } from "./cluster.js";

const PATIENT = { deadlineMs: 60_000 };
const REHEARSAL = "snapshot restore --rehearsal";

/** Starts a cluster, and a node on a copy of the folder of its node 1. */
async function startWithCopy(size: number) {
  const original = await TestCluster.start(onTestFinished, size);
  await original.leader();
  await original.stopNode(1n);
  const dataDir = temporaryFolder();
  cpSync(original.dataDir(1n), dataDir, { recursive: true, filter: (path) => !lstatSync(path).isSocket() });
  await original.startNode(1n);
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const copy = await startPlacementCenter({
    id: 1n,
    clusterId: "test",
    dataDir,
    listen: address,
    advertise: address,
  });
  onTestFinished(() => {
    skipHandOver(copy);
    return copy.stop();
  });
  const transport = createGrpcTransport({ baseUrl: `http://${address}` });
  return { original, copy, address, transport };
}

test("a copy without a leader leads no client to the original, and names the way to make a copy", async () => {
  const { original, address, transport } = await startWithCopy(3);
  const client = clientOf([address], { deadlineMs: 2_000 });
  expect((await client.members(PATIENT)).members.map((member) => member.address)).toEqual(["", "", ""]);
  for (const key of ["a", "b"]) await expect(client.set(key, "test")).rejects.toThrow();
  expect(await clientOf(original.endpoints, PATIENT).exists("b")).toBe(false);

  // Only the node has a timer, so that its response is awaited on a slow machine.
  const headers = { "grpc-timeout": "1S" };
  await expect(createClient(KvService, transport).get({ key: "a" }, { headers })).rejects.toThrow(REHEARSAL);
  const { members } = await createClient(Cluster, transport).memberList({});
  expect(members.flatMap(({ clientURLs }) => clientURLs)).toEqual([`http://${address}`]);

  const command = (...args: string[]) => runInProcess(...args, "--endpoints", address);
  expect(await command("state", "rebuild", "2", "--force")).toMatchObject({
    notes: expect.stringContaining(REHEARSAL),
  });
  expect((await command("doctor")).lines.join("\n")).toContain(REHEARSAL);
  // An operator who moves nodes needs the recorded addresses.
  expect((await command("member", "list")).lines.join("\n")).toContain(original.address(2n));
});

test("a copy of a cluster of one node leads itself, and gives clients only its own address", async () => {
  const { original, copy, address, transport } = await startWithCopy(1);
  await copy.node.leaderKnown(PATIENT);
  const metrics = createClient(RaftMetricsService, transport);
  const failure: unknown = await createClient(KvService, transport)
    .get({ key: "" })
    .catch((error: unknown) => error);
  const { members } = await createClient(Cluster, transport).memberList({});
  expect({
    member: (await metrics.members({})).membership?.members[0]?.address,
    leader: (await metrics.leader({})).leaderAddress,
    hint: errorDetail(failure)?.leaderAddress,
    etcd: members[0]?.clientURLs,
  }).toEqual({ member: address, leader: address, hint: address, etcd: [`http://${address}`] });
  // An operator who has moved the node must see that `member update` is still due.
  const { lines } = await runInProcess("member", "list", "--endpoints", address, "--deadline-ms", "60000");
  expect(lines.join("\n")).toContain(original.address(1n));
});

test("a sole voter that has moved gives clients its new address, although its option members still has the old one", async () => {
  const [before = "", after = ""] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const options = { id: 1n, clusterId: "test", dataDir: temporaryFolder(), members: new Map([[1n, before]]) };
  await (await startPlacementCenter({ ...options, listen: before })).stop();
  const moved = await startPlacementCenter({ ...options, listen: after });
  onTestFinished(() => moved.stop());
  await moved.node.leaderKnown(PATIENT);
  await moved.node.updateAddress(1n, after, PATIENT);
  const client = clientOf([after], PATIENT);
  expect((await client.leader()).address).toBe(after);
  expect((await client.members()).members).toMatchObject([{ address: after }]);
});

test.each([
  { lists: "only itself", count: 1, status: 200 },
  { lists: "other nodes", count: 3, status: 503 },
])(
  "a sole voter at a new address that lists $lists has the readiness $status until its address is updated",
  async ({ count, status }) => {
    const [before = "", ...addresses] = (await freePorts(count + 1)).map((port) => `127.0.0.1:${port}`);
    const [advertise = ""] = addresses;
    const options = { clusterId: "test", dataDir: temporaryFolder(), probes: "127.0.0.1:0" };
    await (
      await startPlacementCenter({ ...options, id: 1n, listen: before, members: new Map([[1n, before]]) })
    ).stop();
    const moved = await startPlacementCenter({ ...options, addresses, advertise, listen: advertise });
    onTestFinished(() => moved.stop());
    const client = clientOf([advertise], PATIENT);
    await (status === 200 ? client.set("key", "value") : client.get("key"));
    const url = `http://127.0.0.1:${moved.probesAddress?.port}/readyz?exclude=applied&exclude=disk`;
    expect((await fetch(url)).status).toBe(status);
    await moved.node.updateAddress(1n, advertise, PATIENT);
    await client.set("key", "value");
    expect((await fetch(url)).status).toBe(200);
  },
);

test("a node that has moved gives clients all addresses again once its cluster knows of the move", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, { spare: 1 });
  await cluster.leader();
  await cluster.stopNode(3n);
  const moved = cluster.address(4n);
  const { node } = await cluster.startNode(3n, { join: true, at: moved });
  const admin = createClient(RaftAdminService, createGrpcTransport({ baseUrl: `http://${moved}` }));
  await expect(
    admin.updateAddress({ nodeId: 3n, address: moved }, { headers: { "grpc-timeout": "1S" } }),
  ).rejects.toThrow("the endpoint of another voter");
  await clientOf([cluster.address(1n)], PATIENT).updateAddress(3n, moved);
  await node.readIndex(PATIENT);
  const { members } = await clientOf([moved], PATIENT).members();
  expect(members.map(({ address }) => address)).toEqual([cluster.address(1n), cluster.address(2n), moved]);
});
