// Tests membership changes through etcd's Cluster service, which has the same safety checks as the native admin API.

import { create } from "@bufbuild/protobuf";
import { Code, createClient, createRouterTransport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Cluster, Maintenance } from "../../../src/gen/etcd/rpc_pb.js";
import { MembershipResponseSchema } from "../../../src/gen/raftnode/admin_pb.js";
import { toConnectError } from "../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { PlacementConfig } from "../../../src/store/config.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { formatWith } from "../../../src/store/kv/kv-formats.js";
import { freePorts } from "../../support/ports.js";
import { TestCluster } from "../cluster.js";
import { startMemoryNode } from "../memory-node.js";

async function start() {
  const nodes = await TestCluster.start(onTestFinished, 1, { spare: 2 });
  await nodes.leader();
  const transport = createGrpcTransport({ baseUrl: `http://${nodes.address(1n)}` });
  const maintenance = createClient(Maintenance, transport);
  const url = (id: bigint) => `http://${nodes.address(id)}`;
  return { nodes, cluster: createClient(Cluster, transport), maintenance, url };
}

test("a running node is added as a learner, moved, promoted, made leader and removed", async () => {
  const { nodes, cluster, maintenance, url } = await start();
  await nodes.startNode(2n, { join: true });
  const added = await cluster.memberAdd({ peerURLs: [url(2n)], isLearner: true });
  expect(added.member).toMatchObject({ ID: 2n, peerURLs: [url(2n)], isLearner: true });
  expect(added.members.map(({ ID }) => ID)).toEqual([1n, 2n]);
  await nodes.stopNode(2n);
  await nodes.startNode(2n, { join: true, at: nodes.address(3n) });
  // The node can only catch up through its new address.
  expect(await cluster.memberUpdate({ ID: 2n, peerURLs: [url(3n)] })).toMatchObject({
    members: [{ peerURLs: [url(1n)] }, { ID: 2n, peerURLs: [url(3n)], isLearner: true }],
  });
  await expect(maintenance.moveLeader({ targetID: 2n })).rejects.toMatchObject({
    rawMessage: "etcdserver: bad leader transferee",
    code: Code.FailedPrecondition,
  });
  await expect
    .poll(() => cluster.memberPromote({ ID: 2n }).catch(String))
    .toMatchObject({ members: [{ isLearner: false }, { isLearner: false }] });
  await expect(cluster.memberPromote({ ID: 2n })).rejects.toMatchObject({
    rawMessage: "etcdserver: can only promote a learner member",
    code: Code.FailedPrecondition,
  });
  // The second time, node 1 is not the leader and forwards the call.
  for (const targetID of [2n, 1n]) {
    await maintenance.moveLeader({ targetID });
    expect(await nodes.leader()).toBe(targetID);
  }
  const { members } = await cluster.memberRemove({ ID: 2n });
  expect(members.map(({ ID }) => ID)).toEqual([1n]);
  expect(await cluster.memberList({ linearizable: true })).toMatchObject({ members });
});

test("a linearizable member list includes changes applied during the read index", async () => {
  const { nodes, cluster, url } = await start();
  const { node } = nodes.node(1n);
  const readIndex = node.readIndex.bind(node);
  vi.spyOn(node, "readIndex").mockImplementationOnce(async (options) => {
    await node.addLearner(2n, nodes.address(2n), { force: true });
    return readIndex(options);
  });
  const { members } = await cluster.memberList({ linearizable: true });
  expect(members.flatMap(({ peerURLs }) => peerURLs)).toEqual([url(1n), url(2n)]);
});

test("a lagging node does not report a new member as unknown when its removal is rejected", async () => {
  const { nodes, cluster } = await start();
  const { node } = nodes.node(1n);
  // Simulates a lagging follower, which sees the leader's rejection before it sees the member.
  vi.spyOn(node, "removeNode").mockImplementationOnce(async () => {
    const readIndex = node.readIndex.bind(node);
    vi.spyOn(node, "readIndex").mockImplementationOnce(async (options) => {
      await node.addLearner(2n, nodes.address(2n), { force: true });
      return readIndex(options);
    });
    throw new RaftNodeError("membershipRefused", "another change is in progress");
  });
  await expect(cluster.memberRemove({ ID: 2n })).rejects.toThrow("another change is in progress");
});

test("invalid membership changes are rejected with a specific error", async () => {
  const { nodes, cluster, url } = await start();
  const add = (peerURLs: string[]) => cluster.memberAdd({ peerURLs, isLearner: true });
  await expect(add([url(1n)])).rejects.toThrow("etcdserver: Peer URLs already exists");
  for (const urls of [[], [url(2n), url(3n)], ["127.0.0.1:7001"], ["http://127.0.0.1"], ["https://a:1"]]) {
    await expect(add(urls)).rejects.toThrow("etcdserver: given member URLs are invalid");
  }
  const unknown = { rawMessage: "etcdserver: member not found", code: Code.NotFound };
  await expect(cluster.memberRemove({ ID: 7n })).rejects.toMatchObject(unknown);
  await expect(cluster.memberPromote({ ID: 7n })).rejects.toMatchObject(unknown);
  await expect(cluster.memberRemove({ ID: 1n })).rejects.toThrow("a group needs at least one voter");
  await nodes.startNode(3n, { join: true });
  await expect(cluster.memberUpdate({ ID: 1n, peerURLs: [url(3n)] })).rejects.toThrow(
    "node 3 responds there",
  );
});

test("a voter added before it starts is promoted once caught up, and forgotten on removal", async () => {
  const { nodes, cluster, url } = await start();
  const { store } = nodes.node(1n);
  await expect.poll(() => store.commandFormats.allowed).toBeGreaterThanOrEqual(formatWith("memberRecords"));
  const { member } = await cluster.memberAdd({ peerURLs: [url(2n)] });
  expect(member).toMatchObject({ name: "", peerURLs: [url(2n)], clientURLs: [], isLearner: true });
  const ID = member?.ID ?? 0n;
  await expect(cluster.memberPromote({ ID })).rejects.toThrow("which is in sync with leader");
  await cluster.memberUpdate({ ID, peerURLs: [url(3n)] });
  await nodes.startNode(ID, { join: true, at: nodes.address(3n) });
  await expect.poll(() => store.members.get(ID)?.promote).toBe(false);
  const started = { ID, name: `node-${ID}`, clientURLs: [url(3n)], isLearner: false };
  expect(await cluster.memberList({})).toMatchObject({ members: [{ ID: 1n }, started] });
  await cluster.memberRemove({ ID });
  await expect.poll(() => store.members.records).toEqual([]);
});

test("names and client URLs are listed while a node is down, and follow its settings", async () => {
  const [port] = await freePorts(1);
  const settings: Record<string, Partial<PlacementConfig>> = {
    1: { etcd: `127.0.0.1:${port}` },
    2: { name: "two", advertiseEtcd: "two.example:2379" },
  };
  // Nodes publish their profiles even if they do not forward client calls.
  const overrides = { forwarding: "refuse" } as const;
  const nodes = await TestCluster.start(onTestFinished, 3, {
    overrides,
    perNode: (id) => ({ ...settings[`${id}`] }),
  });
  const listed = async (): Promise<string[]> => {
    const transport = createGrpcTransport({ baseUrl: `http://${nodes.address(3n)}` });
    const { members } = await createClient(Cluster, transport).memberList({});
    return members.map(({ name, clientURLs }) => `${name} ${clientURLs}`);
  };
  const [first, third] = [`node-1 http://127.0.0.1:${port}`, `node-3 http://${nodes.address(3n)}`];
  const expected = [first, "two http://two.example:2379", third];
  await expect.poll(listed).toEqual(expected);
  await nodes.stopNode(2n);
  await nodes.stopNode(3n);
  await nodes.startNode(3n);
  await expect.poll(listed).toEqual(expected);
  settings[2] = {};
  await nodes.startNode(2n);
  await expect.poll(listed).toEqual([first, `node-2 http://${nodes.address(2n)}`, third]);
});

describe("a lagging node with TLS", () => {
  const members = [
    { id: 1n, address: "" },
    { id: 2n, address: "h:2", learner: true },
    { id: 3n, address: "h:3" },
  ];
  const second = {
    ID: 2n,
    name: "node-2",
    isLearner: true,
    peerURLs: ["https://h:2"],
    clientURLs: ["https://h:22"],
  };
  const peerURLs = ["https://h:2/"];

  async function startLagging() {
    const { parts } = await startMemoryNode(onTestFinished);
    const change = vi.fn(async (_: object) => create(MembershipResponseSchema, { membership: { members } }));
    const routes = etcdRoutes({
      ...parts,
      scheme: "https",
      clientsAddresses: async () => new Map([["h:2", "h:22"]]),
      membershipCalls: {
        addLearner: change,
        promoteLearner: change,
        removeNode: change,
        updateAddress: change,
        changeMembership: change,
        idAt: async () => 2n,
      },
    });
    return { node: parts.node, change, cluster: createClient(Cluster, createRouterTransport(routes)) };
  }

  test("forces no change, and responds with the leader's member list", async () => {
    const { cluster, change } = await startLagging();
    const listed = {
      members: [{ ID: 1n, peerURLs: [], clientURLs: [] }, second, { ID: 3n, isLearner: false }],
    };
    expect(await cluster.memberAdd({ peerURLs, isLearner: true })).toMatchObject({
      ...listed,
      member: second,
    });
    expect(await cluster.memberUpdate({ ID: 2n, peerURLs })).toMatchObject(listed);
    expect(await cluster.memberPromote({ ID: 2n })).toMatchObject(listed);
    expect(await cluster.memberRemove({ ID: 4n })).toMatchObject(listed);
    expect(change.mock.calls.map(([request]) => request)).toMatchObject([
      { $typeName: expect.stringContaining("AddLearner"), nodeId: 2n, address: "h:2", force: false },
      { $typeName: expect.stringContaining("UpdateAddress"), nodeId: 2n, address: "h:2", force: false },
      { $typeName: expect.stringContaining("PromoteLearner"), nodeId: 2n, force: false },
      { $typeName: expect.stringContaining("RemoveNode"), nodeId: 4n, force: false },
    ]);
  });

  test("rejects a voter during an upgrade and a non-TLS URL, with non-retryable codes", async () => {
    const { cluster } = await startLagging();
    await expect(cluster.memberAdd({ peerURLs })).rejects.toMatchObject({ code: Code.FailedPrecondition });
    await expect(cluster.memberUpdate({ ID: 2n, peerURLs: ["http://hh:2"] })).rejects.toMatchObject({
      code: Code.InvalidArgument,
      rawMessage: expect.stringContaining("given member URLs are invalid"),
    });
  });

  test("reports an unknown member only after a rejected change and a read index", async () => {
    const { cluster, change, node } = await startLagging();
    const failWith = (code: "membershipRefused" | "outcomeUnknown") =>
      change.mockRejectedValue(toConnectError(new RaftNodeError(code, code), "write", node));
    failWith("outcomeUnknown");
    await expect(cluster.memberRemove({ ID: 2n })).rejects.toThrow("request timed out");
    failWith("membershipRefused");
    await expect(cluster.memberUpdate({ ID: 2n, peerURLs })).rejects.toThrow("member not found");
    vi.spyOn(node, "readIndex").mockRejectedValue(
      new RaftNodeError("inboxFull", "too many pending requests"),
    );
    await expect(cluster.memberRemove({ ID: 2n })).rejects.toThrow("membershipRefused");
    // A list that is not linearizable needs no leader.
    expect((await cluster.memberList({})).members).toMatchObject([{ ID: 1n }]);
  });
});
