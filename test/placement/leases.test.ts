// Tests leases, locks and elections through the client, with three real nodes, real LMDB and HTTP/2.

import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { PlacementClient } from "../../src/placement/client/client.js";
import type { Lock } from "../../src/placement/client/lock.js";
import { clientOf } from "../support/client.js";
import { deletedMs } from "../support/deletions.js";
import { TestCluster } from "./cluster.js";
import { sharedCluster } from "./shared-cluster.js";

const emptyCluster = sharedCluster();

/** Longer than an election, even on a busy machine: leases cannot be renewed without a leader. */
const STEADY_TTL_MS = 8_000;

test("a leader commits the remaining time of its leases before it transfers leadership", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const client = clientOf(cluster.endpoints);
  const ttlMs = 365 * 24 * 3_600_000;
  const { id } = await client.grantLease({ ttlMs });
  await client.keepLease(id);
  const { node, store } = cluster.node(await cluster.leader());
  const propose = vi.spyOn(node, "propose");
  const successor = cluster.node(await node.transferLeadership());
  await propose.mock.results[0]?.value;
  expect(propose).toHaveBeenCalled();
  expect(store.leases.get(id)?.checkpointMs).toBeLessThanOrEqual(ttlMs);
  await client.keepLease(id);
  await successor.node.readIndex();
  expect(successor.store.leases.get(id)).toMatchObject({ ttlMs, checkpointMs: undefined });
});

test("leased keys survive a leader change, and expire only after their holder leaves", {
  timeout: 90_000,
}, async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const watcher = clientOf(cluster.endpoints);
  const holder = clientOf(cluster.endpoints);
  const lease = await holder.grantLease({ ttlMs: STEADY_TTL_MS });
  await holder.set("broker/1", "up", { leaseId: lease.id });
  expect(await watcher.get("broker/1")).toMatchObject({ leaseId: lease.id });
  const gone = deletedMs(watcher, "broker/1");

  await cluster.stopNode(await cluster.leader());
  const started = performance.now();
  while (performance.now() - started < 1.5 * STEADY_TTL_MS) {
    expect(await watcher.exists("broker/1"), String(lease.signal.reason)).toBe(true);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  expect(lease.signal.aborted).toBe(false);
  const [seen] = await watcher.leases();
  expect(seen).toMatchObject({ id: lease.id, ttlMs: STEADY_TTL_MS, keys: 1 });
  expect(seen?.remainingMs).toBeGreaterThan(0);

  const leftAtMs = performance.now();
  const reliableMs = lease.remainingMs;
  await holder.close();
  expect(lease.signal.aborted).toBe(true);
  expect((await gone) - leftAtMs).toBeGreaterThan(reliableMs);
  await expect(watcher.set("late", "", { leaseId: lease.id })).rejects.toMatchObject({
    reason: "leaseNotFound",
    outcome: "notApplied",
  });
});

test("a lease id is unique, and revoking deletes the lease's keys at one revision", async () => {
  const cluster = await emptyCluster();
  const client = clientOf(cluster.endpoints);
  const lease = await client.grantLease({ ttlMs: 60_000, id: 42n });
  await expect(client.grantLease({ ttlMs: 60_000, id: 42n })).rejects.toMatchObject({
    reason: "leaseExists",
  });
  const leaseId = lease.id;
  const { revision } = await client.txn({
    success: [
      { kind: "set", key: "a", value: "1", leaseId },
      { kind: "set", key: "b", value: "1", leaseId },
    ],
  });
  await lease.revoke();
  expect(lease.signal.aborted).toBe(true);
  for await (const { changes } of client.watch({ prefix: "" }, { fromRevision: revision + 1n })) {
    if (changes.length === 0) continue;
    expect(changes.map((change) => change.kind === "delete" && [change.key, change.modRevision])).toEqual([
      ["a", revision + 1n],
      ["b", revision + 1n],
    ]);
    break;
  }
  expect(await client.revokeLease(42n)).toBe(false);
  await expect(client.keepLease(42n)).rejects.toMatchObject({ reason: "leaseNotFound" });
});

describe("a lock", () => {
  test("is granted to one waiter at a time, in request order, with a rising fencing token", async () => {
    const cluster = await emptyCluster();
    const [first, second, third] = [1, 2, 3].map(() => clientOf(cluster.endpoints));
    if (first === undefined || second === undefined || third === undefined) throw new Error("no clients");
    const had: string[] = [];
    const take = async (name: string, client: PlacementClient) => {
      const lock = await client.lock("jobs");
      had.push(name);
      return lock;
    };
    const a = await take("a", first);
    const queued = async (count: number) => {
      await expect.poll(async () => (await first.range({ prefix: "jobs/" })).entries.length).toBe(count);
    };
    const waitingB = take("b", second);
    await queued(2);
    const cancelling = new AbortController();
    const impatient = third.lock("jobs", { signal: cancelling.signal });
    await queued(3);
    const waitingC = take("c", third);
    await queued(4);
    cancelling.abort(new Error("no time"));
    await expect(impatient).rejects.toThrow("no time");
    await queued(3);
    expect(had).toEqual(["a"]);

    const guarded = (lock: Lock, value: string) =>
      first.txn({ compare: [lock.held], success: [{ kind: "set", key: "state", value }] });
    expect(await guarded(a, "by a")).toMatchObject({ succeeded: true });
    await a.release();
    const b = await waitingB;
    expect(had).toEqual(["a", "b"]);
    expect(await guarded(a, "late")).toMatchObject({ succeeded: false });
    expect(b.revision).toBeGreaterThan(a.revision);
    await b.release();
    expect((await waitingC).revision).toBeGreaterThan(b.revision);
    expect(had).toEqual(["a", "b", "c"]);
  });

  test("ignores ordinary keys under its name", async () => {
    const cluster = await emptyCluster();
    const client = clientOf(cluster.endpoints);
    await client.set("app/config", "x");
    const waitedFor: string[] = [];
    const onWaiting = (key: string) => void waitedFor.push(key);
    const first = await client.lock("app", { onWaiting });
    const over = new AbortController();
    const leaders = client.observe("app", over.signal);
    expect((await leaders.next()).value).toMatchObject({ key: first.key });
    expect(waitedFor).toEqual([]);
    const second = client.lock("app", { onWaiting });
    await expect.poll(() => waitedFor).toEqual([first.key]);
    await client.set("app/other", "y");
    await first.release();
    expect((await leaders.next()).value).toMatchObject({ key: (await second).key });
    over.abort();
  });

  test("is freed after the TTL of a dead holder, and observers see the new leader", async () => {
    const cluster = await TestCluster.start(onTestFinished, 1);
    const [dying, heir, observer] = [1, 2, 3].map(() => clientOf(cluster.endpoints));
    if (dying === undefined || heir === undefined || observer === undefined) throw new Error("no clients");
    const stop = new AbortController();
    const leaders = observer.observe("controller", stop.signal);
    const next = async () => Buffer.from((await leaders.next()).value?.value ?? "nobody").toString();
    expect(await next()).toBe("nobody");
    await dying.campaign("controller", "broker 1", { ttlMs: 3_000 });
    expect(await next()).toBe("broker 1");
    const campaign = heir.campaign("controller", "broker 2");
    await dying.close();
    expect((await campaign).signal.aborted).toBe(false);
    expect(await next()).toBe("broker 2");
    stop.abort();
    expect(await leaders.next()).toMatchObject({ done: true });
  });
});
