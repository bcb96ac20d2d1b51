// The client calls that a load makes: the keys it writes and removes, each kind of operation, and how results are counted.

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { removeLoadKeys, writeLoadKeys } from "../../../src/cli/commands/bench.js";
import { type LoadOptions, percentileMs, runLoad } from "../../../src/cli/load/load.js";
import {
  loadKey,
  OPERATION_KINDS,
  type OperationKind,
  runOperation,
} from "../../../src/cli/load/operations.js";
import { PlacementError } from "../../../src/client/error.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { delay } from "../../../src/util/delay.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { replace, simulateTime } from "../surroundings.js";

const CALL_MS = 5;
const value = Uint8Array.of(7);

/** Each call takes a little simulated time and then updates `keys`. */
function standInForStore() {
  simulateTime();
  const client = new PlacementClient({ endpoints: ["h:1"] });
  onTestFinished(() => client.close());
  const store = { client, keys: new Set<string>(), calls: [] as unknown[][], txnSizes: [] as number[] };
  const stub = (name: keyof PlacementClient, of: (...args: never[]) => unknown = () => {}) =>
    replace(client, name, async (...args: never[]) => {
      store.calls.push([name, ...args]);
      await delay(systemClock, CALL_MS);
      return of(...args);
    });
  stub("set");
  stub("get");
  stub("txn", ({ success }: { success: readonly { kind: string; key: string }[] }) => {
    store.txnSizes.push(success.length);
    for (const { kind, key } of success) store.keys[kind === "delete" ? "delete" : "add"](key);
  });
  stub("range", ({ prefix }: { prefix: string }, { limit }: { limit: number }) => {
    const found = [...store.keys].filter((key) => key.startsWith(prefix));
    return { entries: found.slice(0, limit).map((key) => ({ key })) };
  });
  return store;
}

/** Advances time, and returns the result with the time at which it was ready. */
async function ended<T>(work: Promise<T>): Promise<{ readonly result: T; readonly atMs: number }> {
  const timed = work.then((result) => ({ result, atMs: performance.now() }));
  await vi.advanceTimersByTimeAsync(60_000);
  return timed;
}

const keysUpTo = (count: number) => Array.from({ length: count }, (_, nth) => loadKey("k/", nth));
const never = new AbortController().signal;

describe("load keys", () => {
  test("keys sort in numeric order", () => {
    const keys = [0, 9, 10, 999_999_999].map((nth) => loadKey("k/", nth));
    expect(keys.toSorted()).toEqual(keys);
  });

  test.each([
    { keys: 250, valueBytes: 0, txnSizes: [100, 100, 50], rounds: 1 },
    { keys: 9, valueBytes: 60 * 1024, txnSizes: [4, 4, 1], rounds: 1 },
    { keys: 9, valueBytes: 300 * 1024, txnSizes: new Array(9).fill(1), rounds: 2 },
  ])(
    "writes $keys keys of $valueBytes bytes once each, eight transactions at a time",
    async ({ keys, valueBytes, txnSizes, rounds }) => {
      const store = standInForStore();
      const progress: number[] = [];
      const stored: number[] = [];
      const written = writeLoadKeys(store.client, "k/", keys, new Uint8Array(valueBytes), never, (done) => {
        progress.push(done);
        stored.push(store.keys.size);
      });
      expect((await ended(written)).atMs).toBe(rounds * CALL_MS);
      expect([[...store.keys], store.txnSizes, progress]).toEqual([keysUpTo(keys), txnSizes, stored]);
      expect(store.calls[0]).toHaveProperty("1.success.0.value.length", valueBytes);
    },
  );

  test("does not remove keys twice when one transaction is slow", async () => {
    const store = standInForStore();
    store.keys = new Set(keysUpTo(101));
    const txn = store.client.txn;
    vi.spyOn(store.client, "txn").mockImplementationOnce(async (request) => {
      await delay(systemClock, 10 * CALL_MS);
      return txn(request);
    });
    await ended(removeLoadKeys(store.client, "k/", never, () => {}));
    expect(store.txnSizes).toEqual([1, 100]);
  });

  test.each([
    ["until none is left", false, [800, 950]],
    ["until it is stopped", true, [800]],
  ])("removes only its own keys, in transactions of 100, %s", async (_, isStopped, expected) => {
    const store = standInForStore();
    store.keys = new Set(["other", ...keysUpTo(950)]);
    const over = new AbortController();
    const progress: number[] = [];
    const removed = removeLoadKeys(store.client, "k/", over.signal, (done) => {
      progress.push(done);
      if (isStopped) over.abort();
    });
    await ended(removed);
    expect(progress).toEqual(expected);
    expect([...store.keys]).toEqual(["other", ...keysUpTo(950).slice(expected.at(-1))]);
    expect(store.txnSizes).toEqual([...new Array(8).fill(100), ...(isStopped ? [] : [100, 50])]);
    expect(store.calls[0]).toEqual(["range", { prefix: "k/" }, { limit: 800, keysOnly: true }]);
  });
});

const key = "k/000000009";
const set = { kind: "set", key, value };
const CALLS: Readonly<Record<OperationKind, readonly unknown[]>> = {
  set: ["set", key, value],
  get: ["get", key],
  "get-serializable": ["get", key, { consistency: "serializable" }],
  txn: ["txn", { compare: [{ key, exists: true }], success: [{ kind: "get", key }, set], failure: [set] }],
  range: ["range", { start: key, end: "k/~" }, { limit: 100 }],
};

test.each(OPERATION_KINDS)(
  "%s makes one call on one of the keys and waits for the response",
  async (kind) => {
    const { client, calls } = standInForStore();
    const target = { client, prefix: "k/", keys: 10, value, random: () => 0.999 };
    const { atMs } = await ended(runOperation(kind, target));
    expect([calls, atMs]).toEqual([[CALLS[kind]], CALL_MS]);
  },
);

describe("runLoad", () => {
  function start(client: PlacementClient, options: Partial<LoadOptions>) {
    const target = { client, prefix: "k/", keys: 10, value, random: () => 0 };
    return ended(runLoad({ ...target, next: () => "set", inFlight: 1, durationMs: 100, ...options }));
  }

  test("keeps inFlight operations running, and counts responses per kind and in total", async () => {
    const { client } = standInForStore();
    await vi.advanceTimersByTimeAsync(1_000);
    let started = 0;
    const responded: number[] = [];
    const { result } = await start(client, {
      inFlight: 3,
      durationMs: 12,
      next: () => (started++ % 3 === 0 ? "get" : "set"),
      onResponse: (count) => responded.push(count),
    });
    const counts = [...result.kinds].map(([kind, { latencies }]) => `${latencies.count} ${kind}`);
    expect([counts, responded]).toEqual([
      ["3 get", "6 set"],
      [1, 2, 3, 4, 5, 6, 7, 8, 9],
    ]);
    expect(result.seconds, "measured until the last response").toBe(0.015);
  });

  test("starts no further operation once stopped", async () => {
    const { client, calls } = standInForStore();
    const over = new AbortController();
    setTimeout(() => over.abort(), CALL_MS + 1);
    const { atMs } = await start(client, { signal: over.signal });
    expect([calls.length, atMs]).toEqual([2, 2 * CALL_MS]);
  });

  test("counts failures by reason, separately from responses, and pauses after each", async () => {
    const { client } = standInForStore();
    const refused = new PlacementError("no", "noLeader", "notApplied", undefined, undefined);
    vi.spyOn(client, "set").mockRejectedValue(refused).mockRejectedValueOnce(new TypeError("odd"));
    const onResponse = vi.fn();
    const { result, atMs } = await start(client, { maxOperations: 3, onResponse });
    const { failures = [], latencies } = result.kinds.get("set") ?? {};
    expect(Object.fromEntries(failures)).toEqual({ noLeader: 2, "TypeError: odd": 1 });
    expect([latencies && percentileMs(latencies, 50), onResponse.mock.calls, atMs]).toEqual([
      Number.NaN,
      [],
      30,
    ]);
  });

  test("records an instant response as the minimum latency", async () => {
    const { client } = standInForStore();
    replace(client, "set", async () => {});
    const { result } = await start(client, { maxOperations: 1 });
    const { failures, latencies } = result.kinds.get("set") ?? {};
    expect([failures?.size, latencies && percentileMs(latencies, 100)]).toEqual([0, 0.001]);
  });
});
