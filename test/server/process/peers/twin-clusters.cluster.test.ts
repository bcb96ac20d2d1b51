// Two clusters with the same cluster id and the same node ids, where an address of one leads to the other.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { restoreBackup, saveBackup } from "../../../../src/admin/backup/backups.js";
import { recoverNode } from "../../../../src/admin/recovery/recover-node.js";
import { clusterTransport } from "../../../../src/client/cluster/node-transport.js";
import { resumeStream } from "../../../../src/client/cluster/resume-stream.js";
import { expectationOf } from "../../../../src/client/known-cluster.js";
import { RaftClientService } from "../../../../src/gen/raftnode/client_pb.js";
import { RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { DataLossDetected } from "../../../../src/raft/runtime/errors.js";
import { clientRoutes } from "../../../../src/server/services/client-service.js";
import { PlacementClient } from "../../../../src/store/client/client.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { watchedLogger } from "../../../raft/storage/support.js";
import { transportTo } from "../../../support/calls.js";
import { clientOf, dialerOf } from "../../../support/client.js";
import { addressesFor, leaderOf, startWords, type TestAddress } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { byId, createEverywhere, start, startHosts, textOf } from "../../host/hosts.js";

const PATIENT = { deadlineMs: 30_000 };
/** The outcome must not depend on how soon a peer calls or responds. */
const NO_ELECTIONS = { electionTick: 36_000 };

function startWritable(at: TestAddress, options: Parameters<typeof startWords>[1]) {
  return startWords(at, { ...options, routes: clientRoutes });
}

async function startGroup(count: number) {
  const addresses = await addressesFor(count);
  const nodes = await Promise.all(addresses.map((at) => startWritable(at, { members: addresses })));
  return { addresses, nodes, leader: await leaderOf(nodes) };
}

/** Returns the folder of a cluster of one node, which has acknowledged a write where no other node could call it. */
async function folderOfTwin(id: bigint, word: string): Promise<string> {
  const [{ address }] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const twin = await startWritable({ id, address }, { members: [{ id, address }], dataDir });
  await twin.write(word, PATIENT);
  await twin.close();
  return dataDir;
}

/** Resolves with a function that writes through `clusterTransport`, once that has learned its cluster. */
async function writerTo(members: readonly TestAddress[], clusterId?: string) {
  const transport = clusterTransport({
    endpoints: members.map(({ address }) => address),
    clusterId,
    ...PATIENT,
  });
  onTestFinished(() => transport.close());
  const client = createClient(RaftClientService, transport);
  const write = (word: string, timeoutMs = PATIENT.deadlineMs) =>
    client.write({ command: Buffer.from(word) }, { timeoutMs });
  // The query for the members has left on the same connection before the first write.
  await write("a");
  return write;
}

test("clients and the command do not continue in a twin that has taken the leader's address", async () => {
  const { addresses, nodes, leader } = await startGroup(3);
  const write = await writerTo(addresses);
  const taken = addresses.find(({ id }) => id === leader.node.id) ?? expect.fail("the leader has an address");
  const client = clientOf(taken.address, PATIENT);
  // The first response makes the client ask for its cluster, and the second follows that answer.
  await client.members();
  await client.members();
  const dataDir = await folderOfTwin(taken.id, "twin");
  await leader.close();
  const twin = await startWritable(taken, { dataDir });
  await twin.node.readIndex(PATIENT);

  for (const word of "bcdef") await write(word);
  expect((await client.members()).members).toHaveLength(3);
  const survivor = nodes.find((each) => each !== leader);
  expect({ own: await survivor?.read(textOf, PATIENT), twin: twin.stateMachine.text }).toEqual({
    own: "abcdef",
    twin: "twin",
  });
  const endpoints = ["-e", addresses.map(({ address }) => address).join(), "--deadline-ms", "30000"];
  expect((await runInProcess("doctor", ...endpoints)).lines.join()).toContain("belong to different clusters");
  expect((await runInProcess("member", "remove", "2", ...endpoints)).notes).toContain("several clusters");
});

test("the first node of a grown cluster does not start a second one after it has lost its folder", async () => {
  const { addresses, nodes } = await startGroup(3);
  const [first = expect.fail("there are addresses")] = addresses;
  await nodes[0]?.write("a", PATIENT);
  for (const { node } of nodes) await node.readIndex(PATIENT);
  await nodes[0]?.close();
  const options = { members: [first], dataDir: temporaryFolder(), raft: NO_ELECTIONS };
  const emptied = await startWritable(first, options);
  expect((await emptied.node.fatal).message).toMatch(
    /has lost data .* knows node 1 with another data folder/,
  );
  await emptied.close();

  await Promise.all(nodes.map((node) => node.close()));
  await expect(startWritable(first, options)).rejects.toBeInstanceOf(DataLossDetected);
});

test("a node that has no Raft message to send still calls a member that has lost its folder", async () => {
  const [first = expect.fail("there are addresses"), second = expect.fail("there are two")] =
    await addressesFor(2);
  const [founder, learner] = await Promise.all([
    startWritable(first, { members: [first] }),
    startWritable(second, {}),
  ]);
  await founder.write("a", PATIENT);
  await founder.node.addLearner(second.id, second.address, PATIENT);
  // The learner records the founder's folder with the first request after it has applied the membership.
  await expect.poll(() => learner.node.isMember).toBe(true);
  await learner.node.readIndex(PATIENT);
  await founder.close();
  await expect.poll(() => learner.node.leaderId).toBeUndefined();

  const emptied = await startWritable(first, { members: [first], raft: NO_ELECTIONS });
  expect((await emptied.node.fatal).message).toContain("node 2 knows node 1 with another data folder");
});

test("two emptied nodes believe the third, which rejects them but cannot call them", async () => {
  const { addresses, nodes } = await startGroup(3);
  await nodes[0]?.write("a", PATIENT);
  for (const { node } of nodes) await node.readIndex(PATIENT);
  await Promise.all(nodes.slice(0, 2).map((node) => node.close()));
  const moved = await addressesFor(2);
  const members = [...moved, ...addresses.slice(2)];
  for (const at of moved) {
    const emptied = await startWritable(at, { members, raft: NO_ELECTIONS });
    const client = createClient(RaftMetricsService, transportTo(emptied));
    await expect.poll(async () => (await client.metrics({})).identity?.suspendedBy).toBe(3n);
  }
  expect(nodes[2]?.stateMachine.text).toBe("a");
});

test("two clusters with one id warn, and doctor's advice saves the writes of both", async () => {
  const addresses = await addressesFor(2);
  const [kept = expect.fail("there are addresses"), taken = expect.fail("there are two")] = addresses;
  const [ownLog, twinLog] = [watchedLogger(), watchedLogger()];
  const [own, lost] = await Promise.all([
    startWritable(kept, { members: addresses, logger: ownLog }),
    startWritable(taken, { members: addresses }),
  ]);
  for (const word of "abc") await own.write(word, PATIENT);
  const dataDir = await folderOfTwin(taken.id, "twin");
  await lost.close();
  const twin = await startWritable(taken, { dataDir, logger: twinLog });
  await twin.node.readIndex(PATIENT);
  const warnings = ({ warn }: typeof ownLog) =>
    warn.mock.calls.filter(([, message]) => message.startsWith("two clusters have this cluster id"));
  await expect.poll(() => [warnings(ownLog).length, warnings(twinLog).length]).toEqual([1, 1]);
  await expect.poll(() => own.node.leaderId).toBeUndefined();

  const patient = ["--deadline-ms", "30000"];
  const report = (await runInProcess("doctor", "-e", kept.address, ...patient)).lines.join(" ");
  expect(report).toContain(`cluster 1 has its own writes up to index ${own.node.status().commit} `);
  expect(report).toMatch(/has no leader; cluster 2 has its own writes up to index 4 .*, and accepts more/);
  expect(report).toContain("delete no data folder");
  for (const { address } of addresses) {
    const file = join(temporaryFolder(), "backup");
    const saved = await runInProcess("snapshot", "save", file, "-e", address, "--from", address, ...patient);
    expect(saved, saved.notes).toMatchObject({ status: 0 });
  }
});

test("a client rejects a rehearsal at its only address, and continues in a restored cluster", async () => {
  const { addresses: members, leader } = await startGroup(1);
  const [at = expect.fail("there is one address")] = members;
  const write = await writerTo(members);
  const file = join(temporaryFolder(), "backup");
  await saveBackup(leader, file, PATIENT);
  await leader.close();
  const copy = { dataDir: join(temporaryFolder(), "node"), id: at.id, clusterId: "other" };
  await restoreBackup(file, { ...copy, members, rehearsal: true });
  const stranger = await startWritable(at, copy);
  await stranger.node.leaderKnown(PATIENT);
  await expect(write("lost", 3_000)).rejects.toThrow("belongs to another cluster");
  expect(stranger.stateMachine.text).toBe("a");
  await stranger.close();

  const options = { dataDir: join(temporaryFolder(), "node"), id: at.id, clusterId: "restored" };
  await restoreBackup(file, { ...options, members });
  const restored = await startWritable(at, options);
  await write("b");
  expect(restored.stateMachine.text).toBe("ab");
});

test.each([
  { successor: "a fresh cluster with its id", end: "compacted" },
  { successor: "a fresh cluster with another id", end: "otherCluster" },
  { successor: "a rehearsal", end: "otherCluster" },
  { successor: "a restored cluster", end: "compacted" },
])(
  "a resumed stream whose only address passes to $successor has the result $end",
  async ({ successor, end }) => {
    const { addresses: members, leader } = await startGroup(1);
    const [at = expect.fail("there is one address")] = members;
    await leader.write("a", PATIENT);
    const transport = clusterTransport({ endpoints: [at.address], ...PATIENT });
    onTestFinished(() => transport.close());
    const client = createClient(RaftMetricsService, transport);
    await client.members({});
    const stream = resumeStream(client.watchMetrics, {}, () => ({}));
    await stream.next();
    const file = join(temporaryFolder(), "backup");
    await saveBackup(leader, file, PATIENT);
    const clusterId = successor === "a fresh cluster with its id" ? leader.node.clusterId : "next";
    await leader.close();
    const options = { dataDir: join(temporaryFolder(), "node"), id: at.id, clusterId, members };
    if (!successor.startsWith("a fresh"))
      await restoreBackup(file, { ...options, rehearsal: end === "otherCluster" });
    await startWritable(at, options);

    const follow = async (): Promise<string> => {
      for await (const metrics of stream) if (metrics.clusterId === "next") return "continued";
      return "done";
    };
    expect(await follow().catch((error: unknown) => errorDetail(error)?.reason)).toBe(end);
    if (end !== "otherCluster") expect((await client.members({})).clusterId).toBe(clusterId);
  },
);

test("a node rejects the first call of a client that is pinned to another id", async () => {
  const { addresses } = await startGroup(1);
  const endpoint = addresses[0]?.address ?? "";
  const client = new PlacementClient({ endpoints: endpoint, clusterId: "production" });
  onTestFinished(() => client.close());
  await expect(client.watchMetrics(endpoint).next()).rejects.toMatchObject({ reason: "otherCluster" });
});

test.each([
  { successor: "a fresh cluster", isRecovered: false },
  { successor: "its own folder, recovered", isRecovered: true },
])("a pinned client does not continue in $successor with another id", async ({ isRecovered }) => {
  const members = await addressesFor(1);
  const [at = expect.fail("there is one address")] = members;
  const dataDir = join(temporaryFolder(), "node");
  const own = await startWritable(at, { members, dataDir, clusterId: "production" });
  const write = await writerTo(members, "production");
  await own.close();
  if (isRecovered) await recoverNode(dataDir, { newClusterId: "staging" });
  const other = await startWritable(at, { members, clusterId: "staging", ...(isRecovered && { dataDir }) });
  await other.node.leaderKnown(PATIENT);

  await expect(write("lost", 3_000)).rejects.toThrow("belongs to another cluster");
  expect(other.stateMachine.text).not.toContain("lost");
});

test("a client that has met only an earlier version is recognised by the cluster id", async () => {
  const { addresses, leader } = await startGroup(1);
  const dialer = dialerOf();
  const client = createClient(RaftClientService, dialer.dial(addresses[0]?.address ?? ""));
  const writeAsClientOf = (clusterId: string) => {
    const expected = expectationOf({ clusterId, identity: undefined, index: 1n, addresses: [] }) ?? "";
    return client.write(
      { command: Buffer.from("a") },
      { headers: { "raft-expected-cluster": expected }, timeoutMs: PATIENT.deadlineMs },
    );
  };
  await writeAsClientOf(leader.node.clusterId);
  await expect(writeAsClientOf("production")).rejects.toThrow("belongs to another cluster");
  expect(leader.stateMachine.text).toBe("a");
});

test("deleting a group does not delete the group of a twin that has a member's address", async () => {
  const [own, twins] = await Promise.all([startHosts(2), startHosts(2)]);
  for (const hosts of [own, twins])
    for (const group of await createEverywhere(hosts, 7)) await group.write("word", PATIENT);
  const [gone, moving] = [byId(own, 2n), byId(twins, 2n)];
  await Promise.all([gone.host.close(), moving.host.close()]);
  const { host: twin } = await start(gone.at, moving.dataDir);

  expect(await byId(own, 1n).host.deleteGroup(7)).toEqual({ pending: [2n] });
  expect(twin.groups()).toMatchObject([{ id: 7n, state: "running" }]);
});
