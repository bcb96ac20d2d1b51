// Nodes that have `addresses` instead of an id, on real disks and HTTP/2. The simulation of pods covers races and random faults.

import { randomUUID } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Code, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase } from "../../../src/database/engine/define-database.js";
import { table } from "../../../src/database/tables/table-definition.js";
import { RaftDiscoveryService } from "../../../src/gen/raftnode/discovery_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { CLUSTER_HEADER } from "../../../src/raft/transport/headers.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import type { EmbedMachineOptions } from "../../../src/start/embed-options.js";
import { type EmbeddedReplica, embedRaftNode } from "../../../src/start/embed-raft-node.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { errorOf } from "../../support/calls.js";
import { onceAllRespond, TICK_MS } from "../../support/nodes.js";
import { freePorts } from "../../support/ports.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const PATIENT = { deadlineMs: 60_000 };
/** A long election timeout gives calls time to arrive before a cluster forms, however busy the machine is. */
const PATIENT_FOUNDER = { raft: { electionTick: 100 } };
const machine = defineDatabase({
  tables: { words: table<string, true>() },
  commands: { add: { input: z.string(), apply: ({ words }, word) => words.put(word, true) } },
  queries: { all: ({ words }) => Array.from(words.range(), ([word]) => word).join("") },
});

type Replica = EmbeddedReplica<typeof machine>;
type Settings = Partial<Omit<EmbedMachineOptions<typeof machine>, "id" | "members" | "advertise">>;

class Pod {
  readonly dataDir = temporaryFolder();
  readonly warnings: string[] = [];
  #replica: Replica | undefined;

  constructor(
    readonly address: string,
    private readonly settings: Settings,
  ) {}

  get replica(): Replica {
    return this.#replica ?? expect.fail(`${this.address} has not started`);
  }

  get waitingFor(): string | undefined {
    return this.replica.node.status().waitingFor;
  }

  start(listed: readonly Pod[], settings: Settings = {}): Promise<Replica> {
    const addresses = listed.map(({ address }) => address);
    return this.#keep(embedRaftNode({ ...this.#options, ...settings, addresses, advertise: this.address }));
  }

  startWithMembers(listed: readonly Pod[]): Promise<Replica> {
    const members = listed.map(({ address }, at) => ({ id: at + 1, address }));
    return this.#keep(embedRaftNode({ ...this.#options, id: listed.indexOf(this) + 1, members }));
  }

  async wipe(): Promise<void> {
    await this.replica.close();
    rmSync(this.dataDir, { recursive: true });
  }

  get #options(): Omit<EmbedMachineOptions<typeof machine>, "id" | "members"> {
    const logger = { ...SILENT, warn: (_: object, message: string) => void this.warnings.push(message) };
    return {
      clusterId: "pods",
      dataDir: this.dataDir,
      machine,
      tickIntervalMs: TICK_MS,
      logger,
      ...this.settings,
    };
  }

  async #keep(starting: Promise<Replica>): Promise<Replica> {
    this.#replica = await starting;
    closeAfterTest(this.#replica);
    return this.#replica;
  }
}

async function threePods(settings: Settings = {}): Promise<[Pod, Pod, Pod]> {
  const ports = await freePorts(3);
  const pod = (at: number): Pod => new Pod(`127.0.0.1:${ports[at]}`, settings);
  return [pod(0), pod(1), pod(2)];
}

async function startCluster(pods: readonly Pod[]): Promise<void> {
  await Promise.all(pods.map((pod) => pod.start(pods)));
  await pods[0]?.replica.commands.add("a", PATIENT);
  await untilVoters(pods, "a");
}

/** Waits until exactly these pods are the voters, and checks that each has the words. */
async function untilVoters(pods: readonly Pod[], words: string): Promise<void> {
  const ids = pods.map(({ replica }) => replica.node.id).sort((one, other) => Number(one - other));
  for (const pod of pods) {
    await expect.poll(() => [pod.replica.node.membership.voters, pod.waitingFor]).toEqual([ids, undefined]);
    expect(await pod.replica.queries.all(undefined, PATIENT)).toBe(words);
  }
}

test("a node is not ready, and names the silent one, until every listed node has responded", async () => {
  const pods = await threePods();
  const [first, second, late] = pods;
  const { probesAddress } = await first.start(pods, { probes: "127.0.0.1:0" });
  await second.start(pods);
  await expect.poll(() => first.warnings.join()).toContain(`waits for ${late.address}`);
  const readiness = await fetch(`http://127.0.0.1:${probesAddress?.port}/readyz`);
  expect([readiness.status, await readiness.text()]).toEqual([503, expect.stringContaining(late.address)]);
  await expect(second.replica.commands.add("x", { deadlineMs: 200 })).rejects.toMatchObject({
    code: "noLeader",
    outcome: "notApplied",
  });

  const early = second.replica.commands.add("a", PATIENT);
  const stale = second.replica.queries.all(undefined, { ...PATIENT, consistency: "serializable" });
  await late.start(pods);
  await early;
  expect(["", "a"]).toContain(await stale);
  await untilVoters(pods, "a");
});

test("a cluster grows from one node, whose stale list then forms no second cluster on an empty folder", async () => {
  const pods = await threePods();
  const [first, ...added] = pods;
  await startCluster([first]);
  await Promise.all(added.map((pod) => pod.start(pods)));
  await untilVoters(pods, "a");
  const { id } = first.replica.node;

  await first.wipe();
  await first.start([first], PATIENT_FOUNDER);
  await untilVoters(pods, "a");
  expect(first.replica.node.id).not.toBe(id);
});

test("a node that receives a slow snapshot says so, and is not advised to delete its folder", async () => {
  const [first, second] = await threePods({ transportLimits: { maxSnapshotBytesPerSecond: 1 } });
  await startCluster([first]);
  // The first KiB is sent at once.
  await Promise.all(Array.from({ length: 300 }, () => first.replica.commands.add(randomUUID(), PATIENT)));
  await first.replica.node.takeSnapshot();
  await second.start([first, second]);
  await expect.poll(() => second.waitingFor).toContain("waits for the state of its leader");
  expect(second.replica.node.isMember).toBe(false);
});

test("without a majority, emptied nodes change nothing, and all nodes say what to do", async () => {
  const pods = await threePods();
  await startCluster(pods);
  const survivor = await vi.waitUntil(() => pods.find(({ replica }) => replica.node.isLeader), 60_000);
  const lost = pods.filter((pod) => pod !== survivor) as [Pod, Pod];
  const { node } = survivor.replica;
  const { voters } = node.membership;
  // The first empty node asks to join while the leader still takes the second member for active.
  await lost[0].replica.close();
  await expect.poll(() => node.internals.isActive(lost[0].replica.node.id)).toBe(false);
  await lost[1].replica.close();
  for (const pod of lost) await pod.start(pods, { dataDir: temporaryFolder() });
  for (const pod of pods)
    await expect.poll(() => pod.warnings.join()).toContain("start a majority of its voters");
  expect([survivor, ...lost].map(({ replica }) => replica.node.membership.voters)).toEqual([voters, [], []]);

  await Promise.all(lost.map((pod) => pod.replica.close()));
  for (const pod of lost) await pod.start(pods);
  await untilVoters(pods, "a");
});

test("a leader whose queue of reads is full still adds a node", async () => {
  const [first, second] = await threePods({ nodeLimits: { maxPendingReads: 1 } });
  await startCluster([first]);
  const { node } = first.replica;
  await second.start([first, second]);
  const isAdded = (): boolean => node.membership.addresses.size === 2;
  const reading = (async () => {
    while (!isAdded()) await node.readIndex(PATIENT);
  })();
  await Promise.all([reading, expect.poll(isAdded).toBe(true)]);
});

test("a node that has met its cluster forms no other one after a restart", async () => {
  const [first, second] = await threePods();
  await startCluster([first]);
  await second.start([second, first], { insecurePeers: true, listen: "127.0.0.1:0" });
  await expect.poll(() => second.waitingFor).toContain("cannot be reached");
  await Promise.all([first.replica.close(), second.replica.close()]);

  await second.start([second]);
  await expect.poll(() => second.warnings.join()).toContain("no node with its data responds");
  await first.start([first]);
  await expect.poll(() => second.waitingFor).toContain("none of its addresses is that of a member");
  expect(second.replica.node.membership.voters).toEqual([]);
});

test("a removed folder stays out, and a demoted node stays a learner", async () => {
  const pods = await threePods();
  await startCluster(pods);
  const leader = () => pods.find(({ replica }) => replica.node.isLeader);
  await expect.poll(leader).toBeDefined();
  const { node } = leader()?.replica ?? expect.fail("no leader");
  const [removed, demoted] = pods.filter(({ replica }) => replica.node !== node) as [Pod, Pod];
  await removed.replica.close();
  await onceAllRespond(() => node.removeNode(removed.replica.node.id, PATIENT));
  await node.changeMembership([{ type: "demote", id: demoted.replica.node.id }], PATIENT);
  await demoted.replica.close();
  await demoted.start(pods);
  await removed.start(pods);
  await expect.poll(() => removed.replica.node.isMember).toBe(false);

  await removed.wipe();
  const { node: successor } = await removed.start(pods);
  await expect.poll(() => node.membership.voters).toContain(successor.id);
  expect(node.membership.learners).toEqual([demoted.replica.node.id]);
});

test("a leader refuses a newcomer that claims the address of the leader itself", async () => {
  const [first, second] = await threePods();
  await startCluster([first]);
  // The leader's own address leads to the newcomer.
  await first.replica.node.updateAddress(first.replica.node.id, second.address, PATIENT);
  const leader = createClient(
    RaftDiscoveryService,
    createGrpcTransport({ baseUrl: `http://${first.address}` }),
  );
  const { node } = await second.start([first, second]);
  const caller = { id: node.id, address: second.address, addresses: [second.address] };
  const refusal = await errorOf(leader.join({ caller }, { headers: { [CLUSTER_HEADER]: "pods" } }));
  expect(refusal.rawMessage).toContain("still responds");
  // A change that was proposed before this write would have been applied with it.
  await first.replica.commands.add("b", PATIENT);
  const { id, membership } = first.replica.node;
  expect(membership).toMatchObject({ voters: [id], votersOutgoing: [], learners: [] });
  expect(node.membership.voters).toEqual([]);
});

test("a cluster that began with members keeps its ids, and admits nodes once its leader has addresses", async () => {
  const pods = await threePods();
  const [first, second, added] = pods;
  await Promise.all([first, second].map((pod) => pod.startWithMembers([first, second])));
  await first.replica.commands.add("a", PATIENT);
  await added.start(pods);
  await expect.poll(() => added.waitingFor).toContain("it does not run with `addresses`");

  for (const pod of [first, second]) {
    await pod.replica.close();
    await pod.start(pods);
  }
  await untilVoters(pods, "a");
  expect([first, second].map(({ replica }) => replica.node.id)).toEqual([1n, 2n]);
});

test("an emptied node says that the running members lack addresses, and advises no deletion", async () => {
  const pods = await threePods();
  const [first, second] = pods;
  await Promise.all(pods.map((pod) => pod.startWithMembers(pods)));
  await first.replica.commands.add("a", PATIENT);
  await second.wipe();
  await second.start(pods);
  await expect.poll(() => second.waitingFor).toMatch(/has met at .*it does not run with `addresses`/);
  expect(second.waitingFor).not.toContain("delete");
});

test("a node that waits to form attributes another cluster id to the node that has it", async () => {
  const [first, second] = await threePods();
  await first.start([first, second]);
  await second.start([first, second], { clusterId: "typo" });
  await expect.poll(() => first.waitingFor).toContain('that node belongs to cluster "typo"');
});

test("two clusters with one id warn of each other", async () => {
  const [first, second] = await threePods();
  await startCluster([first, second]);
  await second.replica.close();
  await first.wipe();
  await startCluster([first]);
  await second.start([first, second]);
  for (const pod of [first, second])
    await expect.poll(() => pod.warnings.join()).toContain("two clusters have this cluster id");
});

test.each([
  ["formed", (pod: Pod) => pod.start([pod])],
  ["began with the same node id", (pod: Pod) => pod.startWithMembers([pod])],
])("clusters that %s apart refuse commands while they share a list", async (_, startAlone) => {
  const [first, second] = await threePods();
  for (const pod of [first, second]) {
    await (await startAlone(pod)).commands.add("a", PATIENT);
    await pod.replica.close();
  }
  for (const pod of [first, second]) await pod.start([first, second]);
  for (const pod of [first, second]) {
    await expect.poll(() => pod.warnings.join()).toContain("two clusters have this cluster id");
    await expect(pod.replica.node.propose(Buffer.from("b"))).rejects.toThrow("two clusters have this");
  }
  await second.replica.close();
  await first.replica.commands.add("c", PATIENT);
});

test("a copy of a sole voter's folder that lists other nodes refuses commands until its address is updated", async () => {
  const [original, copy, absent] = await threePods();
  await (await original.start([original])).commands.add("a", PATIENT);
  await original.replica.close();
  const { node, commands, queries } = await copy.start([copy, absent], { dataDir: original.dataDir });
  expect(await queries.all(undefined, PATIENT)).toBe("a");
  await expect(node.propose(Buffer.from("b"))).rejects.toThrow(`its folder records ${original.address}`);
  await node.updateAddress(node.id, copy.address, PATIENT);
  await commands.add("c", PATIENT);
});

test("a silent voter that is not listed stays a member, and is reported until it is removed", async () => {
  const pods = await threePods();
  const [first, second, dropped] = pods;
  await startCluster(pods);
  await Promise.all(pods.map(({ replica }) => replica.close()));
  const { httpAddress } = await first.start([first, second], { http: "127.0.0.1:0" });
  await second.start([first, second]);
  const { id } = dropped.replica.node;
  const scrape = async () => (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  for (const pod of [first, second])
    await expect.poll(() => pod.warnings.join()).toContain(`\`raft-node member remove ${id}\``);
  expect(await scrape()).toContain(`unlisted_voter_silent{voter="${id}",address="${dropped.address}"} 1`);
  expect(first.replica.node.membership.voters).toContain(id);

  const leader = await vi.waitUntil(
    () => [first, second].find(({ replica }) => replica.node.isLeader),
    60_000,
  );
  await onceAllRespond(() => leader.replica.node.removeNode(id, PATIENT));
  await expect.poll(scrape).not.toContain("unlisted_voter_silent");
});

test("a list may have spaces, a trailing comma and a trailing dot", async () => {
  const [port] = await freePorts(1);
  const addresses = ` 127.0.0.1.:${port} ,`.split(",");
  const options = { clusterId: "pods", dataDir: temporaryFolder(), machine, logger: SILENT };
  const replica = await embedRaftNode({ ...options, addresses, advertise: ` 127.0.0.1:${port}` });
  closeAfterTest(replica);
  await replica.commands.add("a", PATIENT);
  expect([...replica.node.membership.addresses.values()]).toEqual([`127.0.0.1:${port}`]);
});

test("an empty node forms no cluster if its own address leads to a node with data", async () => {
  const [first, other] = await threePods();
  await startCluster([first]);
  const copy = new Pod(first.address, PATIENT_FOUNDER);
  await copy.start([first], { listen: other.address });
  await expect.poll(() => copy.waitingFor).toContain("a node with data that advertises the same address");
  expect(copy.replica.node.membership.voters).toEqual([]);
});

test("a single node that requires tokens forms its cluster without a denied call", async () => {
  const tokensFile = join(temporaryFolder(), "tokens");
  writeFileSync(tokensFile, tokenLines(createToken("admin", ["admin"])).join("\n"), { mode: 0o600 });
  const [only] = await threePods({ access: { tokensFile } });
  await startCluster([only]);
  expect(only.warnings.join()).not.toContain("access denied");
});

test("joining takes the credentials of a peer, and those of a client or an operator are not enough", async () => {
  const dir = temporaryFolder();
  const write = (name: string, text: string): string => {
    writeFileSync(join(dir, name), text, { mode: 0o600 });
    return join(dir, name);
  };
  const authority = createAuthority("the cluster's authority");
  const { cert, key, ca } = authority.issue("node");
  const tokens = [createToken("client", ["client"]), createToken("admin", ["admin"])];
  const tls = {
    certFile: write("cert", cert),
    keyFile: write("key", key),
    caFile: write("ca", ca),
    peerNames: ["node"],
  };
  const tokensFile = write("tokens", tokens.flatMap(tokenLines).join("\n"));
  const pods = await threePods({ tls, access: { tokensFile } });
  const [first, second] = pods;
  await startCluster([first]);
  await second.start([first, second]);
  await untilVoters([first, second], "a");

  const nodeOptions = authority.issue("somebody");
  const client = createClient(
    RaftDiscoveryService,
    createGrpcTransport({ baseUrl: `https://${first.address}`, nodeOptions }),
  );
  const caller = { id: 7n, address: pods[2].address, addresses: [first.address] };
  for (const { token } of tokens) {
    const options = { headers: { authorization: `Bearer ${token}`, [CLUSTER_HEADER]: "pods" } };
    const calls = [
      client.discover({ caller }, options),
      client.join({ caller }, options),
      client.promote({ nodeId: 7n }, options),
    ];
    const refusals = await Promise.all(calls.map(errorOf));
    expect(refusals.map(({ code }) => code)).toEqual(calls.map(() => Code.PermissionDenied));
  }
});
