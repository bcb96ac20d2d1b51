// A recovered or restored group lacks writes that its readers may have seen, so nothing may resume there in silence.

import { join } from "node:path";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { restoreClusterBackup, saveClusterBackup } from "../../src/admin/backup/cluster/cluster-backup.js";
import { restoreIntoCluster } from "../../src/admin/backup/cluster/restore-into-cluster.js";
import { type RecoverOptions, recoverNode } from "../../src/admin/recovery/recover-node.js";
import { clusterTransport } from "../../src/client/cluster/node-transport.js";
import { resumeStream } from "../../src/client/cluster/resume-stream.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { embedRaftNode } from "../../src/index.js";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { readLocalToken } from "../../src/server/security/local-token.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { startPlacementCenter } from "../../src/store/server.js";
import { first } from "../database/command-machines/migration/releases.js";
import { errorOf, transportTo } from "../support/calls.js";
import { clientOf } from "../support/client.js";
import { drain } from "../support/iteration.js";
import { addressesFor, startHost, type TestAddress } from "../support/nodes.js";
import { closeAfterTest } from "../support/teardown.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TextStateMachine } from "../support/text-state-machine.js";
import { Topics } from "./services/own-service.js";

const PATIENT = { deadlineMs: 30_000 };
const CLUSTER = { clusterId: "c", tickIntervalMs: 20 };

async function startCenter(
  { id, address }: TestAddress,
  options: { dataDir: string; clusterId?: string; members?: Map<bigint, string> },
) {
  const center = await startPlacementCenter({ ...CLUSTER, id, listen: address, ...options });
  closeAfterTest(center);
  return center;
}

/** Returns a watch and a resumed stream of a store with two nodes, which has stopped after both have responded. */
async function interruptedStreams() {
  const [survivor, lost] = await addressesFor(2);
  const members = new Map([survivor, lost].map(({ id, address }) => [id, address]));
  const dataDir = temporaryFolder();
  const nodes = await Promise.all([
    startCenter(survivor, { dataDir, members }),
    startCenter(lost, { dataDir: temporaryFolder(), members }),
  ]);
  // The nodes must know each other's folders first. A client that knows only the lost one cannot recognise the recovered cluster.
  for (const { node } of nodes) await expect.poll(() => node.readIndex(PATIENT)).toBeDefined();
  const endpoints = [...members.values()];
  const client = new PlacementClient({ endpoints, ...PATIENT });
  const transport = clusterTransport({ endpoints, ...PATIENT });
  onTestFinished(() => {
    transport.close();
    return client.close();
  });
  await client.set("key", "before");
  const watch = client.watch({ prefix: "" });
  const metrics = createClient(RaftMetricsService, transport);
  const stream = resumeStream(metrics.watchMetrics, {}, () => ({}));
  // A follower may not have applied the write yet, and a watch that has seen no revision may resume anywhere.
  while ((await watch.next()).value?.revision === 0n);
  await Promise.all([stream.next(), client.members(), metrics.members({})]);
  await Promise.all(nodes.map((node) => node.close()));
  const expectEnded = async (): Promise<void> => {
    await expect(drain(watch)).rejects.toMatchObject({ reason: "compacted" });
    expect(await drain(stream).catch((error: unknown) => errorDetail(error)?.reason)).toBe("compacted");
    await client.set("key", "after");
    await metrics.members({});
  };
  return { survivor, lost, dataDir, expectEnded };
}

test.each<[string, RecoverOptions]>([
  ["the same cluster id", {}],
  ["a new cluster id", { newClusterId: "d" }],
])("streams end after a recovery under %s, and calls continue", async (_, options) => {
  const { survivor, dataDir, expectEnded } = await interruptedStreams();
  const { newClusterId: clusterId } = await recoverNode(dataDir, options);
  await startCenter(survivor, { dataDir, clusterId });
  await expectEnded();
});

test("streams end at a node that was added after the recovery", async () => {
  const { survivor, lost, dataDir, expectEnded } = await interruptedStreams();
  const [{ address }] = await addressesFor(1);
  await recoverNode(dataDir, { address });
  await startCenter({ ...survivor, address }, { dataDir });
  const added = { id: 3n, address: lost.address };
  const operator = clientOf(address, PATIENT);
  const { node } = await startCenter(added, { dataDir: temporaryFolder() });
  await operator.addLearner(added.id, added.address);
  await node.leaderKnown(PATIENT);
  await expectEnded();
});

test("streams end after a cluster of one node is recovered without a jump", async () => {
  const [at] = await addressesFor(1);
  const options = { dataDir: temporaryFolder(), members: new Map([[at.id, at.address]]) };
  const center = await startCenter(at, options);
  const transport = clusterTransport({ endpoints: [at.address], ...PATIENT });
  onTestFinished(() => transport.close());
  const metrics = createClient(RaftMetricsService, transport);
  const stream = resumeStream(metrics.watchMetrics, {}, () => ({}));
  await Promise.all([stream.next(), metrics.members({})]);
  await center.close();
  const { isComplete } = await recoverNode(options.dataDir, { reuseClusterId: true, keepIndex: true });
  expect(isComplete).toBe(false);
  await startCenter(at, options);
  expect(await drain(stream).catch((error: unknown) => errorDetail(error)?.reason)).toBe("compacted");
});

test("a feed does not wait for an index that a recovery has lost", async () => {
  const [at] = await addressesFor(1);
  const options = { ...CLUSTER, id: 1, dataDir: temporaryFolder(), members: [at], machine: first };
  await (await embedRaftNode(options)).close();
  await recoverNode(options.dataDir, { newClusterId: "d" });
  await using replica = await embedRaftNode({ ...options, clusterId: "d" });
  const index = await replica.read(({ appliedIndex }) => appliedIndex, PATIENT);
  await expect(replica.changes({ after: index + 100n }).next()).rejects.toThrow("was lost");
  const next = replica.changes({ after: index }).next();
  await replica.commands.deposit({ name: "ada", amount: 1 }, PATIENT);
  expect((await next).value?.command).toBe("deposit");
});

/** Starts a process whose streams respond once, and then fail as if their node were lost. */
function startGroups(at: TestAddress, dataDir: string, beforeOpen = async (): Promise<void> => {}) {
  return startHost(at, {
    clusterId: "c",
    dataDir,
    group: () => ({
      tickIntervalMs: 20,
      stateMachine: () => beforeOpen().then(() => new TextStateMachine()),
      routes: (group) => (router) =>
        router.service(Topics, {
          create: () => group.read(() => ({}), PATIENT),
          async *watch() {
            yield await group.read(() => ({}), PATIENT);
            throw new ConnectError("the stream is interrupted", Code.Unavailable);
          },
        }),
    }),
  });
}

function topicsAt({ address }: TestAddress): Client<typeof Topics> {
  const transport = clusterTransport({ endpoints: [address], group: 7, ...PATIENT });
  onTestFinished(() => transport.close());
  return createClient(Topics, transport);
}

const follow = ({ watch }: Client<typeof Topics>) => resumeStream(watch, {}, () => ({}));

interface Served {
  readonly at: TestAddress;
  readonly dataDir: string;
  readonly host: Awaited<ReturnType<typeof startGroups>>;
}

async function servedGroup(): Promise<Served> {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const host = await startGroups(at, dataDir);
  await (await host.createGroup({ id: 7, members: [at] })).write("kept", PATIENT);
  return { at, dataDir, host };
}

const operatorOf = ({ at }: Served) => ({ endpoints: at.address, token: readLocalToken(), ...PATIENT });

test.each<[string, (served: Served, backup: string) => Promise<Served>]>([
  [
    "a restore of its group",
    async (served, backup) => {
      await served.host.deleteGroup(7);
      await restoreIntoCluster(operatorOf(served), backup, { id: 7 });
      return served;
    },
  ],
  [
    "a restore of its cluster under the same id, on a node with another id",
    async ({ at: former, host }, backup) => {
      await host.close();
      const at = { ...former, id: former.id + 1n };
      const dataDir = join(temporaryFolder(), "restored");
      const members = new Map([[at.id, at.address]]);
      await restoreClusterBackup(backup, {
        dataDir,
        id: at.id,
        members,
        clusterId: "c",
        reuseClusterId: true,
      });
      return { at, dataDir, host: await startGroups(at, dataDir) };
    },
  ],
])("a stream does not continue from a response that precedes %s", async (_, restore) => {
  let served = await servedGroup();
  const backup = join(temporaryFolder(), "backup");
  await saveClusterBackup(operatorOf(served), backup);
  const [following, listing] = [topicsAt(served.at), topicsAt(served.at)];
  for (const round of ["first", "second"]) {
    const running = follow(following);
    await running.next();
    await listing.create({});
    served = await restore(served, backup);
    await listing.create({});
    for (const stream of [running, follow(listing)])
      expect(errorDetail(await errorOf(stream.next()))?.reason, round).toBe("compacted");

    const anew = follow(listing);
    await anew.next();
    await served.host.close();
    served = { ...served, host: await startGroups(served.at, served.dataDir) };
    expect(await anew.next(), round).toMatchObject({ done: false });
  }
});

test("a stream continues after a restart, while its process still opens the group", async () => {
  const { at, dataDir, host } = await servedGroup();
  const stream = follow(topicsAt(at));
  await stream.next();
  await host.close();
  const mayOpen = Promise.withResolvers<void>();
  const starting = startGroups(at, dataDir, () => mayOpen.promise);
  onTestFinished(() => mayOpen.resolve());
  const next = stream.next();
  const { create } = createClient(Topics, transportTo(at));
  const refusal = () => errorOf(create({}, { headers: { "raft-group": "7" } }));
  await expect.poll(refusal).toMatchObject({ code: Code.Unavailable, rawMessage: "group 7 is being opened" });
  const topics = topicsAt(at);
  const attempt = async () => (await errorOf(topics.create({}, { timeoutMs: 1_000 }))).message;
  await expect.poll(attempt).toContain("group 7 is being opened");
  mayOpen.resolve();
  await starting;
  expect(await next).toMatchObject({ done: false });
});
