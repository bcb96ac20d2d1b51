// Tests leases, locks and elections through the client, with three real nodes, real LMDB and HTTP/2.

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { clientOf } from "../support/client.js";
import { TestCluster } from "./cluster.js";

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

describe("a lock", () => {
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
