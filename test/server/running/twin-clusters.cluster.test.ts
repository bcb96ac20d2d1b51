// Two clusters with the same cluster id and the same node ids, where an address of one leads to the other.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { restoreBackup, saveBackup } from "../../../src/admin/backup/backups.js";
import { recoverNode } from "../../../src/admin/recovery/recover-node.js";
import { PlacementClient } from "../../../src/client/client.js";
import { clusterTransport } from "../../../src/client/cluster/node.js";
import { resumeStream } from "../../../src/client/cluster/resume-stream.js";
import { expectationOf } from "../../../src/client/known-cluster.js";
import { RaftClientService, RaftMetricsService } from "../../../src/gen/service_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { clientRoutes } from "../../../src/server/services/client-service.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { addressesFor, leaderOf, startWords, type TestAddress } from "../services/nodes.js";
import { byId, createEverywhere, start, startHosts, textOf } from "./hosts.js";

const PATIENT = { deadlineMs: 30_000 };

function startWritable(at: TestAddress, options: Parameters<typeof startWords>[1]) {
  return startWords(at, { ...options, routes: clientRoutes });
}

async function startGroup(count: number) {
  const addresses = await addressesFor(count);
  const nodes = await Promise.all(addresses.map((at) => startWritable(at, { members: addresses })));
  return { addresses, nodes, leader: await leaderOf(nodes) };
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
  const client = new PlacementClient({ endpoints: taken.address, ...PATIENT });
  onTestFinished(() => client.close());
  // The first response makes the client ask for its cluster, and the second follows that answer.
  await client.members();
  await client.members();
  await leader.close();
  const twin = await startWritable(taken, { members: [taken] });
  await twin.write("twin", PATIENT);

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
  { successor: "a fresh cluster", end: "compacted" },
  { successor: "a rehearsal", end: "otherCluster" },
  { successor: "a restored cluster", end: "continued" },
])("a resumed stream whose only address passes to $successor has the result $end", async ({ end }) => {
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
  await leader.close();
  const options = { dataDir: join(temporaryFolder(), "node"), id: at.id, clusterId: "next", members };
  if (end !== "compacted") await restoreBackup(file, { ...options, rehearsal: end === "otherCluster" });
  await startWritable(at, options);

  const follow = async (): Promise<string> => {
    for await (const { clusterId } of stream) if (clusterId === "next") return "continued";
    return "done";
  };
  expect(await follow().catch((error: unknown) => errorDetail(error)?.reason)).toBe(end);
  if (end !== "otherCluster") expect((await client.members({})).clusterId).toBe("next");
});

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
  const dialer = new ConnectDialer({});
  onTestFinished(() => dialer.close());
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
