// createGroup with a number of replicas, on real LMDB and local HTTP/2.

import { expect, test } from "vitest";
import { runHostOperation } from "../../../src/admin/hosts/executor.js";
import { firstEntry } from "../../../src/server/host/directory/directory.js";
import { initialMembers } from "../../../src/server/host/directory/entries.js";
import { addressesFor } from "../../support/nodes.js";
import { byId, SHARD, start, startHosts, type TestHost, textOf } from "./hosts.js";

const FAST = { ...SHARD, tickIntervalMs: 50 };
const ZONES = ["a", "a", "b", "c"];
const PATIENT = { replicas: 3, deadlineMs: 60_000 };

/** Four processes in three zones. */
async function cluster(): Promise<TestHost[]> {
  const peers = await addressesFor(4);
  return Promise.all(
    peers.map((at, nth) =>
      start(at, undefined, () => FAST, { peers, zone: ZONES[nth], balanceLeaders: false }),
    ),
  );
}

function holdersOf(hosts: readonly TestHost[], id: number): bigint[] {
  return hosts.filter(({ host }) => host.group(id) !== undefined).map(({ at }) => at.id);
}

test("concurrent calls on all processes create one group with a replica per zone", async () => {
  const hosts = await cluster();
  for (const id of [1, 2, 3]) {
    const results = await Promise.all(hosts.map(({ host }) => host.createGroup({ id, ...PATIENT })));
    const holders = holdersOf(hosts, id);
    expect(holders.map((holder) => ZONES[Number(holder) - 1])).toEqual(["a", "b", "c"]);
    for (const { members } of results) expect(members.map((member) => member.id)).toEqual(holders);
    expect(results.filter(({ replica }) => replica === undefined)).toHaveLength(1);
  }
});

test("a repeated call finds a group that has moved, and refuses one that was removed", async () => {
  const hosts = await cluster();
  const { host, at } = byId(hosts, 3n);
  const { members, replica } = await host.createGroup({ id: 7, ...PATIENT });
  await replica?.write("kept");
  const moved = members[0]?.id ?? 0n;
  const drain = () => runHostOperation({ type: "drain", id: moved }, { endpoints: [at.address] });
  await expect.poll(drain).toMatchObject({ remaining: 0 });

  const successor = 3n - moved;
  const again = await byId(hosts, moved).host.createGroup({ id: 7, ...PATIENT });
  expect([again.members.map(({ id }) => id), again.replica]).toEqual([[successor, 3n, 4n], undefined]);
  expect(await byId(hosts, successor).host.group(7)?.read(textOf)).toBe("kept");

  await Promise.all(hosts.map((each) => each.host.removeGroup(7)));
  await expect(host.createGroup({ id: 7, ...PATIENT })).rejects.toThrow("group 7 was removed");
});

test("a group is not created while a process that may hold its only replica is down", async () => {
  const hosts = await cluster();
  const [first, third] = [byId(hosts, 1n), byId(hosts, 3n)];
  await third.host.createGroup({ id: 1, ...PATIENT });
  await (await first.host.createGroup({ id: 2, members: [first.at] })).write("kept");
  await first.host.close();
  await expect(third.host.createGroup({ id: 2, replicas: 3, deadlineMs: 1 })).rejects.toMatchObject({
    code: "deadlineExceeded",
    message: expect.stringContaining("may exist on a node that does not respond"),
  });
  expect(holdersOf(hosts.slice(1), 2)).toEqual([]);

  await start(first.at, first.dataDir, () => FAST, { zone: "a" });
  expect((await third.host.createGroup({ id: 2, ...PATIENT })).members).toEqual([first.at]);
});

test("a repeated call finds a group while one member and another process are down", async () => {
  const hosts = await cluster();
  const { host } = byId(hosts, 3n);
  const { members } = await host.createGroup({ id: 1, ...PATIENT });
  await Promise.all(hosts.slice(0, 2).map((each) => each.host.close()));
  expect((await host.createGroup({ id: 1, replicas: 3 })).members).toEqual(members);
});

test("a group that began with a state gets no empty replicas on members that lag", async () => {
  const peers = await addressesFor(3);
  // Without ticks, no leader can give the other members the state.
  const idle = { ...SHARD, tickIntervalMs: 60_000 };
  const hosts = await Promise.all(peers.map((at) => start(at, undefined, () => idle, { peers })));
  const { host } = byId(hosts, 1n);
  const { node } = await host.createGroup({ id: 2, members: peers, state: Buffer.from("split off") });
  expect((await host.createGroup({ id: 2, ...PATIENT })).members).toEqual(peers);
  const started = hosts.flatMap((each) => each.host.group(2)?.node.membership.bootstrapId ?? []);
  expect(new Set(started)).toEqual(new Set([node.membership.bootstrapId]));
});

test("invalid placements are refused", async () => {
  const [at = { id: 1n, address: "" }] = await addressesFor(1);
  const { host } = await start(at);
  const cases = [
    [{ id: 1, replicas: 3 }, "needs 3 nodes, but only 1"],
    [{ id: 1, replicas: 0 }, "replicas must be an integer from 1"],
    [{ id: 0, replicas: 1 }, "must be 1 or higher"],
    [{ id: 1, replicas: 1, members: [at] }, "cannot be combined"],
  ] as const;
  for (const [options, message] of cases) await expect(host.createGroup(options)).rejects.toThrow(message);
  expect(host.groups()).toEqual([]);
});

test("new groups spread evenly over the processes", () => {
  const entries = [1n, 2n, 3n, 4n, 5n].map((id) => firstEntry(id, "h:1"));
  const placed = Array.from({ length: 1_000 }, (_, id) => initialMembers(BigInt(id), 3, entries)).flat();
  for (const { id } of entries)
    expect(Math.abs(placed.filter((member) => member === id).length - 600)).toBeLessThan(60);
});

test("an operation on hosts that are down fails as unreachable, and names the address", async () => {
  const { host, at } = byId(await startHosts(1), 1n);
  await host.close();
  await expect(runHostOperation({ type: "rebalance" }, { endpoints: [at.address] })).rejects.toMatchObject({
    reason: "unreachable",
    message: expect.stringContaining(at.address),
  });
});
