// Runs examples/ready-loop.ts unmodified as separate processes, and types into them.

import { once } from "node:events";
import { create } from "@bufbuild/protobuf";
import { type Client, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { ConfChangeType, ConfChangeV2Schema, MessageSchema, MessageType } from "../../src/gen/eraftpb_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { encodeConfChange } from "../../src/raft/core/confchange/conf-change.js";
import { decodeMessage, encodeMessage } from "../../src/raft/core/index.js";
import { listenHttp2 } from "../../src/raft/transport/listeners.js";
import { rawCluster } from "../../src/testing/raw/raw-cluster.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import type { TestProcess } from "../support/test-process.js";
import { exampleProject } from "../support/user-project.js";

const headers = { "raft-cluster-id": "map" };

interface Example {
  /** A node that is not one of the first voters is told only its own address. */
  start(id: number): TestProcess;
  addressOf(id: number): string;
}

async function installExample(voters = [1, 2, 3]): Promise<Example> {
  const cwd = exampleProject();
  const ports = await freePorts(4);
  const addressOf = (id: number): string => `127.0.0.1:${ports[id - 1]}`;
  const memberOf = (id: number): string => `${id}=${addressOf(id)}`;
  const start = (id: number): TestProcess => {
    const firstVoters = voters.includes(id) ? [voters.map(memberOf).join()] : [];
    return startProcess(["ready-loop.ts", memberOf(id), ...firstVoters], { cwd, stdin: true });
  };
  return { start, addressOf };
}

function peerAt(address: string): Client<typeof PlacementCenterService> {
  return createClient(PlacementCenterService, createGrpcTransport({ baseUrl: `http://${address}` }));
}

/** Repeats a line until it has had its effect, because a proposal is lost if there is no leader. */
async function type(node: TestProcess, line: string, effect: string): Promise<void> {
  const retry = (): string => {
    if (!node.stdout.includes(effect)) node.child.stdin?.write(`${line}\n`);
    return node.stdout + node.stderr;
  };
  await expect.poll(retry, { interval: 100 }).toContain(effect);
}

async function setKeys(node: TestProcess, first: number, last: number): Promise<void> {
  for (let key = first; key <= last; key += 1) await type(node, `set k${key} v`, `k${key}=v, ${key} keys`);
}

test("an own Ready loop keeps its keys through a compaction, a new member and a crash of all nodes", async () => {
  const { start, addressOf } = await installExample();
  const [one, two, three] = [start(1), start(2), start(3)];
  await setKeys(one, 1, 2);
  await three.says(/k2=v, 2 keys/);

  await three.kill();
  await setKeys(two, 3, 25);
  const behind = start(3);
  await behind.says(/restored \d+: \d\d keys/);
  await setKeys(behind, 26, 26);

  const four = start(4);
  await type(one, `add 4=${addressOf(4)}`, "voters: 1 2 3 4");
  await four.says(/restored \d+: 26 keys/);
  await setKeys(four, 27, 27);

  await Promise.all([one, two, behind, four].map((node) => node.kill()));
  // Three of the four voters are a majority only if the new member remembers that it is one.
  start(2);
  start(3);
  await setKeys(start(4), 28, 28);
});

test("an own Ready loop responds to commands, and a node that is behind reads the latest write", async () => {
  const { start } = await installExample();
  const [one, two] = [start(1), start(2)];
  await type(one, "get a", "get a: not found");
  for (const node of [one, two]) await type(node, "set a 1", "set a 1: replaced 1");
  const behind = start(3);
  await type(behind, "get a", "get a: 1");
  expect(behind.stdout).not.toContain("not found");
});

test("a sole voter responds to a read, which needs no messages", async () => {
  const { start } = await installExample([1]);
  const node = start(1);
  await type(node, "set a 1", "set a 1: replaced 1");
  await type(node, "get a", "get a: 1");
  // A read is lost only with a message or the leadership, so a single one must get its response.
  node.child.stdin?.write("get b\n");
  await node.says(/get b: not found/);
});

test("a joint change ends, and a node that has missed it answers the new member", async () => {
  const { start, addressOf } = await installExample();
  const [one, two, four] = [start(1), start(2), start(4)];
  await type(one, `add 4=${addressOf(4)} remove 2`, "voters: 1 3 4\n");
  await setKeys(four, 1, 1);
  await Promise.all([one.kill(), two.kill()]);

  // Node 3 has never heard of node 4, which needs its vote.
  await type(start(3), "get k1", "get k1: v");
});

test("an own Ready loop pauses after a snapshot that has failed", async () => {
  const { start, addressOf } = await installExample();
  const [one] = [start(1), start(2), start(3)];
  const refusedMsInTerm = new Map<bigint, number>();
  const pausesMs: number[] = [];
  // Node 4 responds like a blank node, but refuses every snapshot.
  const blank = rawCluster().start(4);
  const leaders = new Map<string, Client<typeof PlacementCenterService>>();
  const routes = (router: ConnectRouter): unknown =>
    router.rpc(PlacementCenterService.method.sendRaftMessage, (request, { requestHeader }) => {
      const messages = request.message.map((bytes) => decodeMessage(bytes));
      const snapshot = messages.find(({ msgType }) => msgType === MessageType.MsgSnapshot);
      if (snapshot !== undefined) {
        const refusedMs = refusedMsInTerm.get(snapshot.term);
        if (refusedMs !== undefined) pausesMs.push(performance.now() - refusedMs);
        refusedMsInTerm.set(snapshot.term, performance.now());
        throw new ConnectError("no space");
      }
      for (const message of messages) blank.node.step(message);
      const message = blank.takeMessages().map((response) => encodeMessage(response));
      const leader = requestHeader.get("raft-address") ?? "";
      const client = leaders.get(leader) ?? peerAt(leader);
      leaders.set(leader, client);
      client.sendRaftMessage({ message }, { headers }).catch(() => {});
      return {};
    });
  const listener = await listenHttp2({ host: "127.0.0.1", port: Number(addressOf(4).split(":")[1]), routes });
  onTestFinished(() => listener.close());

  await type(one, `add 4=${addressOf(4)}`, "voters: 1 2 3 4");
  await expect.poll(() => pausesMs.length).toBeGreaterThan(1);
  // A busy machine can only make a pause longer.
  expect(Math.min(...pausesMs)).toBeGreaterThan(900);
});

test("an own Ready loop has one call in flight to a peer that does not respond", async () => {
  const { start, addressOf } = await installExample();
  const calls: AbortSignal[] = [];
  let mostOpen = 0;
  const routes = (router: ConnectRouter): unknown =>
    router.rpc(PlacementCenterService.method.sendRaftMessage, async (_, { requestHeader, signal }) => {
      if (requestHeader.get("raft-from") === "1") calls.push(signal);
      mostOpen = Math.max(mostOpen, calls.filter(({ aborted }) => !aborted).length);
      await once(signal, "abort");
      return {};
    });
  const listener = await listenHttp2({ host: "127.0.0.1", port: Number(addressOf(3).split(":")[1]), routes });
  onTestFinished(() => listener.close());
  // Without a majority, node 1 asks for votes again and again.
  start(1);
  await expect.poll(() => calls.length).toBeGreaterThan(2);
  // The next call can arrive just before this side notices the last one's timeout.
  expect(mostOpen).toBeLessThanOrEqual(2);
});

test("an own Ready loop skips a committed change that would remove all voters", async () => {
  const { start, addressOf } = await installExample();
  const [one, two] = [start(1), start(2)];
  await setKeys(one, 1, 1);

  const changes = [1n, 2n, 3n].map((nodeId) => ({ type: ConfChangeType.RemoveNode, nodeId }));
  const entries = [encodeConfChange(create(ConfChangeV2Schema, { changes }))];
  const proposal = create(MessageSchema, { msgType: MessageType.MsgPropose, from: 3n, to: 1n, entries });
  const peer = peerAt(addressOf(1));
  const propose = async (): Promise<string> => {
    await peer.sendRaftMessage({ message: [encodeMessage(proposal)] }, { headers });
    return one.stdout;
  };
  await expect.poll(propose, { interval: 100 }).toContain("skipped");
  await setKeys(one, 2, 12);

  await Promise.all([one.kill(), two.kill()]);
  start(2);
  await setKeys(start(1), 13, 13);
});

test("an own Ready loop survives bytes that are no message, and stops when it has lost entries", async () => {
  const { start, addressOf } = await installExample();
  const node = start(1);
  const peer = peerAt(addressOf(1));
  await expect.poll(() => peer.sendRaftMessage({}, { headers })).toBeDefined();
  await expect(peer.sendRaftMessage({}, { headers: { "raft-cluster-id": "other" } })).rejects.toThrow();
  await expect(peer.sendRaftMessage({ message: [Uint8Array.of(0xff)] }, { headers })).rejects.toThrow();

  const heartbeat = create(MessageSchema, {
    msgType: MessageType.MsgHeartbeat,
    from: 2n,
    to: 1n,
    term: 5n,
    commit: 9n,
  });
  await expect(peer.sendRaftMessage({ message: [encodeMessage(heartbeat)] }, { headers })).rejects.toThrow();
  await expect.poll(() => [node.exit, node.stderr]).toEqual([1, expect.stringContaining("cannot commit 9")]);
});
