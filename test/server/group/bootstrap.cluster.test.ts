// Processes that were given different members or initial states for a group, with real LMDB and local HTTP/2.

import { expect, test } from "vitest";
import { runInProcess } from "../../cli/recorded-output.js";
import { addressesFor, startNode } from "../../support/nodes.js";
import { byId, createEverywhere, membersOf, SHARD, start, startHosts, textOf } from "../host/hosts.js";

const FAST = { ...SHARD, tickIntervalMs: 20 };

test("a process that creates a group without the initial state gets it from its peer", async () => {
  const hosts = await startHosts(2);
  const members = membersOf(hosts);
  const empty = await byId(hosts, 2n).host.createGroup({ id: 8, members });
  await byId(hosts, 1n).host.createGroup({
    id: 8,
    members,
    state: [Buffer.from("split "), Buffer.from("off")],
  });
  await empty.write(", and more");
  expect(await empty.read(textOf)).toBe("split off, and more");
});

test("a replica that was created empty accepts an initial state later", async () => {
  const hosts = await startHosts(2);
  await byId(hosts, 2n).host.createGroup({ id: 8, members: membersOf(hosts) });
  const [, late] = await createEverywhere(hosts, 8, "split off");
  expect(late?.stateMachine.text).toBe("split off");
  expect(await late?.read(textOf)).toBe("split off");
});

test("doctor reports groups with the same id that were bootstrapped differently", async () => {
  const addresses = await addressesFor(2);
  const hosts = await Promise.all(addresses.map((at) => start(at, undefined, () => FAST)));
  for (const { host, at } of hosts) await (await host.createGroup({ id: 7, members: [at] })).write("mine");
  const endpoints = addresses.map(({ address }) => address).join();
  const { status, lines } = await runInProcess("doctor", "--endpoints", endpoints);
  expect(status).toBe(1);
  expect(lines.join("\n")).toMatch(/problem +identity +group 7: .*bootstrapped .*: node 1 \| node 2/);
});

test("a single group reports a node with other initial members, and accepts it once added", async () => {
  const [first, second] = await addressesFor(2);
  const alone = await startNode(first, { ...FAST, members: [first] });
  await alone.write("first");
  const newcomer = await startNode(second, { ...FAST, members: [first, second] });
  const doctor = async () => (await runInProcess("doctor", "--endpoints", first.address)).lines.join("\n");
  await expect.poll(doctor).toMatch(/problem +identity .*bootstrapped .*: node 1 \| node 2/);
  await alone.node.addLearner(second.id, second.address);
  await expect.poll(() => newcomer.stateMachine.text).toBe("first");
  await expect.poll(() => newcomer.node.membership).toEqual(alone.node.membership);
});
