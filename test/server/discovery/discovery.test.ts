// The discovery of one node, in simulated time. The tests supply the responses of the other nodes.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { type NodeDescription, NodeDescriptionSchema } from "../../../src/gen/raftnode/discovery_pb.js";
import { DEFAULT_TICK_INTERVAL_MS } from "../../../src/raft/runtime/options.js";
import type { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import type { Discovery } from "../../../src/server/discovery/discovery.js";
import { DiscoveryNotServed, type DiscoveryPeers } from "../../../src/server/discovery/ports.js";
import { World } from "../../../src/testing/cluster/world.js";
import { delay } from "../../../src/util/delay.js";
import { Pod, type Run } from "../../programs/simulation/pods/pod.js";
import { gate } from "../../support/gate.js";

interface Waiting {
  readonly node: RaftNode;
  readonly discovery: Discovery;
  readonly warnings: readonly string[];
  readonly pass: (electionTimeouts: number) => Promise<void>;
  readonly restart: (addresses?: readonly string[]) => Promise<Run>;
}

/** Starts an empty node at `b:1`. */
async function start(addresses: readonly string[], discover: DiscoveryPeers["discover"]): Promise<Waiting> {
  const world = new World(1, DEFAULT_TICK_INTERVAL_MS);
  const warnings: string[] = [];
  const refuse = (): Promise<void> => Promise.reject(new Error("there is no leader"));
  const pod = new Pod("b:1", {
    world,
    newFolder: () => ({ id: 1n }),
    peersOf: () => ({ discover, join: refuse, promote: refuse }),
    started: () => {},
    warned: (_, message) => void warnings.push(message),
  });
  await world.run(pod.start(addresses));
  onTestFinished(() => pod.stop());
  const { node, discovery } = pod.run ?? expect.fail("the node has not started");
  return {
    node,
    discovery,
    warnings,
    pass: (count) => world.run(delay(world.clock, count * node.electionTimeoutMs)),
    async restart(listed = addresses) {
      pod.stop();
      await world.run(pod.start(listed));
      return pod.run ?? expect.fail("the node has not restarted");
    },
  };
}

function other(fields: MessageInitShape<typeof NodeDescriptionSchema>): NodeDescription {
  return Object.assign(create(NodeDescriptionSchema, fields), { id: 2n });
}

test.each<[string, DiscoveryPeers["discover"]]>([
  ["leads back to it", async (_, own) => own],
  ["refuses connections", () => Promise.reject(new Error("connection refused"))],
  ["never responds", () => new Promise(() => {})],
])("a founder forms its cluster without delay if its own address %s", async (_, discover) => {
  const { node, warnings, pass } = await start(["b:1"], discover);
  await pass(1.5);
  expect([node.membership.voters, warnings]).toEqual([[1n], []]);
});

test("a founder waits as long as its own address sometimes leads to another empty node", async () => {
  let calls = 0;
  let isShared = true;
  const { node, warnings, pass } = await start(["b:1"], async (address, own) => {
    calls += 1;
    return isShared && calls % 10 === 2 ? other({ address, empty: true }) : own;
  });
  await pass(30);
  expect(node.membership.voters).toEqual([]);
  expect(warnings).toEqual([expect.stringContaining("responds at the same address, b:1")]);

  isShared = false;
  await pass(6);
  expect(node.membership.voters).toEqual([1n]);
});

test("a founder that cannot call its own address waits if a caller advertises it", async () => {
  const { node, discovery, pass } = await start(["b:1"], () => new Promise(() => {}));
  discovery.meet(other({ address: "b:1", empty: true }));
  await pass(4);
  expect([node.membership.voters, node.internals.waitingFor]).toEqual([
    [],
    expect.stringContaining("same address"),
  ]);
});

test("a founder that has outlasted a node with data at its address forms no cluster, and says how to start over", async () => {
  let isReplaced = false;
  const { node, warnings, pass } = await start(["b:1"], async (address, own) =>
    isReplaced ? own : other({ address, hasData: true }),
  );
  await pass(1);
  isReplaced = true;
  await pass(30);
  expect(node.membership.voters).toEqual([]);
  expect(warnings).toEqual([expect.stringMatching(/only if .* delete this node's data folder/)]);
});

test("a founder that has failed to write the first membership still names itself as the founder", async () => {
  const { node, discovery, pass } = await start(["b:1"], async (_, own) => own);
  vi.spyOn(node, "initialize").mockRejectedValue(new Error("the disk is full"));
  await pass(1.1);
  expect(node.internals.waitingFor).toBe("the disk is full");
  expect(discovery.describe()).toMatchObject({ empty: true, founderId: node.id });
});

test.each([
  ["is writing the first membership", { founderId: 2n }],
  ["has not won the first election", { bootstrapId: 7n }],
])("a node says that the cluster is forming while the founder %s", async (_, fields) => {
  const { warnings, pass } = await start(["a:1", "b:1"], async (address) => other({ address, ...fields }));
  await pass(10);
  expect(warnings).toEqual([expect.stringContaining("a:1 is forming the cluster")]);
});

test("a node that was added, and that its leader no longer calls, says how to add it again", async () => {
  const { node, pass } = await start(["a:1", "b:1"], async (address) =>
    other({ address, hasData: true, leaderAddress: "a:1" }),
  );
  vi.spyOn(node, "term", "get").mockReturnValue(2n);
  await pass(2);
  expect(node.internals.waitingFor).toMatch(/a:1 has stopped calling this node; if it was removed, delete/);
});

test.each([
  ["reports an unlisted voter that refuses connections", new Error("connection refused"), 1],
  ["does not report an unlisted voter that runs with `members`", new DiscoveryNotServed(), 0],
])("a follower %s", async (_, error, count) => {
  const { node, warnings, pass } = await start(["b:1"], () => Promise.reject(error));
  const members = ["b:1", "c:1"].map((address, at) => ({ id: at + 1, address }));
  await Promise.all([node.initialize(members), pass(10)]);
  expect(warnings).toEqual(Array(count).fill(expect.stringContaining("member remove 2")));
});

/** Starts a node that has crashed just after it stored the first membership, with members at `a:1` and `c:1`. */
async function restartedWhileForming(respond: (address: string, own: NodeDescription) => NodeDescription) {
  const addresses = ["b:1", "a:1", "c:1"];
  let isRestarted = false;
  const { node, pass, restart } = await start(addresses, async (address, own) =>
    isRestarted ? respond(address, own) : other({ address }),
  );
  await Promise.all([node.initialize(addresses.map((address, at) => ({ id: at + 1, address }))), pass(1)]);
  isRestarted = true;
  const run = await restart();
  await pass(1);
  return run;
}

type Member = (own: NodeDescription) => MessageInitShape<typeof NodeDescriptionSchema> | Error;
const MEMBERS = {
  empty: () => ({ empty: true }),
  forming: ({ bootstrapId }) => ({ bootstrapId }),
  "with data": ({ bootstrapId }) => ({ bootstrapId, hasData: true }),
  foreign: () => ({ bootstrapId: 7n }),
  silent: () => new Error("connection refused"),
  "without discovery": () => new DiscoveryNotServed(),
} satisfies Record<string, Member>;

test.each<[keyof typeof MEMBERS, keyof typeof MEMBERS, string]>([
  ["empty", "forming", "no leader is known"],
  ["forming", "without discovery", "no leader is known"],
  ["with data", "silent", "no leader is known"],
  ["with data", "foreign", "no leader is known"],
  ["forming", "silent", "it waits for c:1 (connection refused)"],
  ["foreign", "silent", "a:1 belongs to another cluster"],
])(
  "after a restart while forming, with one member %s and one %s, a write fails with: %s",
  async (a, c, message) => {
    const { process } = await restartedWhileForming((address, own) => {
      const member = MEMBERS[address === "a:1" ? a : c](own);
      if (member instanceof Error) throw member;
      return other({ address, ...member });
    });
    const write = process.call(() => process.client.write(Buffer.from("x"), { deadlineMs: 100 }));
    await expect(write).rejects.toThrow(message);
  },
);

/** Starts a sole voter with data at `b:1`, and restarts it with `c:1` in its list. */
async function soleVoter(atOther: () => Promise<NodeDescription>) {
  const started = await start(["b:1"], async (address, own) => (address === "b:1" ? own : atOther()));
  await started.pass(3);
  const { node, discovery } = await started.restart(["b:1", "c:1"]);
  return { node, discovery, pass: started.pass };
}

const twinAt = (address: string): NodeDescription => other({ address, hasData: true, bootstrapId: 2n });

test("a sole voter refuses commands until it has asked the listed nodes, and while one is a twin", async () => {
  const { open, opened } = gate();
  let isRunning = true;
  const { node, pass } = await soleVoter(async () => {
    await opened;
    return isRunning ? twinAt("c:1") : Promise.reject(new Error("connection refused"));
  });
  await pass(1);
  expect(node.internals.commandRefusal).toContain("it first asks");
  open();
  await pass(20);
  expect(node.internals.commandRefusal).toContain("at c:1, two clusters have this cluster id");
  isRunning = false;
  await pass(2);
  expect(node.internals.commandRefusal).toBeUndefined();
});

test("a sole voter keeps accepting commands if a twin that it does not list calls it", async () => {
  const { node, discovery, pass } = await soleVoter(() => Promise.reject(new Error("connection refused")));
  await pass(1);
  discovery.meet(twinAt("stray:1"));
  expect([node.isLeader, node.internals.commandRefusal]).toEqual([true, undefined]);
});
