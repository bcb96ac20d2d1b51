// Tests where and when a watch resumes after a failure, and which failures end it.

import { describe, expect, test, vi } from "vitest";
import {
  endOf,
  failsWith,
  inOrder,
  LOST,
  REFUSED,
  type Reply,
  scriptedClient,
} from "../../client/scripted-nodes.js";

const MARK = { revision: "1" };
const COMPACTED = failsWith("compacted");

/** Follows a watch on two nodes until it throws or has delivered `updates` updates. */
async function follow(updates: number, ...streams: readonly (Reply | Reply[])[]) {
  const { client, callsOf } = scriptedClient(inOrder("Watch", ...streams), { endpoints: "a:1,b:1" });
  const run = async () => {
    let left = updates;
    for await (const _ of client.watch({ key: "k" })) if (--left === 0) break;
    return "followed";
  };
  const end = await endOf(run());
  return { end, attempts: callsOf("Watch").map(({ endpoint, atMs }) => `${endpoint} at ${atMs}`) };
}

test("a watch tries each node once per round with backoff, which a response resets", async () => {
  const { attempts } = await follow(2, ...Array(18).fill(REFUSED), [MARK, LOST], REFUSED, MARK);
  const rounds = [0, 10, 30, 70, 150, 310, 630, 1_130, 1_630, 2_130];
  expect(attempts).toEqual([...rounds.flatMap((ms) => [`a:1 at ${ms}`, `b:1 at ${ms}`]), "a:1 at 2140"]);
});

test.each(["invalidArgument", "unauthenticated", "permissionDenied"] as const)(
  "an established watch ends on %s",
  async (reason) => {
    const { end, attempts } = await follow(2, [MARK, failsWith(reason)]);
    expect(end).toMatchObject({
      reason,
      outcome: "notApplied",
      endpoint: "a:1",
      message: `failed with ${reason}`,
    });
    expect(attempts).toHaveLength(1);
  },
);

describe("compacted revisions", () => {
  test("a watch fails once every node has reported compaction", async () => {
    const { end, attempts } = await follow(1, COMPACTED, REFUSED, REFUSED, COMPACTED);
    expect(end).toMatchObject({ reason: "compacted", endpoint: "b:1" });
    expect(attempts).toHaveLength(4);
  });

  test("a watch fails if one node reports compaction and the other is down for four rounds", async () => {
    const rounds = Array.from({ length: 9 }, () => [COMPACTED, REFUSED]);
    const { end, attempts } = await follow(1, ...rounds.flat());
    expect(end).toMatchObject({ reason: "compacted", endpoint: "a:1" });
    expect(attempts).toHaveLength(9);
  });

  test("a watch forgets compaction reports once it makes progress", async () => {
    const { end } = await follow(2, COMPACTED, [MARK, COMPACTED], MARK);
    expect(end).toBe("followed");
  });
});

test("a watch waits at least two seconds for a node, however short the progress interval", async () => {
  const { client, callsOf } = scriptedClient(inOrder("Watch", "silence", MARK), { endpoints: "a:1,b:1" });
  const updates = client.watch({ key: "k" }, { progressIntervalMs: 100 });
  await endOf(updates.next());
  await updates.return(undefined);
  expect(callsOf("Watch")).toMatchObject([
    { atMs: 0, signal: { aborted: true } },
    { atMs: 2_000, signal: { aborted: true } },
  ]);
});

test("a watch waits for its node if the progress interval is too long for a timer", async () => {
  const { client, callsOf } = scriptedClient(inOrder("Watch", "silence", MARK), { endpoints: "a:1,b:1" });
  const updates = client.watch({ key: "k" }, { progressIntervalMs: 2 ** 31 });
  void updates.next();
  await vi.advanceTimersByTimeAsync(60_000);
  expect(callsOf("Watch")).toHaveLength(1);
  await updates.return(undefined);
});

test("a watch leaves a node that goes silent in the middle of a revision", async () => {
  const { attempts } = await follow(2, [MARK, { revision: "2", partial: true }, "silence"], MARK);
  expect(attempts).toEqual(["a:1 at 0", "b:1 at 20000"]);
});

test("a watch ends without an error when its client is closed", async () => {
  const { client } = scriptedClient(() => client.close().then(() => failsWith("unauthenticated")));
  expect(await endOf(client.watch({ key: "k" }).next())).toEqual({ done: true });
});

test("a watch resumes from the next revision with the same options, after a backoff", async () => {
  const script = inOrder("Watch", [{ revision: "7" }, LOST], { revision: "7" });
  const { client, callsOf } = scriptedClient(script, { random: () => 0.8 });
  const options = { previousValues: true, progressIntervalMs: 400 };
  const updates = client.watch({ key: "k" }, { ...options, fromRevision: 3n });
  await endOf(updates.next().then(() => updates.next()));
  await updates.return(undefined);
  const { atMs, request } = callsOf("Watch")[1] ?? expect.unreachable();
  expect({ atMs, request }).toEqual({
    atMs: 18,
    request: { range: { key: "k" }, ...options, fromRevision: "8" },
  });
});

test("a watch does not refresh the members on every response", async () => {
  const members = { membership: { members: [{ address: "a:1" }] } };
  const watches = inOrder("Watch", [MARK, MARK, MARK]);
  const { client, callsOf } = scriptedClient((call) => (call.method === "Members" ? members : watches(call)));
  const updates = client.watch({ key: "k" });
  for (let marks = 0; marks < 3; marks += 1) {
    await updates.next();
    await vi.advanceTimersByTimeAsync(10_000);
  }
  await updates.return(undefined);
  expect(callsOf("Members")).toHaveLength(1);
});

test("a watch discovers members after its first response, and fails over to them", async () => {
  const members = { membership: { members: [{ address: "new:1" }] } };
  const watches = inOrder("Watch", [MARK, "silence"], MARK);
  const { client, callsOf } = scriptedClient((call) => (call.method === "Members" ? members : watches(call)));
  const updates = client.watch({ key: "k" });
  await endOf(updates.next());
  await endOf(updates.next());
  await updates.return(undefined);
  expect(callsOf("Watch").map(({ endpoint }) => endpoint)).toEqual(["a:1", "new:1"]);
});

describe("many watches", () => {
  const AT_ONCE = 64;
  const FIRST_WAIT_MS = 10;

  function start(count: number, reply: () => Reply | Reply[]) {
    const started = scriptedClient(({ method }) => (method === "Watch" ? reply() : {}));
    const watches = Array.from({ length: count }, () => started.client.namespace("n/").watch({ key: "k" }));
    const firsts = Promise.all(watches.map((watch) => watch.next()));
    const leave = () => Promise.all(watches.map((watch) => watch.return(undefined)));
    return { ...started, watches, firsts, leave };
  }

  test("only a limited number start at once, and queued ones do not time out", async () => {
    const { callsOf, watches, leave } = start(AT_ONCE + 2, () => "silence");
    await vi.advanceTimersByTimeAsync(19_000);
    expect(callsOf("Watch")).toHaveLength(AT_ONCE);
    // Ends a queued watch, and then one that has started.
    for (const watch of [watches.at(-1), watches[0]]) await endOf(Promise.resolve(watch?.return(undefined)));
    await vi.advanceTimersByTimeAsync(2_000);
    expect(callsOf("Watch")[AT_ONCE]).toMatchObject({ atMs: 19_000, signal: { aborted: false } });
    await leave();
    expect(vi.getTimerCount()).toBe(0);
  });

  test("all skip their backoff as soon as one gets a response", async () => {
    let reply: Reply = REFUSED;
    const { firsts, leave, nowMs } = start(3 * AT_ONCE, () => reply);
    await vi.advanceTimersByTimeAsync(0);
    reply = MARK;
    await endOf(firsts);
    expect(nowMs()).toBeLessThan(3 * FIRST_WAIT_MS);
    await leave();
  });

  test("queued ones end without backoff when the client is closed", async () => {
    const { client, firsts, nowMs } = start(3 * AT_ONCE, () => REFUSED);
    await vi.advanceTimersByTimeAsync(0);
    await client.close();
    expect(await endOf(firsts)).toEqual(Array(3 * AT_ONCE).fill({ done: true }));
    expect(nowMs()).toBeLessThan(3 * FIRST_WAIT_MS);
  });
});

test("a watch ended between attempts does not retry and leaves no timer", async () => {
  const { client, callsOf } = scriptedClient(inOrder("Watch", REFUSED));
  const updates = client.watch({ key: "k" });
  void updates.next();
  await vi.advanceTimersByTimeAsync(5);
  await updates.return(undefined);
  await vi.advanceTimersByTimeAsync(0);
  expect({ attempts: callsOf("Watch").length, timers: vi.getTimerCount() }).toEqual({
    attempts: 1,
    timers: 0,
  });
});

test("a namespaced watch strips key prefixes and skips unknown events", async () => {
  const entry = { key: "n/k", modRevision: "2" };
  const events = [
    { kind: "KIND_SET", entry, previous: entry },
    { entry },
    { kind: "KIND_SET" },
    { kind: "KIND_DELETE", entry, previous: entry },
  ];
  const { client } = scriptedClient(inOrder("Watch", { revision: "2", events }));
  const updates = client.namespace("n/").watch({ key: "k" });
  expect((await updates.next()).value?.changes).toMatchObject([
    { kind: "set", entry: { key: "k" }, previous: { key: "k" } },
    { kind: "delete", key: "k", previous: { key: "k" } },
  ]);
  await updates.return(undefined);
});
