// Every call of the client about keys, leases and locks, with each of its steps failing once, and with its caller leaving at each:
// the same answers and the same store as if nothing had been, each write once, and nothing left over.

import { getEventListeners } from "node:events";
import { createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { KvService, RaftAdminService, RaftMetricsService } from "../../../src/gen/service_pb.js";
import { RaftNodeError } from "../../../src/node/errors.js";
import { PlacementClient } from "../../../src/placement/client/client.js";
import type { Lease } from "../../../src/placement/client/lease.js";
import { ServiceError, toConnectError } from "../../../src/services/connect-errors.js";
import { kept } from "../../support/garbage.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { NOTHING, soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { type Fault, FaultyNetwork } from "./faulty-network.js";

/** @param lease one that goes on when the operation has ended */
type Operation = (client: PlacementClient, signal: AbortSignal, lease: Lease) => Promise<unknown>;

/** Until then, who wants a lock stands behind the one who has it. */
const WAITING_TURNS = 60;

async function firstOf<T>(items: AsyncIterable<T>, isWanted: (item: T) => boolean): Promise<T | undefined> {
  for await (const item of items) if (isWanted(item)) return item;
  return undefined;
}

const OPERATIONS: Readonly<Record<string, Operation>> = {
  set: async (client, signal) => (await client.set("a", "1", { signal, ifModRevision: undefined })).refused,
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
    const told: unknown[] = [];
    for await (const { changes } of client.watch({ key: "a" }, { fromRevision: revision, signal })) {
      for (const change of changes) told.push(change.kind === "set" && change.entry.text);
      if (told.length >= 2) return told;
    }
    return told;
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

/** Of each iteration it answers the first step, and then nothing. */
function silentNode() {
  async function* once<T>(answer: T, { signal }: HandlerContext) {
    yield answer;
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

/** Those about nodes and users, and what makes no call. */
const OTHERS = [
  ...["constructor", "endpoints", "namespace", "close", "login"],
  ...["members", "leader", "metrics", "watchMetrics", "initialize", "addLearner", "updateAddress"],
  ...["changeMembership", "promote", "remove", "transfer", "takeSnapshot", "downloadSnapshot", "compact"],
];

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

/** So long, a question for the members may be under way, which a client asks after trouble. */
const REFRESH_MS = 2_000;
/** A lease that need not be renewed here. */
const LONG_MS = 86_400_000;

async function start() {
  const node = await startMemoryNode(onTestFinished);
  const network = new FaultyNetwork(node.transport);
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  // With its first call, a client asks for the members, too.
  const lease = await inTime(client.grantLease({ ttlMs: LONG_MS }));
  await vi.advanceTimersByTimeAsync(REFRESH_MS);
  const own = vi.getTimerCount();
  let runs = 0;
  /** In a part of the store of its own, with two keys in it. */
  const run = async (operation: Operation, signal: AbortSignal, befall: FaultyNetwork["befall"]) => {
    runs += 1;
    const part = client.namespace(`${runs}/`);
    await inTime(part.txn({ success: ["a", "b"].map((key) => ({ kind: "set", key, value: "0" })) }));
    network.befall = befall;
    const outcome = await inTime(operation(part, signal, lease)).then(
      (answer) => ({ answer }),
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

test("every call is among these", () => {
  const methods = Object.getOwnPropertyNames(PlacementClient.prototype);
  expect([...Object.keys(OPERATIONS), ...OTHERS].sort()).toEqual(methods.sort());
});

test.each(Object.entries(OPERATIONS))(
  "%s does the same whichever of its steps fails once",
  async (_, operation) => {
    const { run } = await start();
    const { signal } = new AbortController();
    let steps = 0;
    const undisturbed = await run(operation, signal, () => {
      steps += 1;
      return undefined;
    });
    expect(undisturbed.outcome).toHaveProperty("answer");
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
  "%s leaves nothing when its caller gives up at any step",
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
        // Nobody has heard of a lease that was on its way: it ends in its time.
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

test("no attempt begins when the deadline has passed, however late the wait before it ends", async () => {
  const { client, network } = await start();
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const now = vi.spyOn(performance, "now").mockReturnValue(0);
  onTestFinished(() => now.mockRestore());
  let attempts = 0;
  network.befall = () => {
    attempts += 1;
    return "refused";
  };
  const answer = client.get("a", { deadlineMs: 1_000 });
  await turnsUntil(() => vi.getTimerCount() > 0);
  // The timer of the wait is late.
  now.mockReturnValue(1_000);
  await expect(inTime(answer)).rejects.toThrow("did not succeed within 1000 ms");
  expect(attempts).toBe(1);
});

test.each([0, -1, Number.NaN])("a deadline of %s ms is refused", async (deadlineMs) => {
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

test("what is given up before it begins is not sent, and says so", async () => {
  const { client, network } = await start();
  let attempts = 0;
  network.befall = () => {
    attempts += 1;
    return undefined;
  };
  const signal = AbortSignal.abort(new Error("no more need"));
  const refusal = { reason: "aborted", outcome: "notApplied", cause: signal.reason };
  await expect(client.set("a", "1", { signal })).rejects.toMatchObject(refusal);
  await expect(client.get("a", { signal })).rejects.toMatchObject(refusal);
  expect(attempts).toBe(0);
});

test.each(Object.entries(ITERATIONS))(
  "%s ends at once when it is left, whether or not its next step is awaited, and leaves no stream open",
  async (_, iterate) => {
    const network = new FaultyNetwork(silentNode());
    const client = new PlacementClient({ endpoints: "node:1", dialer: network });
    const { signal } = new AbortController();
    await iterate(client, signal).return(undefined);
    expect(await soon(firstOf(iterate(client, signal), () => true))).toBeDefined();
    expect(network.open).toBe(0);
    const ways: Readonly<Record<string, (steps: AsyncGenerator<unknown>) => Promise<unknown>>> = {
      return: (steps) => steps.return(undefined),
      throw: (steps) => expect(steps.throw(new Error("enough"))).rejects.toThrow("enough"),
    };
    for (const [way, leave] of Object.entries(ways)) {
      const steps = iterate(client, signal);
      await steps.next();
      const next = steps.next();
      await turnsUntil(() => network.open > 0);
      expect(await soon(leave(steps).then(() => "left")), way).toBe("left");
      expect(await next).toMatchObject({ done: true });
      expect([network.open, getEventListeners(signal, "abort")]).toEqual([0, []]);
    }
  },
);

test.each(["watch", "observe", "watchMetrics"])(
  "%s ends with its signal, also at its beginning",
  async (name) => {
    const client = new PlacementClient({ endpoints: "node:1", dialer: new FaultyNetwork(silentNode()) });
    const ending = new AbortController();
    const first = ITERATIONS[name]?.(client, ending.signal).next();
    ending.abort();
    expect(await first).toMatchObject({ done: true });
  },
);

test("a client that is closed waits for no other attempt", async () => {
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
  // With the two of the lease.
  expect(vi.getTimerCount()).toBe(own - 2);
});

test("nobody renews a lease that was granted while its client closed", async () => {
  const { client } = await start();
  const part = client.namespace("part/");
  for (const [closing, asking] of [
    [part, part.namespace("of it/")],
    [part, part],
    [client, client],
  ] as const) {
    const granting = asking.grantLease({ ttlMs: LONG_MS });
    await closing.close();
    expect((await inTime(granting)).signal.aborted).toBe(true);
  }
});

test("a client that goes on holds none of the leases, locks and parts of itself that have ended", async () => {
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

test("a lock or an election that cannot be had says why", async () => {
  const { client } = await start();
  const tooLarge = client.campaign("boss", "x".repeat(2 ** 21));
  await expect(inTime(tooLarge)).rejects.toMatchObject({ reason: "tooLarge", endpoint: "node:1" });
});

test("what was given up in an outage stands in nobody's way after it, although its lease lives on", async () => {
  const { client, network, lease } = await start();
  const held = await inTime(client.lock("job", { lease }));
  const leaving = new AbortController();
  const waiting = client.lock("job", { lease, signal: leaving.signal });
  await pause(WAITING_TURNS);
  const queue = async () => (await inTime(client.range({ prefix: "job/" }))).entries.length;
  expect(await queue()).toBe(2);
  network.befall = () => "refused";
  const leftMs = performance.now();
  leaving.abort(new Error("it took too long"));
  await expect(inTime(waiting)).rejects.toThrow("it took too long");
  expect(performance.now() - leftMs).toBeLessThan(1_000);
  await expect(inTime(held.release())).rejects.toMatchObject({ reason: "unreachable" });
  network.befall = () => undefined;
  await vi.advanceTimersByTimeAsync(REFRESH_MS);
  await turnsUntil(() => network.open === 0);
  expect([await queue(), lease.signal.aborted]).toEqual([0, false]);
});

test("nobody tries for ever to free a lock that may not be had, or whose lease has ended", async () => {
  const { client, network, lease } = await start();
  const own = vi.getTimerCount();
  const refusal = new ServiceError("permissionDenied", "you may not");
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
  // With the two of the lease.
  expect(vi.getTimerCount()).toBe(own - 2);
});

test("nobody tries to free a lock whose client is closed, however long its lease lives", async () => {
  const { client, network, lease } = await start();
  const own = vi.getTimerCount();
  const other = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  const held = await inTime(other.lock("job", { lease }));
  await vi.advanceTimersByTimeAsync(REFRESH_MS);
  network.befall = () => "refused";
  await expect(inTime(held.release())).rejects.toMatchObject({ reason: "unreachable" });
  expect(vi.getTimerCount()).toBe(own + 1);
  await other.close();
  await pause(WAITING_TURNS);
  expect([vi.getTimerCount(), lease.signal.aborted]).toEqual([own, false]);
  await client.close();
});

async function pause(turns: number): Promise<void> {
  for (let turn = 0; turn < turns; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}
