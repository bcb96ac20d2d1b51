// Tests locks and elections when the queue is long, changes while clients wait, or has its history compacted.

import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { LockOptions } from "../../../src/store/client/lock.js";
import { failsWith } from "../../client/scripted-nodes.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { FaultyNetwork } from "./faulty-network.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

async function start() {
  const { transport } = await startMemoryNode(onTestFinished);
  const network = new FaultyNetwork(transport);
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  onTestFinished(() => client.close());
  /** Fails the next watch with `compacted`. The returned function resolves once another watch has started. */
  const forgetOnce = () => {
    let watches = 0;
    network.befall = (method) => {
      if (method === "Watch") watches += 1;
      if (method !== "Watch" || watches > 1) return undefined;
      throw failsWith("compacted");
    };
    return () => turnsUntil(() => watches > 1);
  };
  return { client, network, forgetOnce };
}

/** Writes more than one page of keys that sort before all contenders' keys. */
async function fillFirstPage(client: PlacementClient): Promise<void> {
  for (let part = 0; part < 10; part += 1) {
    const keys = Array.from({ length: 128 }, (_, at) => `job/!${part * 128 + at}`);
    await inTime(client.txn({ success: keys.map((key) => ({ kind: "set", key, value: "" })) }));
  }
}

test("a lock without a name is rejected before a lease is granted", async () => {
  const { client } = await start();
  const { name }: { readonly name: string } = JSON.parse("{}");
  const refusal = { reason: "invalidArgument", message: "name must be a string, got undefined" };
  await expect(inTime(client.lock(name))).rejects.toMatchObject(refusal);
  await expect(inTime(client.observe(name).next())).rejects.toMatchObject(refusal);
  expect(await inTime(client.leases())).toEqual([]);
});

test("a lock has one holder even when its key is beyond the first page", async () => {
  const { client } = await start();
  await fillFirstPage(client);
  const held = await inTime(client.lock("job"));
  const waitedFor: string[] = [];
  const next = client.lock("job", { onWaiting: (key) => waitedFor.push(key) });
  await turnsUntil(() => waitedFor.length > 0);
  expect(waitedFor).toEqual([held.key]);
  const leaders = client.observe("job");
  expect((await inTime(leaders.next())).value?.key).toBe(held.key);
  await leaders.return(undefined);
  await inTime(held.release());
  expect((await inTime(next)).revision).toBeGreaterThan(held.revision);
});

test("a waiter gets the lock although its watch is compacted", async () => {
  const { client, forgetOnce } = await start();
  const held = await inTime(client.lock("job"));
  const forgotten = forgetOnce();
  const waitedFor: string[] = [];
  const next = client.lock("job", { onWaiting: (key) => waitedFor.push(key) });
  await forgotten();
  expect(waitedFor).toEqual([held.key]);
  await inTime(held.release());
  expect((await inTime(next)).revision).toBeGreaterThan(held.revision);
});

test("an observer sees each leader once although its watch is compacted", async () => {
  const { client, forgetOnce } = await start();
  const first = await inTime(client.campaign("boss", "first"));
  const forgotten = forgetOnce();
  const leaders = client.observe("boss");
  const next = async () => (await inTime(leaders.next())).value?.text;
  expect(await next()).toBe("first");
  const following = next();
  await forgotten();
  await inTime(first.release());
  expect(await following).toBeUndefined();
  await inTime(client.campaign("boss", "second"));
  expect(await next()).toBe("second");
  await leaders.return(undefined);
});

test("an observer sees every value of the leader, and none of other candidates", async () => {
  const { client, forgetOnce } = await start();
  const leader = await inTime(client.campaign("boss", "one"));
  const { id: leaseId } = await inTime(client.grantLease({ ttlMs: 10_000 }));
  const proclaim = (value: string) => inTime(client.set(leader.key, value, { leaseId: leader.lease.id }));
  const setAsWaiter = (value: string) => inTime(client.set("boss/next", value, { leaseId }));
  const leaders = client.observe("boss");
  const next = async () => (await soon(leaders.next()))?.value?.text;
  expect(await next()).toBe("one");
  // The first watch fails as compacted, so the first value is read and the later ones are watched.
  forgetOnce();
  for (const value of ["two", "three", "four"]) {
    await setAsWaiter(`after ${value}`);
    await proclaim(value);
    expect(await next()).toBe(value);
  }
  await inTime(leader.release());
  expect(await next()).toBe("after four");
  await leaders.return(undefined);
});

test("a candidate whose key is overwritten without a lease leaves the election", async () => {
  const { client } = await start();
  const leader = await inTime(client.campaign("boss", "one"));
  const { id: leaseId } = await inTime(client.grantLease({ ttlMs: 10_000 }));
  await inTime(client.set("boss/next", "two", { leaseId }));
  const leaders = client.observe("boss");
  expect((await soon(leaders.next()))?.value?.text).toBe("one");
  await inTime(client.set(leader.key, "a note"));
  expect((await soon(leaders.next()))?.value?.text).toBe("two");
  await leaders.return(undefined);
});

test("waiters get a lock in arrival order, not in key order", async () => {
  const { client } = await start();
  const holders: bigint[] = [];
  const first = await inTime(client.lock("job"));
  const turns: Promise<void>[] = [];
  // A key starts with its lease id.
  for (const id of [9n, 5n, 7n]) {
    const lease = await inTime(client.grantLease({ id, ttlMs: 600_000 }));
    const isWaiting = new Promise((onWaiting) => {
      const turn = client.lock("job", { lease, onWaiting }).then((lock) => {
        holders.push(id);
        return lock.release();
      });
      turns.push(turn.finally(() => onWaiting(undefined)));
    });
    await inTime(isWaiting);
  }
  expect(holders).toEqual([]);
  await inTime(Promise.all([first.release(), ...turns]));
  expect(holders).toEqual([9n, 5n, 7n]);
});

test("an aborted waiter has left the queue by the time its call rejects", async () => {
  const { client } = await start();
  const held = await inTime(client.lock("job"));
  const waiting = new AbortController();
  const cancelled = client.lock("job", { signal: waiting.signal, onWaiting: () => waiting.abort("enough") });
  const leasesThen = cancelled.catch(() => client.leases());
  expect(await soon(leasesThen)).toMatchObject([{ id: held.lease.id }]);
});

/** Requests the lock and resolves once the request is waiting behind another. */
async function queueUp(client: PlacementClient, options: LockOptions = {}) {
  const waitedFor: string[] = [];
  const lock = client.lock("job", { ...options, onWaiting: (key) => waitedFor.push(key) });
  lock.catch(() => undefined);
  await turnsUntil(() => waitedFor.length > 0);
  return { lock, waitedFor };
}

const queueOf = async (client: PlacementClient) =>
  (await inTime(client.range({ prefix: "job/" }))).entries.map(({ key }) => key);

test("a lock's TTL defaults to ten seconds, and similar names do not conflict", async () => {
  const { client } = await start();
  const onWaiting = () => expect.unreachable("the lock is free");
  await inTime(client.lock("jobs", { onWaiting }));
  await inTime(client.lock("job", { onWaiting, ttlMs: 20_000 }));
  await inTime(client.campaign("jo", "me", { onWaiting, ttlMs: 30_000 }));
  const leases = await inTime(client.leases());
  expect(leases.map(({ ttlMs }) => ttlMs).toSorted()).toEqual([10_000, 20_000, 30_000]);
});

test("calls that share a lease neither share the lock nor end the lease", async () => {
  const { client } = await start();
  const lease = await inTime(client.grantLease({ ttlMs: 600_000 }));
  const first = await inTime(client.lock("job", { lease }));
  const second = await queueUp(client, { lease });
  expect(second.waitedFor).toEqual([first.key]);
  await inTime(first[Symbol.asyncDispose]());
  const { key, signal } = await inTime(second.lock);
  expect(await queueOf(client)).toEqual([key]);
  expect(signal.aborted).toBe(false);
});

test("a waiter whose predecessor aborts goes on to wait for the holder", async () => {
  const { client } = await start();
  const held = await inTime(client.lock("job"));
  const leaving = new AbortController();
  await queueUp(client, { signal: leaving.signal });
  const between = (await queueOf(client)).find((key) => key !== held.key);
  const last = await queueUp(client);
  leaving.abort();
  await turnsUntil(() => last.waitedFor.length > 1);
  expect(last.waitedFor).toEqual([between, held.key]);
});

test("a holder that rewrites its key keeps the lock and wakes no waiter", async () => {
  const { client, network } = await start();
  const held = await inTime(client.campaign("job", "one"));
  const next = await queueUp(client);
  const calls = vi.spyOn(network, "befall");
  await inTime(client.set(held.key, "two", { leaseId: held.lease.id }));
  const later = await queueUp(client);
  expect(later.waitedFor).not.toEqual([held.key]);
  expect(calls.mock.calls.filter(([method]) => method === "Range")).toHaveLength(1);
  expect(await inTime(client.txn({ compare: [held.held] }))).toMatchObject({ succeeded: true });
  expect(next.waitedFor).toEqual([held.key]);
});

test("a release between reading the queue and watching it is not missed", async () => {
  const { client, network } = await start();
  const held = await inTime(client.lock("job", { ttlMs: 600_000 }));
  const leaders = client.observe("job");
  expect((await inTime(leaders.next())).value?.key).toBe(held.key);
  network.befall = (method) => (method === "Watch" ? "refused" : undefined);
  const next = await queueUp(client);
  // The release arrives in the same update as this change.
  await inTime(client.set(held.key, "final value", { leaseId: held.lease.id }));
  await inTime(held.release());
  network.befall = () => undefined;
  await vi.advanceTimersByTimeAsync(1_000);
  const lock = await soon(next.lock);
  expect(lock?.key).toMatch(`job/${lock?.lease.id.toString(16)}-`);
  expect((await soon(leaders.next()))?.value?.key).toBe(lock?.key);
  await leaders.return(undefined);
});

test("a waiter whose key is deleted does not get the lock", async () => {
  const { client } = await start();
  const held = await inTime(client.lock("job"));
  const next = await queueUp(client);
  await inTime(client.deleteRange({ prefix: "job/" }));
  await expect(inTime(next.lock)).rejects.toMatchObject({ reason: "lockLost", outcome: "notApplied" });
  expect(await inTime(client.leases())).toMatchObject([{ id: held.lease.id }]);
});

test("a waiter that loses its lease stops waiting and leaves the queue", async () => {
  const { client } = await start();
  const held = await inTime(client.lock("job"));
  const lease = await inTime(client.grantLease({ ttlMs: 600_000 }));
  const next = await queueUp(client, { lease });
  lease.abandon();
  await expect(soon(next.lock)).rejects.toMatchObject({ reason: "leaseLost" });
  expect(await queueOf(client)).toEqual([held.key]);
});

test.each(["Range", "Watch"])("lock and observe reject when a %s is denied", async (refused) => {
  const reason = "permissionDenied";
  const { client, network } = await start();
  const held = await inTime(client.lock("job"));
  let refusals = 0;
  network.befall = (method) => {
    if (method !== refused) return undefined;
    refusals += 1;
    // Ends the test instead of looping if the client keeps retrying.
    throw failsWith(refusals <= 2 ? reason : "invalidArgument");
  };
  const leaders = client.observe("job");
  await expect(inTime(client.lock("job"))).rejects.toMatchObject({ reason });
  await expect(inTime(leaders.next().then(() => leaders.next()))).rejects.toMatchObject({ reason });
  network.befall = () => undefined;
  expect(await queueOf(client)).toEqual([held.key]);
});

test("an already aborted lock call sends nothing, and disposal ignores a failed release", async () => {
  const { client, network } = await start();
  const held = await inTime(client.lock("job"));
  const calls = vi.spyOn(network, "befall").mockImplementation(() => {
    throw failsWith("permissionDenied");
  });
  const signal = AbortSignal.abort("enough");
  await expect(client.lock("job", { lease: held.lease, signal })).rejects.toBe("enough");
  expect(calls).not.toHaveBeenCalled();
  await inTime(held[Symbol.asyncDispose]());
  expect(calls.mock.calls).toEqual([["RevokeLease"]]);
  expect(held.signal.aborted).toBe(true);
});

test("observing an empty election yields undefined at once, and ends with the client", async () => {
  const { client, network } = await start();
  const leaders = client.observe("boss");
  expect(await soon(leaders.next())).toEqual({ done: false, value: undefined });
  network.befall = () => "refused";
  const next = leaders.next();
  await client.close();
  expect(await inTime(next)).toMatchObject({ done: true });
});
