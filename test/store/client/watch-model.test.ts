// Nodes interrupt a watch at any point and in any way. Every change must arrive once, in order, and in whole revisions.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import {
  KvService,
  WatchEvent_Kind,
  type WatchEventSchema,
  type WatchRequest,
  type WatchResponse,
  WatchResponseSchema,
} from "../../../src/gen/raftnode/kv_pb.js";
import { ERROR_TABLE } from "../../../src/protocol/connect-errors.js";
import type { ErrorReason } from "../../../src/raft/runtime/outcomes.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { propertyRuns } from "../../support/property.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { turnsUntil } from "../memory-node.js";
import { FaultyNetwork } from "./faulty-network.js";

const ENDS = ["ends", "breaks", "watcherTooSlow", "shuttingDown", "compacted"] as const;

const scripts = fc.record({
  /** The number of keys that each revision changes. With none, only the revision number is reported. */
  revisions: fc.array(fc.integer({ min: 0, max: 4 }), { minLength: 1, maxLength: 8 }),
  /** Each cut ends a stream in the given way after that many responses. When the cuts run out, streams stay open. */
  cuts: fc.array(fc.tuple(fc.integer({ min: 0, max: 5 }), fc.constantFrom(...ENDS)), { maxLength: 6 }),
  /** The number of events per response, used in rotation. */
  sizes: fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 1, maxLength: 4 }),
  endpoints: fc.integer({ min: 1, max: 3 }),
  /** Without a revision, a watch starts with the next write. */
  fromRevision: fc.constantFrom(1n, undefined),
});

interface Change {
  readonly revision: bigint;
  readonly key: string;
}

function responseOf(changes: readonly Change[], revision: bigint, partial: boolean): WatchResponse {
  const events = changes.map(({ key, revision: modRevision }) => {
    const kind = key.endsWith("0") ? WatchEvent_Kind.DELETE : WatchEvent_Kind.SET;
    return { kind, entry: { key, modRevision } } satisfies Parameters<
      typeof create<typeof WatchEventSchema>
    >[1];
  });
  return create(WatchResponseSchema, { revision, partial, events });
}

/** Yields what a node sends starting at a revision, in responses of these sizes. */
function* responsesFrom(from: bigint, changes: readonly Change[], head: bigint, sizes: readonly number[]) {
  yield responseOf([], from - 1n, false);
  const left = changes.filter(({ revision }) => revision >= from);
  for (let at = 0; left.length > 0; at += 1) {
    const part = left.splice(0, sizes[at % sizes.length]);
    const next = left[0]?.revision ?? head + 1n;
    const partial = part.at(-1)?.revision === next;
    yield responseOf(part, next - 1n, partial);
  }
  yield responseOf([], head, false);
}

function errorOf(reason: ErrorReason): ConnectError {
  const { code, outcome } = ERROR_TABLE[reason];
  return new ConnectError(reason, code, undefined, [{ desc: ErrorDetailSchema, value: { reason, outcome } }]);
}

test("a watch backs off even when dialling throws", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => {
    vi.useRealTimers();
  });
  async function* watch() {
    yield responseOf([], 1n, false);
  }
  const network = new FaultyNetwork(createRouterTransport((router) => router.service(KvService, { watch })));
  const triedMs: number[] = [];
  const dialer = {
    dial: () => {
      triedMs.push(performance.now());
      if (triedMs.length <= 5) throw new Error("connection failed");
      return network.dial();
    },
    neverSent: () => true,
    close: async () => {},
  };
  const client = new PlacementClient({ endpoints: "node:1", dialer, random: () => 0.5 });
  const updates = client.watch({ key: "a" });
  expect((await inTime(updates.next())).value).toMatchObject({ revision: 1n });
  expect(new Set(triedMs.slice(0, 6)).size).toBe(6);
  await updates.return(undefined);
  await client.close();
});

test.each([
  { when: "it has already received a response", endpoints: ["a:1"], respondsFirst: true },
  { when: "another node is merely down", endpoints: ["a:1", "down:1"], respondsFirst: false },
])("a watch keeps retrying after a rejected certificate when $when", async ({ endpoints, respondsFirst }) => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  async function* watch() {
    yield responseOf([], 1n, false);
  }
  const node = createRouterTransport((router) => router.service(KvService, { watch }));
  let responsesLeft = respondsFirst ? 1 : 0;
  let refusals = 0;
  const dial = (address: string) => {
    responsesLeft -= 1;
    if (responsesLeft >= 0 || refusals >= 10) return node;
    refusals += 1;
    const code = address === "down:1" ? "ECONNREFUSED" : "CERT_HAS_EXPIRED";
    throw Object.assign(new Error(code), { code });
  };
  const dialer = { dial, neverSent: () => true, close: async () => {} };
  const client = new PlacementClient({ endpoints, dialer, random: () => 0 });
  onTestFinished(() => client.close());
  const updates = client.watch({ key: "a" });
  if (respondsFirst) await inTime(updates.next());
  expect((await inTime(updates.next())).value).toMatchObject({ revision: 1n });
  expect(refusals).toBe(10);
  await updates.return(undefined);
});

test("a watch leaves a node after two silent progress intervals, but not for a slow consumer", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => {
    vi.useRealTimers();
  });
  let streams = 0;
  let notify = (): void => undefined;
  async function* watch(_: WatchRequest, { signal }: { readonly signal: AbortSignal }) {
    streams += 1;
    const ended = new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
    // The first stream never sends anything.
    if (streams === 1) await ended;
    for (let revision = 1n; !signal.aborted; revision += 1n) {
      yield responseOf([], revision, false);
      const notified = new Promise<void>((resolve) => {
        notify = resolve;
      });
      await Promise.race([ended, notified]);
    }
  }
  const network = new FaultyNetwork(createRouterTransport((router) => router.service(KvService, { watch })));
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  onTestFinished(() => client.close());
  const updates = client.watch({ key: "a" }, { progressIntervalMs: 5_000 });
  const pass = async (ms: number) => {
    await vi.advanceTimersByTimeAsync(ms);
    return streams;
  };
  const first = updates.next();
  await turnsUntil(() => streams === 1);
  expect(await pass(9_900)).toBe(1);
  expect((await inTime(first)).value).toMatchObject({ revision: 1n });
  expect(streams).toBe(2);
  // The consumer does not request the next update.
  expect(await pass(60_000)).toBe(2);
  const second = updates.next();
  expect(await pass(9_900)).toBe(2);
  notify();
  expect((await inTime(second)).value).toMatchObject({ revision: 2n });
  const third = updates.next();
  expect(await pass(9_900)).toBe(2);
  expect((await inTime(third)).value).toMatchObject({ revision: 1n });
  expect(streams).toBe(3);
  await updates.return(undefined);
});

test("a progress interval of 0 means the default", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  async function* watch(_: WatchRequest, { signal }: { readonly signal: AbortSignal }) {
    yield responseOf([], 1n, false);
    await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
  }
  const network = new FaultyNetwork(createRouterTransport((router) => router.service(KvService, { watch })));
  const client = new PlacementClient({ endpoints: "node:1", dialer: network });
  onTestFinished(() => client.close());
  const updates = client.watch({ key: "a" }, { progressIntervalMs: 0 });
  await updates.next();
  const streams = vi.spyOn(network, "befall");
  const next = updates.next();
  await vi.advanceTimersByTimeAsync(19_900);
  expect(streams).not.toHaveBeenCalled();
  await inTime(next);
  expect(streams).toHaveBeenCalledWith("Watch");
  await updates.return(undefined);
});

test("an interrupted watch delivers every change once and in order", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  const run = async ({
    revisions,
    cuts,
    sizes,
    endpoints,
    fromRevision: first,
  }: typeof scripts extends fc.Arbitrary<infer T> ? T : never) => {
    const head = BigInt(revisions.length);
    const changes = revisions.flatMap((count, at) =>
      Array.from({ length: count }, (_, number) => ({ revision: BigInt(at + 1), key: `k${number}` })),
    );
    const left = [...cuts];
    const notified: Change[] = [];
    let known: bigint | undefined;
    /** The actual and expected start revision of each stream. */
    const started: (readonly [bigint, bigint])[] = [];
    async function* watch({ fromRevision }: WatchRequest, { signal }: { readonly signal: AbortSignal }) {
      started.push([fromRevision, known === undefined ? (first ?? 0n) : known + 1n]);
      // A write happens between any two streams.
      const now = BigInt(Math.min(started.length, revisions.length));
      const [after, end] = left.shift() ?? [Number.POSITIVE_INFINITY, "ends"];
      let sent = 0;
      for (const response of responsesFrom(fromRevision || now + 1n, changes, head, sizes)) {
        if (sent === after) break;
        sent += 1;
        yield response;
      }
      if (after === Number.POSITIVE_INFINITY) {
        await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
      } else if (end === "breaks") throw new ConnectError("connection reset", Code.Unavailable);
      else if (end !== "ends") throw errorOf(end);
    }
    const network = new FaultyNetwork(
      createRouterTransport((router) => router.service(KvService, { watch })),
    );
    const names = Array.from({ length: endpoints }, (_, at) => `node-${at}:1`);
    const client = new PlacementClient({ endpoints: names, dialer: network, random: () => 0 });
    let since: bigint | undefined;
    const follow = async () => {
      const updates = client.watch({ prefix: "" }, { fromRevision: first });
      for await (const { revision, changes: some } of updates) {
        since ??= revision;
        known ??= revision;
        for (const change of some) {
          const { key, modRevision } = change.kind === "set" ? change.entry : change;
          expect(change.kind).toBe(key.endsWith("0") ? "delete" : "set");
          expect(modRevision > known && modRevision <= revision).toBe(true);
          notified.push({ revision: modRevision, key });
        }
        expect(revision >= known, "the revision went backwards").toBe(true);
        known = revision;
        if (known === head) return "all";
      }
      return "ended";
    };
    const outcome = await inTime(follow().catch((error: { readonly reason: string }) => error.reason));
    // The changes are gone only if every node in a row reports them as compacted.
    if (outcome !== "compacted") expect(outcome).toBe("all");
    else expect(cuts.filter(([, end]) => end === "compacted").length).toBeGreaterThanOrEqual(endpoints);
    const later = changes.filter(({ revision }) => since !== undefined && revision > since);
    expect(notified).toEqual(later.slice(0, outcome === "all" ? undefined : notified.length));
    expect(started.map(([at]) => at)).toEqual(started.map(([, expected]) => expected));
    expect({ open: network.open, timers: vi.getTimerCount() }).toEqual({ open: 0, timers: 0 });
  };
  try {
    await fc.assert(fc.property(scripts, run), propertyRuns(50));
  } finally {
    vi.useRealTimers();
  }
});
