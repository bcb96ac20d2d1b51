// The example's brokers write to a resource that checks epochs, while they and the leaders are killed, frozen and cut off. Each
// fault hits one broker of each language.

import { expect, test } from "vitest";
import { type Broker, Deployment } from "./deployment.js";
import type { Write } from "./storage.js";
import { LANGUAGES } from "./support.js";

const PARTITIONS = 16;

/** Waits until exactly these brokers write to all partitions. Returns the last accepted write of each. */
async function servedBy({ storage }: Deployment, brokers: readonly Broker[]): Promise<Map<string, Write>> {
  const start = storage.writes().length;
  const latest = new Map<string, Write>();
  const writers = (): object => {
    for (const write of storage.writes().slice(start))
      if (write.isAccepted) latest.set(write.partition, write);
    return {
      partitions: latest.size,
      sessions: new Set(Array.from(latest.values(), ({ session }) => session)),
    };
  };
  await expect
    .poll(writers)
    .toEqual({ partitions: PARTITIONS, sessions: new Set(brokers.map(({ session }) => session)) });
  return latest;
}

/** Ignores the epochs: no partition returns to a process in this test, so the order of their first writes says who succeeds whom. */
function ofFormerOwners(writes: readonly Write[]): Write[] {
  const owners = new Map<string, number[]>();
  return writes.filter(({ partition, session }) => {
    const sessions = owners.get(partition) ?? [];
    if (sessions.includes(session)) return sessions.at(-1) !== session;
    owners.set(partition, [...sessions, session]);
    return false;
  });
}

async function expectEnded(brokers: readonly Broker[]): Promise<void> {
  for (const { program } of brokers)
    expect(await program.finished).toMatchObject({ status: 1, stderr: expect.stringContaining("has ended") });
}

test(`brokers in ${LANGUAGES.join(" and ")} stop before their leases end, and their successors fence them`, async () => {
  const deployment = await Deployment.start();
  const { nodes, storage } = deployment;
  const startBrokers = (firstId: number) =>
    Promise.all(LANGUAGES.map((language, at) => deployment.startBroker(language, firstId + at)));
  const [healthy = [], killed = [], frozen = [], cutOff = []] = await Promise.all(
    [10, 20, 30, 40].map(startBrokers),
  );
  await deployment.createTopic("orders", PARTITIONS);
  await servedBy(deployment, [...healthy, ...killed, ...frozen, ...cutOff]);

  // The leader and some brokers freeze, and others die.
  const frozenLeader = await deployment.leader();
  for (const { program } of [frozenLeader, ...frozen]) program?.signal("SIGSTOP");
  for (const { program } of killed) await program.kill();
  await servedBy(deployment, [...healthy, ...cutOff]);
  await expect.poll(() => deployment.leased.size).toBe(healthy.length + cutOff.length);
  const isolatedLeader = await deployment.leader();
  for (const { program } of [frozenLeader, ...frozen]) program?.signal("SIGCONT");
  await expectEnded(frozen);

  // Some brokers reach only a leader that has lost its majority.
  const majority = nodes.filter((node) => node !== isolatedLeader);
  for (const party of [isolatedLeader, ...cutOff]) deployment.cut(party, majority);
  for (const node of majority) deployment.cut(node, [isolatedLeader]);
  const beforeOutage = await servedBy(deployment, healthy);
  await expect.poll(() => deployment.leased.size).toBe(healthy.length);
  const killedLeader = await deployment.leader();
  deployment.heal();
  await expectEnded(cutOff);

  // All nodes die until the brokers have paused, and the leader stays dead.
  for (const { program } of nodes) await program?.kill();
  for (const { program } of healthy) await program.says(/has stopped serving\n$/);
  await Promise.all(nodes.filter((node) => node !== killedLeader).map((node) => deployment.startNode(node)));
  expect(await servedBy(deployment, healthy)).toEqual(beforeOutage);

  // New processes take over the ids of brokers that cannot hear of it, so only the epochs protect the resource.
  for (const broker of healthy) deployment.cut(broker, nodes);
  const successors = await startBrokers(10);
  await servedBy(deployment, successors);
  deployment.heal();
  await expectEnded(healthy);

  // Partitions move between live brokers, and then away from those that shut down.
  const last = await deployment.startBroker("TypeScript", 50);
  await servedBy(deployment, [...successors, last]);
  for (const { program } of successors) expect(await program.stop()).toMatchObject({ status: 0 });
  await servedBy(deployment, [last]);

  const writes = storage.writes();
  expect(ofFormerOwners(writes).filter(({ isAccepted }) => isAccepted)).toEqual([]);
  const late = writes.filter(({ isLate }) => isLate).map(({ session }) => session);
  // A broker that was frozen between its check and a write completes that one write.
  expect(late).toEqual([...new Set(late)].filter((one) => frozen.some(({ session }) => session === one)));
});
