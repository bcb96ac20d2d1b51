// Locks and elections where the queue is long, or nobody remembers any more what became of it.

import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { PlacementClient } from "../../../src/placement/client/client.js";
import { ServiceError, toConnectError } from "../../../src/services/connect-errors.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { FaultyNetwork } from "./faulty-network.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

function compacted(): Error {
  const forgotten = new ServiceError("compacted", "too long ago");
  return toConnectError(forgotten, "read", { leaderId: undefined, leaderAddress: undefined });
}

async function start() {
  const { transport } = await startMemoryNode(onTestFinished);
  const network = new FaultyNetwork(transport);
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  onTestFinished(() => client.close());
  /** The next watch that is asked for hears that. Resolves when there is another one. */
  const forgetOnce = () => {
    let watches = 0;
    network.befall = (method) => {
      if (method === "Watch") watches += 1;
      if (method !== "Watch" || watches > 1) return undefined;
      throw compacted();
    };
    return () => turnsUntil(() => watches > 1);
  };
  return { client, network, forgetOnce };
}

/** Before those of all contenders, and more than one page of a range holds. */
async function fillFirstPage(client: PlacementClient): Promise<void> {
  for (let part = 0; part < 10; part += 1) {
    const keys = Array.from({ length: 128 }, (_, at) => `job/!${part * 128 + at}`);
    await inTime(client.txn({ success: keys.map((key) => ({ kind: "set", key, value: "" })) }));
  }
}

test("a lock without a name is nobody's, and takes no lease", async () => {
  const { client } = await start();
  const { name }: { readonly name: string } = JSON.parse("{}");
  const refusal = { reason: "invalidArgument", message: "name must be text, is undefined" };
  await expect(inTime(client.lock(name))).rejects.toMatchObject(refusal);
  await expect(inTime(client.observe(name).next())).rejects.toMatchObject(refusal);
  expect(await inTime(client.leases())).toEqual([]);
});

test("a lock has one holder, however many other keys stand before its own", async () => {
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

test("who waits for a lock gets it, also when the past is forgotten meanwhile", async () => {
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

test("a queue whose revision is forgotten between two of its pages is read again", async () => {
  const { client, network } = await start();
  await fillFirstPage(client);
  let pages = 0;
  network.befall = (method) => {
    if (method === "Range") pages += 1;
    if (method === "Range" && pages === 2) throw compacted();
    return undefined;
  };
  const outcome = await inTime(client.lock("job")).then(() => "held", String);
  expect([outcome, pages]).toEqual(["held", 4]);
});

test("who observes an election hears of each leader once, also when the past is forgotten meanwhile", async () => {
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

test("who observes an election hears of each value of the leader, and of no other candidate's", async () => {
  const { client, forgetOnce } = await start();
  const leader = await inTime(client.campaign("boss", "one"));
  const { id: leaseId } = await inTime(client.grantLease({ ttlMs: 10_000 }));
  const say = (value: string) => inTime(client.set(leader.key, value, { leaseId: leader.lease.id }));
  const sayWaiting = (value: string) => inTime(client.set("boss/next", value, { leaseId }));
  const leaders = client.observe("boss");
  const next = async () => (await soon(leaders.next()))?.value?.text;
  expect(await next()).toBe("one");
  // The first watch finds the past forgotten: this value is read, the later ones are watched.
  forgetOnce();
  for (const value of ["two", "three", "four"]) {
    await sayWaiting(`after ${value}`);
    await say(value);
    expect(await next()).toBe(value);
  }
  await inTime(leader.release());
  expect(await next()).toBe("after four");
  await leaders.return(undefined);
});

test("whose place in an election is written over without a lease is no candidate any more", async () => {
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

test("a lock goes to its waiters in the order in which they came, whatever their keys are", async () => {
  const { client } = await start();
  const holders: bigint[] = [];
  const first = await inTime(client.lock("job"));
  const turns: Promise<void>[] = [];
  // A key begins with the id of its lease.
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

test("who gives up waiting has left the queue when it is told so, and need not wait for that", async () => {
  const { client } = await start();
  const held = await inTime(client.lock("job"));
  const waiting = new AbortController();
  const given = client.lock("job", { signal: waiting.signal, onWaiting: () => waiting.abort("enough") });
  const leasesThen = given.catch(() => client.leases());
  expect(await soon(leasesThen)).toMatchObject([{ id: held.lease.id }]);
});

test("who gives up before it has a lease hears its own reason, too", async () => {
  const { client, network } = await start();
  const waiting = new AbortController();
  network.befall = (method) => {
    if (method === "GrantLease") waiting.abort("enough");
    return "refused";
  };
  await expect(inTime(client.lock("job", { signal: waiting.signal }))).rejects.toBe("enough");
});
