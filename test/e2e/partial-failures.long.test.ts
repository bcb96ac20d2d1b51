// One of three real processes half works, and a client has its calls and streams on that one. The fault is never repaired, so the
// client makes progress only if it leaves. Needs Linux, like the other tests of test/programs/jepsen.

import { readFileSync } from "node:fs";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Random } from "../../src/testing/time/random.js";
import { type Caller, databaseCaller, storeCaller } from "../programs/jepsen/callers.js";
import { Cluster } from "../programs/jepsen/cluster.js";
import type { Member } from "../programs/jepsen/member.js";
import { cutOff, cutOutbound, holdDisk, openBalancer, type Scene } from "../programs/jepsen/scene.js";
import { canFindOwners } from "../programs/jepsen/socket-owner.js";
import { NO_SHIM } from "../raft/storage/power-cut.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { MAIN } from "./support.js";

interface Fault {
  readonly role: "leader" | "follower";
  readonly inject: (scene: Scene) => void;
  /** Whether the client reaches the nodes only through one TCP address. */
  readonly isBalanced?: boolean;
}

const FAULTS: readonly (readonly [string, Fault])[] = [
  ["the leader's disk hangs", { role: "leader", inject: holdDisk }],
  ["the leader cannot dial its peers", { role: "leader", inject: cutOutbound }],
  ["a node behind a balancer is cut off", { role: "follower", inject: cutOff, isBalanced: true }],
  ["the disk of a node behind a balancer hangs", { role: "follower", inject: holdDisk, isBalanced: true }],
];

async function startCluster(isDatabase: boolean): Promise<Cluster> {
  const cluster = new Cluster({ main: MAIN, isDatabase, dir: temporaryFolder(), random: new Random(1) });
  onTestFinished(async () => {
    // A clean stop would wait for the disk or the peers.
    await Promise.all(cluster.all.map((member) => member.kill()));
    await cluster.close();
  });
  await cluster.start(3);
  for (const member of cluster.all) await expect.poll(() => member.isReady()).toBe(true);
  return cluster;
}

async function chooseVictim(cluster: Cluster, role: Fault["role"]): Promise<Scene> {
  const client = cluster.client(60_000);
  const victim = await vi
    .waitUntil(async () => {
      const leader = await client.leader();
      return cluster.all.find(({ id }) => (BigInt(id) === leader.id) === (role === "leader"));
    }, 60_000)
    .finally(() => client.close());
  return { links: cluster.links, victim, others: cluster.all.filter((member) => member !== victim) };
}

/** Returns a check that writes and reads a key, and waits until each stream has delivered all keys so far, once and in order. */
function progressCheck(caller: Caller): (key: string) => Promise<void> {
  const written: string[] = [];
  const streams = Object.entries(caller.streams).map(([name, keys]) => {
    const seen: unknown[] = [];
    const collect = async (): Promise<void> => {
      for await (const key of keys) seen.push(key);
    };
    collect().catch((error: unknown) => seen.push(error));
    return { name, seen };
  });
  return async (key) => {
    // The first read must leave the node by itself, before the write has found another one.
    await Promise.all([caller.has(key), caller.write(key)]);
    written.push(key);
    expect(await caller.has(key), key).toBe(true);
    for (const { name, seen } of streams) await expect.poll(() => seen, { message: name }).toEqual(written);
  };
}

describe.skipIf(!canFindOwners()).each([
  ["the store's calls and watches", false, storeCaller],
  ["a database's calls, feeds and views", true, databaseCaller],
])("%s", (_, isDatabase, connect) => {
  test.for(FAULTS)("continue while %s", async ([, { role, inject, isBalanced = false }], { skip }) => {
    const cluster = await startCluster(isDatabase);
    skip(inject === holdDisk && !cluster.canHoldDisks, NO_SHIM);
    const scene = await chooseVictim(cluster, role);
    const { links, victim, others } = scene;
    let backends: readonly Member[] = [victim];
    // Until the fault begins, the client can only reach the victim.
    for (const { id } of isBalanced ? cluster.all : others) links.rule("client", id, { kind: "reject" });
    const caller = await connect(
      isBalanced ? [await openBalancer(links, () => backends[0])] : cluster.addresses,
    );
    onTestFinished(() => caller.close());
    const expectProgress = progressCheck(caller);
    await expectProgress("before the fault");

    inject(scene);
    for (const { id } of isBalanced ? [] : others) links.allow("client", id);
    const dropWhenUnready = async (): Promise<void> => {
      await expect.poll(() => victim.isReady(), { interval: 250, message: "readiness" }).toBe(false);
      backends = others;
    };
    await Promise.all([expectProgress("as the fault begins"), dropWhenUnready()]);
    await expectProgress("while the fault lasts");
    // A node whose disk hangs stops in the end, and its callers must not depend on that.
    expect(readFileSync(victim.logFile, "utf8")).not.toMatch(/has failed/);
    expect(cluster.all.map(({ state }) => state)).toEqual(["up", "up", "up"]);
  });
});
