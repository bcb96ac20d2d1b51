// Injects a fault or a cancellation at each step of every key, lease and lock operation. A fault must not change the result or
// the store, each write must be applied once, and nothing may leak.

import { getEventListeners } from "node:events";
import { createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { toConnectError } from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { Lease } from "../../../src/store/client/lease.js";
import { kept } from "../../support/garbage.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { words } from "../../support/words.js";
import { NOTHING, soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { type Fault, FaultyNetwork } from "./faulty-network.js";

/** @param lease A lease that outlives the operation. */
type Operation = (client: PlacementClient, signal: AbortSignal, lease: Lease) => Promise<unknown>;

/** Enough turns for a waiter to queue behind the lock's holder. */
const WAITING_TURNS = 60;

async function firstOf<T>(items: AsyncIterable<T>, isWanted: (item: T) => boolean): Promise<T | undefined> {
  for await (const item of items) if (isWanted(item)) return item;
  return undefined;
}

const OPERATIONS: Readonly<Record<string, Operation>> = {
  set: async (client, signal) => (await client.set("a", "1", { signal })).refused,
  delete: async (client, signal) => (await client.delete("a", { signal })).deleted,
  deleteRange: async (client, signal) => (await client.deleteRange({ prefix: "" }, { signal })).deleted,
  txn: async (client, signal) => {
    const { succeeded, results } = await client.txn(
      {
        compare: [{ key: "new", exists: false }],
        success: [{ kind: "set", key: "new", value: "1" }],
        failure: [{ kind: "set", key: "again", value: "1" }],
      },
      { signal },
    );
    return [succeeded, results];
  },
  get: async (client, signal) => (await client.get("a", { signal }))?.text,
  exists: (client, signal) => client.exists("a", { signal }),
  range: async (client, signal) =>
    (await client.range({ prefix: "" }, { signal })).entries.map(({ key }) => key),
  entries: async (client, signal) => {
    const keys: string[] = [];
    for await (const { key } of client.entries({ prefix: "" }, { limit: 1, signal })) keys.push(key);
    return keys;
  },
  watch: async (client, signal) => {
    const { revision } = await client.set("a", "1", { signal });
    await client.set("a", "2", { signal });
    const received: unknown[] = [];
    for await (const { changes } of client.watch({ key: "a" }, { fromRevision: revision, signal })) {
      for (const change of changes) received.push(change.kind === "set" && change.entry.text);
      if (received.length >= 2) return received;
    }
    return received;
  },
  grantLease: async (client, signal) => {
    const lease = await client.grantLease({ ttlMs: 60_000, signal });
    try {
      await client.set("leased", "1", { leaseId: lease.id, signal });
      return (await client.get("leased", { signal }))?.leaseId === lease.id;
    } finally {
      await lease.revoke();
    }
  },
  keepLease: async (client, signal) => {
    const granted = await client.grantLease({ ttlMs: 60_000, signal });
    granted.abandon();
    const lease = await client.keepLease(granted.id, { signal }).catch(async (error: unknown) => {
      await client.revokeLease(granted.id);
      throw error;
    });
    await lease.revoke();
    return lease.id === granted.id && lease.ttlMs;
  },
  revokeLease: async (client, signal) => {
    const granted = await client.grantLease({ ttlMs: 60_000, signal });
    granted.abandon();
    return client.revokeLease(granted.id);
  },
  leases: async (client, signal) => (await client.leases({ signal })).length,
  lock: async (client, signal, lease) => {
    const first = await client.lock("job", { signal });
    const waiting = client.lock("job", { lease, signal });
    waiting.catch(() => undefined);
    await pause(WAITING_TURNS);
    await first.release();
    const second = await waiting;
    await second.release();
    return [first.signal.aborted, second.signal.aborted, second.revision > first.revision];
  },
  campaign: async (client, signal, lease) => {
    const won = await client.campaign("boss", "me", { lease, signal });
    try {
      return (await firstOf(client.observe("boss", signal), () => true))?.text;
    } finally {
      await won.release();
    }
  },
  observe: async (client, signal) => {
    const before = await firstOf(client.observe("nobody", signal), () => true);
    const lock = await client.campaign("somebody", "me", { signal });
    try {
      return [before, (await firstOf(client.observe("somebody", signal), (leader) => !!leader))?.text];
    } finally {
      await lock.release();
    }
  },
};

type Iteration = (client: PlacementClient, signal?: AbortSignal) => AsyncGenerator<unknown>;

const ITERATIONS: Readonly<Record<string, Iteration>> = {
  watch: (client, signal) => client.watch({ prefix: "" }, { signal }),
  observe: (client, signal) => client.observe("job", signal),
  entries: (client, signal) => client.entries({ prefix: "" }, { limit: 1, signal }),
  watchMetrics: (client, signal) => client.watchMetrics("node:1", { signal }),
  downloadSnapshot: (client, signal) => client.downloadSnapshot("node:1", { signal }),
};

/** Creates a node that responds to the first step of each iteration and then stays silent. */
function silentNode() {
  async function* once<T>(response: T, { signal }: HandlerContext) {
    yield response;
    await silence(signal);
  }
  const silence = (signal: AbortSignal) =>
    new Promise<never>((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  return createRouterTransport((router) => {
    router.service(KvService, {
      range: ({ limit, pageToken }, { signal }) =>
        pageToken.length > 0
          ? silence(signal)
          : { entries: [{ key: "a", leaseId: 1n }], nextPageToken: new Uint8Array(limit) },
      watch: (_, context) => once({ revision: 1n }, context),
    });
    router.service(RaftMetricsService, { watchMetrics: (_, context) => once({}, context) });
    router.service(RaftAdminService, {
      downloadSnapshot: (_, context) => once({ part: { case: "snapshot", value: {} } } as const, context),
    });
  });
}

/** Calls about nodes and users, and members that make no call. */
const OTHERS = words`constructor endpoints namespace close login
  members leader metrics watchMetrics initialize addLearner updateAddress
  changeMembership promote remove transfer takeSnapshot downloadSnapshot compact
  skipEntry`;

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

/** How long the member refresh that follows a failure may be in flight. */
const REFRESH_MS = 2_000;
/** A TTL so long that these tests need no renewal. */
const LONG_MS = 86_400_000;

async function start() {
  const node = await startMemoryNode(onTestFinished);
  const network = new FaultyNetwork(node.transport);
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  // The client's first call also triggers a member refresh.
  const lease = await inTime(client.grantLease({ ttlMs: LONG_MS }));
  await vi.advanceTimersByTimeAsync(REFRESH_MS);
  const own = vi.getTimerCount();
  let runs = 0;
  /** Runs the operation in a fresh namespace that contains two keys. */
  const run = async (operation: Operation, signal: AbortSignal, befall: FaultyNetwork["befall"]) => {
    runs += 1;
    const part = client.namespace(`${runs}/`);
    await inTime(part.txn({ success: ["a", "b"].map((key) => ({ kind: "set", key, value: "0" })) }));
    network.befall = befall;
    const outcome = await inTime(operation(part, signal, lease)).then(
      (response) => ({ response }),
      (error: unknown) => ({ error }),
    );
    network.befall = () => undefined;
    expect(await node.left()).toEqual(NOTHING);
    await vi.advanceTimersByTimeAsync(REFRESH_MS);
    await turnsUntil(() => vi.getTimerCount() === own && network.open === 0);
    expect({ open: network.open, timers: vi.getTimerCount() - own }).toEqual({ open: 0, timers: 0 });
    expect(getEventListeners(signal, "abort")).toEqual([]);
    const { entries } = await inTime(part.range({ prefix: "" }));
    const store = entries.map(({ key, text, version }) => `${key}=${text} v${version}`);
    return { outcome, store, leases: await inTime(client.leases()) };
  };
  return { run, client, network, lease };
}

test("every client method is listed", () => {
  const methods = Object.getOwnPropertyNames(PlacementClient.prototype);
  expect([...Object.keys(OPERATIONS), ...OTHERS].sort()).toEqual(methods.sort());
});

test.each(Object.entries(OPERATIONS))(
  "%s gives the same result when any one step fails once",
  async (_, operation) => {
    const { run } = await start();
    const { signal } = new AbortController();
    let steps = 0;
    const undisturbed = await run(operation, signal, () => {
      steps += 1;
      return undefined;
    });
    expect(undisturbed.outcome).toHaveProperty("response");
    expect(steps).toBeGreaterThan(0);
    for (const fault of ["refused", "lost"] satisfies Fault[]) {
      for (let failing = 1; failing <= steps; failing += 1) {
        let step = 0;
        const disturbed = await run(operation, signal, () => {
          step += 1;
          return step === failing ? fault : undefined;
        });
        expect(disturbed, `step ${failing} ${fault}`).toEqual(undisturbed);
      }
    }
  },
);

test.each(Object.entries(OPERATIONS))(
  "%s leaves nothing behind when cancelled at any step",
  async (_, operation) => {
    const { run } = await start();
    for (const turns of [0, 3]) {
      let isOver = false;
      for (let last = 1; !isOver; last += 1) {
        const leaving = new AbortController();
        let step = 0;
        const { leases, store } = await run(operation, leaving.signal, () => {
          step += 1;
          if (step !== last) return undefined;
          if (turns === 0) leaving.abort();
          else void pause(turns).then(() => leaving.abort());
          return undefined;
        });
        isOver = step < last;
        // A lease whose grant was in flight is unknown to the client, and is left to expire.
        expect(
          leases.filter(({ keys }) => keys > 0),
          `step ${last}`,
        ).toEqual([]);
        expect(
          store.filter((entry) => /^(job|boss|somebody|leased)/.test(entry)),
          `step ${last}`,
        ).toEqual([]);
      }
    }
  },
);

test("no attempt starts after the deadline, even if the backoff timer fires late", async () => {
  const { client, network } = await start();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const now = vi.spyOn(performance, "now").mockReturnValue(0);
  onTestFinished(() => now.mockRestore());
  let attempts = 0;
  network.befall = () => {
    attempts += 1;
    return "refused";
  };
  const response = client.get("a", { deadlineMs: 1_000 });
  await turnsUntil(() => vi.getTimerCount() > 0);
  // The backoff timer fires late.
  now.mockReturnValue(1_000);
  await expect(inTime(response)).rejects.toThrow("did not succeed within 1000 ms");
  expect(attempts).toBe(1);
});

test.each([0, -1, Number.NaN])("a deadline of %s ms is rejected", async (deadlineMs) => {
  const { client, network } = await start();
  let attempts = 0;
  network.befall = () => {
    attempts += 1;
    return undefined;
  };
  const refusal = { reason: "invalidArgument", outcome: "notApplied" };
  await expect(client.get("a", { deadlineMs })).rejects.toMatchObject(refusal);
  await expect(client.set("a", "1", { deadlineMs })).rejects.toMatchObject(refusal);
  expect(attempts).toBe(0);
});

test("a call with an already aborted signal is rejected without being sent", async () => {
  const { client, network } = await start();
  let attempts = 0;
  network.befall = () => {
    attempts += 1;
    return undefined;
  };
  const signal = AbortSignal.abort(new Error("no longer needed"));
  const refusal = { reason: "aborted", outcome: "notApplied", cause: signal.reason };
  await expect(client.set("a", "1", { signal })).rejects.toMatchObject(refusal);
  await expect(client.get("a", { signal })).rejects.toMatchObject(refusal);
  expect(attempts).toBe(0);
});

test.each(Object.entries(ITERATIONS))(
  "%s closes its stream at once on return or throw, even with next() pending",
  async (_, iterate) => {
    const network = new FaultyNetwork(silentNode());
    const client = new PlacementClient({ endpoints: "node:1", dialer: network });
    const { signal } = new AbortController();
    await iterate(client, signal).return(undefined);
    expect(await soon(firstOf(iterate(client, signal), () => true))).toBeDefined();
    expect(network.open).toBe(0);
    const exits: Readonly<Record<string, (steps: AsyncGenerator<unknown>) => Promise<unknown>>> = {
      return: (steps) => steps.return(undefined),
      throw: (steps) => expect(steps.throw(new Error("enough"))).rejects.toThrow("enough"),
    };
    for (const [exit, leave] of Object.entries(exits)) {
      const steps = iterate(client, signal);
      await steps.next();
      const next = steps.next();
      await turnsUntil(() => network.open > 0);
      expect(await soon(leave(steps).then(() => "left")), exit).toBe("left");
      expect(await next).toMatchObject({ done: true });
      expect([network.open, getEventListeners(signal, "abort")]).toEqual([0, []]);
    }
  },
);

test.each(["watch", "observe", "watchMetrics"])(
  "%s ends when its signal aborts before the first result",
  async (name) => {
    const client = new PlacementClient({ endpoints: "node:1", dialer: new FaultyNetwork(silentNode()) });
    const ending = new AbortController();
    const first = ITERATIONS[name]?.(client, ending.signal).next();
    ending.abort();
    expect(await first).toMatchObject({ done: true });
  },
);

test("closing a client ends a call that is waiting to retry", async () => {
  const { client, network } = await start();
  const own = vi.getTimerCount();
  const refusal = new RaftNodeError("noSpace", "the disk is full");
  network.befall = () => {
    throw toConnectError(refusal, "write", { leaderId: undefined, leaderAddress: undefined });
  };
  const writing = client.set("a", "1", { deadlineMs: 60_000 });
  writing.catch(() => undefined);
  await turnsUntil(() => vi.getTimerCount() > own);
  await client.close();
  expect(await soon(writing.catch((error: unknown) => error))).toMatchObject({
    reason: "noSpace",
    outcome: "notApplied",
  });
  // The lease's two timers are gone as well.
  expect(vi.getTimerCount()).toBe(own - 2);
});

test("a lease granted while its client closes is not renewed", async () => {
  const { client } = await start();
  const part = client.namespace("part/");
  for (const [closing, calling] of [
    [part, part.namespace("nested/")],
    [part, part],
    [client, client],
  ] as const) {
    const granting = calling.grantLease({ ttlMs: LONG_MS });
    await closing.close();
    expect((await inTime(granting)).signal.aborted).toBe(true);
  }
});

test("a client does not retain ended leases, locks and namespaces", async () => {
  const { client } = await start();
  const ended = new Map<string, WeakRef<object>>();
  const use = async () => {
    const part = client.namespace("part/");
    const revoked = await inTime(client.grantLease({ ttlMs: LONG_MS }));
    const abandoned = await inTime(part.grantLease({ ttlMs: LONG_MS }));
    const lock = await inTime(part.lock("job"));
    for (const [name, one] of Object.entries({ part, revoked, abandoned, lock })) {
      ended.set(name, new WeakRef(one));
    }
    await inTime(revoked.revoke());
    abandoned.abandon();
    await inTime(lock.release());
  };
  await use();
  expect(await kept(ended)).toEqual([]);
  await client.close();
});

test("a failed campaign reports the reason", async () => {
  const { client } = await start();
  const tooLarge = client.campaign("boss", "x".repeat(2 ** 21));
  await expect(inTime(tooLarge)).rejects.toMatchObject({ reason: "tooLarge", endpoint: "node:1" });
});

test("locks given up during an outage are freed afterwards, although the lease lives on", async () => {
  const { client, network, lease } = await start();
  const held = await inTime(client.lock("job", { lease }));
  const leaving = new AbortController();
  const waiting = client.lock("job", { lease, signal: leaving.signal });
  await pause(WAITING_TURNS);
  const queue = async () => (await inTime(client.range({ prefix: "job/" }))).entries.length;
  expect(await queue()).toBe(2);
  network.befall = () => "refused";
  const leftMs = performance.now();
  leaving.abort(new Error("timed out"));
  await expect(inTime(waiting)).rejects.toThrow("timed out");
  expect(performance.now() - leftMs).toBeLessThan(1_000);
  await expect(inTime(held.release())).rejects.toMatchObject({ reason: "unreachable" });
  network.befall = () => undefined;
  await vi.advanceTimersByTimeAsync(REFRESH_MS);
  await turnsUntil(() => network.open === 0);
  expect([await queue(), lease.signal.aborted]).toEqual([0, false]);
});

test("releasing a lock is not retried after permissionDenied or after its lease ends", async () => {
  const { client, network, lease } = await start();
  const own = vi.getTimerCount();
  const refusal = new ServiceError("permissionDenied", "permission denied");
  network.befall = () => {
    throw toConnectError(refusal, "write", { leaderId: undefined, leaderAddress: undefined });
  };
  await expect(inTime(client.lock("job", { lease }))).rejects.toMatchObject({ reason: "permissionDenied" });
  expect(vi.getTimerCount()).toBe(own);
  network.befall = () => undefined;
  const held = await inTime(client.lock("job", { lease }));
  network.befall = () => "refused";
  await expect(inTime(held.release())).rejects.toMatchObject({ reason: "unreachable" });
  expect(vi.getTimerCount()).toBe(own + 1);
  lease.abandon();
  await pause(WAITING_TURNS);
  // The lease's two timers are gone as well.
  expect(vi.getTimerCount()).toBe(own - 2);
});

async function pause(turns: number): Promise<void> {
  for (let turn = 0; turn < turns; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}
