// Checks the watches of one stream against a plain list of all writes, with random creations, cancellations, writes and
// compactions. Each watch must get its events once and in order, and nothing may be held for a client that has left.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  KV,
  Watch,
  WatchCreateRequest_FilterType,
  type WatchRequest,
  WatchRequestSchema,
  type WatchResponse,
} from "../../../src/gen/etcd/rpc_pb.js";
import { EtcdStore } from "../../../src/store/etcd/etcd-store.js";
import { etcdWatch } from "../../../src/store/etcd/etcd-watch.js";
import { propertyRuns } from "../../support/property.js";
import { type MemoryNode, NOTHING, startMemoryNode, turnsUntil } from "../memory-node.js";
import { directContext } from "./direct-call.js";
import { Outbox } from "./outbox.js";
import { Stream } from "./watch-stream.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const text = (value: Uint8Array | undefined) => value && Buffer.from(value).toString();
const KEYS = ["a", "b", "c"];
const { NOPUT, NODELETE } = WatchCreateRequest_FilterType;
const PROGRESS_MS = 10_000;
/** The delay before a new watch receives past events. */
const CATCH_UP_MS = 100;

interface Change {
  readonly revision: bigint;
  readonly key: string;
  readonly value: string | undefined;
  readonly previous: string | undefined;
}

interface Wanted {
  readonly first: string;
  /** Empty for a single key. */
  readonly end: string;
  readonly filters: readonly WatchCreateRequest_FilterType[];
  readonly prevKv: boolean;
  readonly progressNotify: boolean;
}

const wanted = fc.record({
  first: fc.constantFrom(...KEYS),
  end: fc.constantFrom("", "c", "\0"),
  filters: fc.constantFrom([], [NOPUT], [NODELETE], [NOPUT, NODELETE]),
  prevKv: fc.boolean(),
  progressNotify: fc.boolean(),
});
const id = fc.integer({ min: 0, max: 4 }).map(BigInt);
const steps = fc.array(
  fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({
        kind: fc.constant("create" as const),
        wanted,
        id,
        /** How many revisions back the watch starts. Undefined means now. */
        back: fc.option(fc.integer({ min: -4, max: 12 }).map(BigInt), { nil: undefined }),
      }),
    },
    { weight: 2, arbitrary: fc.record({ kind: fc.constant("cancel" as const), id }) },
    {
      weight: 6,
      arbitrary: fc.record({
        kind: fc.constant("write" as const),
        key: fc.constantFrom(...KEYS),
        value: fc.option(fc.string({ maxLength: 3 }), { nil: undefined }),
      }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("compact" as const) }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant("wait" as const) }) },
  ),
  { minLength: 5, maxLength: 25 },
);

/** A model that records every write to the store in a list. */
class Store {
  readonly changes: Change[] = [];
  /** The initial revision of a new store. */
  head = 2n;
  /** The oldest retained revision. */
  kept = 1n;
  readonly #kv;

  constructor({ transport }: MemoryNode) {
    this.#kv = createClient(KV, transport);
  }

  async write(key: string, value: string | undefined): Promise<void> {
    const previous = this.changes.findLast((change) => change.key === key)?.value;
    if (value === undefined) await this.#kv.deleteRange({ key: bytes(key) });
    else await this.#kv.put({ key: bytes(key), value: bytes(value) });
    if (value === undefined && previous === undefined) return;
    this.head += 1n;
    this.changes.push({ revision: this.head, key, value, previous });
  }

  async compact(): Promise<void> {
    if (this.head <= this.kept || this.changes.length === 0) return;
    await this.#kv.compact({ revision: this.head });
    this.kept = this.head;
  }

  between(from: bigint, { first, end, filters, prevKv }: Wanted): string[] {
    const isMeant = (key: string) =>
      end === "" ? key === first : key >= first && (end === "\0" || key < end);
    return this.changes
      .filter(({ revision, key }) => revision >= from && isMeant(key))
      .filter(({ value }) => !filters.includes(value === undefined ? NODELETE : NOPUT))
      .map(({ revision, key, value, previous }) => {
        // As in etcd, a compaction removes the value that its own revision has replaced.
        const kept = revision > this.kept ? previous : undefined;
        return `${revision} ${key}=${value} ${prevKv ? kept : ""}`;
      });
  }
}

function eventsOf({ events, header }: WatchResponse, prevKv: boolean): string[] {
  return events.map(({ type, kv, prevKv: previous }) => {
    expect(kv?.modRevision).toBeLessThanOrEqual(header?.revision ?? 0n);
    const value = type === 0 ? text(kv?.value) : undefined;
    return `${kv?.modRevision} ${text(kv?.key)}=${value} ${prevKv ? text(previous?.value) : (text(previous?.value) ?? "")}`;
  });
}

test("every watch of a stream matches the model and leaves nothing behind", async () => {
  const node = await startMemoryNode(onTestFinished);
  const store = new Store(node);
  const run = async (script: typeof steps extends fc.Arbitrary<infer T> ? T : never) => {
    const stream = new Stream(node);
    const open = new Map<bigint, Wanted & { readonly begin: bigint }>();
    const isAhead = ({ begin }: { readonly begin: bigint }): boolean => begin > store.head + 1n;
    const settle = (after?: Promise<void>): Promise<readonly WatchResponse[]> =>
      [...open.values()].some(isAhead) ? stream.settledWithoutProgress(after) : stream.settled();
    for (const step of script) {
      const before = store.head;
      const { timers } = node.held();
      /** The expected responses by watch id. */
      const expected = new Map<bigint, string[]>();
      if (step.kind === "create") {
        const { first, end, ...options } = step.wanted;
        const from = step.back === undefined ? before + 1n : before - step.back;
        const startRevision = step.back === undefined || from < 1n ? 0n : from;
        const value = { key: bytes(first), rangeEnd: bytes(end), ...options, filters: [...options.filters] };
        stream.send({ case: "createRequest", value: { ...value, watchId: step.id, startRevision } });
        const reply = await stream.next();
        expect(reply.created).toBe(true);
        if (end === first) {
          const cancelReason = "mvcc: watcher range is empty";
          expect(reply).toMatchObject({ watchId: -1n, canceled: true, cancelReason });
        } else if (step.id !== 0n && open.has(step.id)) {
          expect(reply).toMatchObject({ watchId: -1n, canceled: true });
          expect(reply.cancelReason).toContain("duplicate watch ID");
        } else {
          expect(reply.canceled).toBe(false);
          expect(open.has(reply.watchId), "the id is already in use").toBe(false);
          if (step.id !== 0n) expect(reply.watchId).toBe(step.id);
          const begin = startRevision === 0n ? before + 1n : startRevision;
          expect(reply.header?.revision).toBe(before);
          if (begin < store.kept) {
            expected.set(reply.watchId, [`forgotten before ${store.kept}`]);
          } else {
            open.set(reply.watchId, { ...step.wanted, begin });
            expected.set(reply.watchId, store.between(begin, step.wanted));
          }
        }
      } else if (step.kind === "cancel") {
        stream.send({ case: "cancelRequest", value: { watchId: step.id } });
        if (open.delete(step.id)) expected.set(step.id, ["cancelled"]);
      } else if (step.kind === "write") {
        await store.write(step.key, step.value);
        for (const [watch, wanted] of open) {
          const from = wanted.begin > before ? wanted.begin : before + 1n;
          expected.set(watch, store.between(from, wanted));
        }
      } else if (step.kind === "compact") {
        await store.compact();
      } else {
        await settle();
        await node.clock.advance(PROGRESS_MS);
        for (const [watch, wanted] of open) {
          if (wanted.progressNotify && !isAhead(wanted)) expected.set(watch, ["progress"]);
        }
      }
      const received = new Map<bigint, string[]>();
      let isSettled = false;
      const catchUp = async (): Promise<void> => {
        if (step.kind !== "create") return;
        await turnsUntil(() => isSettled || node.held().timers > timers);
        await node.clock.advance(CATCH_UP_MS);
      };
      const caughtUp = catchUp();
      const responses = await settle(caughtUp);
      isSettled = true;
      await caughtUp;
      for (const response of responses) {
        const { watchId, canceled, compactRevision, events } = response;
        const news = received.get(watchId) ?? [];
        received.set(watchId, news);
        if (canceled) news.push(compactRevision > 0n ? `forgotten before ${compactRevision}` : "cancelled");
        else if (events.length === 0) news.push("progress");
        else news.push(...eventsOf(response, open.get(watchId)?.prevKv === true));
      }
      const some = [...expected].filter(([, news]) => news.length > 0);
      expect(received, step.kind).toEqual(new Map(some));
    }
    await stream.leave();
    expect(await node.left()).toEqual(NOTHING);
  };
  await fc.assert(fc.property(steps, run), propertyRuns(12));
});

test("a progress notification never names a revision before the start of a watch", async () => {
  const node = await startMemoryNode(onTestFinished);
  const store = new Store(node);
  await store.write("a", "1");
  const stream = new Stream(node);
  stream.send({ case: "createRequest", value: { key: bytes("b"), startRevision: store.head + 2n } });
  await stream.next();
  expect(await stream.settledWithoutProgress()).toEqual([]);
  await store.write("a", "2");
  stream.send({ case: "progressRequest", value: {} });
  expect(await stream.next()).toMatchObject({ watchId: -1n, header: { revision: store.head } });
  await stream.leave();
});

test.each([500, 25_000])(
  "progress notifications come at the configured interval of %i ms",
  async (watchProgressIntervalMs) => {
    const node = await startMemoryNode(onTestFinished);
    Object.assign(node.parts, { watchProgressIntervalMs });
    await new Store(node).write("a", "1");
    const stream = new Stream(node);
    stream.send({ case: "createRequest", value: { key: bytes("a"), progressNotify: true } });
    await stream.settled();
    const counts: number[] = [];
    for (let step = 0; step < 6; step += 1) {
      await node.clock.advance(watchProgressIntervalMs / 3 + 1);
      counts.push((await stream.settled()).length);
    }
    expect(counts).toEqual([0, 0, 1, 0, 0, 1]);
    await stream.leave();
  },
);

test("past events follow the created response after a delay, for clients that listen late", async () => {
  const node = await startMemoryNode(onTestFinished);
  await new Store(node).write("a", "1");
  const [one, two] = [new Stream(node), new Stream(node)];
  for (const stream of [one, two]) {
    stream.send({ case: "createRequest", value: { key: bytes("a"), startRevision: 1n } });
    expect((await stream.next()).created).toBe(true);
  }
  const event = one.next();
  await two.leave();
  await node.clock.advance(CATCH_UP_MS - 1);
  let isThere = false;
  void event.then(() => {
    isThere = true;
  });
  await new Promise((resolve) => setImmediate(resolve));
  expect(isThere).toBe(false);
  await node.clock.advance(1);
  expect(eventsOf(await event, false)).toEqual(["3 a=1 "]);
  await one.leave();
  expect(await node.left()).toEqual(NOTHING);
});

test("a progress request completes when the only lagging watch is cancelled", async () => {
  const node = await startMemoryNode(onTestFinished);
  await new Store(node).write("a", "1");
  const stream = new Stream(node);
  stream.send({ case: "createRequest", value: { key: bytes("a"), watchId: 1n } });
  stream.send({ case: "createRequest", value: { key: bytes("a"), watchId: 2n, startRevision: 1n } });
  for (const watchId of [1n, 2n]) expect(await stream.next()).toMatchObject({ watchId, created: true });
  stream.send({ case: "progressRequest", value: {} });
  // This request's rejection shows that the progress request has arrived.
  stream.send({ case: "createRequest", value: { key: bytes("b"), watchId: 2n } });
  expect(await stream.next()).toMatchObject({ created: true, canceled: true });
  await node.clock.settle();
  stream.send({ case: "cancelRequest", value: { watchId: 2n } });
  expect(await stream.next()).toMatchObject({ watchId: 2n, canceled: true });
  expect(await stream.next()).toMatchObject({ watchId: -1n, events: [] });
  await stream.leave();
});

test("progress is reported once many watches have caught up in the same turn", async () => {
  const node = await startMemoryNode(onTestFinished);
  await new Store(node).write("a", "1");
  const stream = new Stream(node);
  for (let watch = 0; watch < 100; watch += 1) {
    stream.send({ case: "createRequest", value: { key: bytes("b"), startRevision: 1n } });
    expect((await stream.next()).created).toBe(true);
  }
  stream.send({ case: "progressRequest", value: {} });
  const progress = stream.next();
  await node.clock.stall(CATCH_UP_MS);
  expect(await progress).toMatchObject({ watchId: -1n, events: [] });
  await stream.leave();
});

test("a slowly read watch resumes where it was and delivers every change once", async () => {
  const node = await startMemoryNode(onTestFinished, { maxRevisions: 40 });
  const store = new Store(node);
  const stream = new Stream(node);
  stream.send({ case: "createRequest", value: { key: bytes("a"), watchId: 1n } });
  expect((await stream.next()).created).toBe(true);
  const received: bigint[] = [];
  const take = async () => {
    for (const { events } of await stream.settled())
      received.push(...events.map(({ kv }) => kv?.modRevision ?? 0n));
  };
  for (const writes of [1, 34, 2, 36, 1]) {
    for (let write = 0; write < writes; write += 1) await store.write("a", `${write}`);
    await take();
    expect(received).toEqual(store.changes.map(({ revision }) => revision));
  }
  await stream.leave();
  expect(await node.left()).toEqual(NOTHING);
});

test("fragments of a large revision are contiguous per watch, even if it is cancelled", async () => {
  const node = await startMemoryNode(onTestFinished);
  const store = new Store(node);
  const keys = Array.from({ length: 6 }, (_, at) => `a${at}`);
  for (const key of keys) await store.write(key, key.repeat(400_000));
  const kv = createClient(KV, node.transport);
  const stream = new Stream(node);
  const value = { key: bytes("a"), rangeEnd: bytes("b"), fragment: true, prevKv: true };
  for (const watchId of [1n, 2n]) {
    stream.send({ case: "createRequest", value: { ...value, watchId } });
    expect((await stream.next()).created).toBe(true);
  }
  await kv.deleteRange({ key: bytes("a"), rangeEnd: bytes("b") });
  const received = [await stream.next()];
  stream.send({ case: "cancelRequest", value: { watchId: 1n } });
  received.push(...(await stream.settled()));
  // Clients drop responses for other watches while they collect fragments.
  const parts = received.map(({ watchId, fragment }) => `${watchId}${fragment ? " and more" : ""}`);
  const whole = (id: number) => [...keys.slice(1).map(() => `${id} and more`), `${id}`];
  expect(parts).toEqual([...whole(1), "1", ...whole(2)]);
  expect(received[keys.length]?.canceled).toBe(true);
  await stream.leave();
  expect(await node.left()).toEqual(NOTHING);
});

test("the id of an ended watch is not reused", async () => {
  const stream = new Stream(await startMemoryNode(onTestFinished));
  for (const watchId of [0n, 1n, 2n]) {
    stream.send({ case: "createRequest", value: { key: bytes("a") } });
    expect(await stream.next()).toMatchObject({ watchId, created: true });
    stream.send({ case: "cancelRequest", value: { watchId } });
    expect(await stream.next()).toMatchObject({ watchId, canceled: true });
  }
  await stream.leave();
});

const MAX_WATCHES = 10_000;

test("a stream serves up to 10,000 watches, and cancelling one frees a slot", async () => {
  const node = await startMemoryNode(onTestFinished);
  const store = new Store(node);
  await store.write("a", "1");
  const requests = new Outbox<WatchRequest>();
  const { watch } = etcdWatch(node.parts, new EtcdStore(node.parts));
  const responses = watch(requests, directContext(Watch.method.watch))[Symbol.asyncIterator]();
  const send = async (
    requestUnion: NonNullable<MessageInitShape<typeof WatchRequestSchema>["requestUnion"]>,
  ) => {
    void requests.push(create(WatchRequestSchema, { requestUnion }));
    return (await responses.next()).value;
  };
  const begin = (key: string) => send({ case: "createRequest", value: { key: bytes(key) } });
  for (let at = 0; at < MAX_WATCHES; at += 1) {
    const reply = await begin(`k${at}`);
    if (reply?.watchId !== BigInt(at)) expect(reply).toMatchObject({ watchId: BigInt(at) });
  }
  expect(await begin("k10000")).toMatchObject({
    watchId: -1n,
    created: true,
    canceled: true,
    cancelReason: expect.stringContaining("10000 watches are open on this stream"),
  });
  await send({ case: "cancelRequest", value: { watchId: 5n } });
  expect(await begin("k5")).toMatchObject({ watchId: BigInt(MAX_WATCHES), created: true, canceled: false });
  for (const [key, watchId] of [
    ["k5", 10_000n],
    ["k9999", 9_999n],
  ] as const) {
    const received = responses.next();
    await store.write(key, "1");
    expect((await received).value).toMatchObject({ watchId, events: [{ kv: { key: Buffer.from(key) } }] });
  }
  await responses.return?.();
  expect(await node.left()).toEqual(NOTHING);
});

test("with prevKv, every event has its previous value, however large the deletion", async () => {
  const node = await startMemoryNode(onTestFinished);
  const store = new Store(node);
  const keys = Array.from({ length: 9 }, (_, at) => `a${at}`);
  for (const key of keys) await store.write(key, "x".repeat(1024 * 1024));
  const stream = new Stream(node);
  const span = { key: bytes("a"), rangeEnd: bytes("b") };
  stream.send({ case: "createRequest", value: { ...span, prevKv: true } });
  expect((await stream.next()).created).toBe(true);
  await createClient(KV, node.transport).deleteRange(span);
  const { events } = await stream.next();
  expect(events.map(({ prevKv }) => text(prevKv?.key))).toEqual(keys);
  await stream.leave();
});

test("watch requests still buffered when the client leaves start no watch", async () => {
  const node = await startMemoryNode(onTestFinished);
  let [read, isRead] = [0, false];
  let goOn = (): void => undefined;
  const value = { key: bytes("a") };
  /** Requests that have arrived stay readable after the client has left. */
  async function* requests() {
    try {
      for (; read < 10; read += 1) {
        yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
        await new Promise<void>((resolve) => {
          if (read === 0) goOn = resolve;
          else setImmediate(resolve);
        });
      }
    } finally {
      isRead = true;
    }
  }
  const { watch } = etcdWatch(node.parts, new EtcdStore(node.parts));
  const responses = watch(requests(), directContext(Watch.method.watch))[Symbol.asyncIterator]();
  expect((await responses.next()).value?.created).toBe(true);
  const event = responses.next();
  await new Store(node).write("a", "1");
  expect((await event).value?.events).toHaveLength(1);
  goOn();
  await turnsUntil(() => read === 1);
  await responses.return?.();
  await turnsUntil(() => isRead);
  expect(await node.left()).toEqual(NOTHING);
});

describe("a node without a leader", () => {
  const noLeader = { rawMessage: "etcdserver: no leader", code: Code.Unavailable };

  async function start(electionTimeoutMs = 1_000) {
    const node = await startMemoryNode(onTestFinished);
    vi.spyOn(node.parts.node, "electionTimeoutMs", "get").mockReturnValue(electionTimeoutMs);
    const leaderId = vi.spyOn(node.parts.node, "leaderId", "get");
    onTestFinished(() => leaderId.mockRestore());
    return { node, leaderId };
  }

  async function watching(node: MemoryNode, headers?: HeadersInit) {
    const stream = new Stream(node, headers);
    stream.send({ case: "createRequest", value: { key: bytes("a") } });
    expect((await stream.next()).created).toBe(true);
    return stream;
  }

  // etcd's clients give up on `no leader`, so only those that have asked for it get it.
  test.each([
    { hasleader: "false", timeoutMs: 300, fromMs: 10_000, toMs: 20_000, says: "server stopped" },
    { hasleader: "false", timeoutMs: 1_000, fromMs: 10_000, toMs: 20_000, says: "server stopped" },
    { hasleader: "false", timeoutMs: 10_000, fromMs: 30_000, toMs: 60_000, says: "server stopped" },
    { hasleader: "true", timeoutMs: 1_000, fromMs: 2_000, toMs: 3_000, says: "no leader" },
    { hasleader: "true", timeoutMs: 5_000, fromMs: 10_000, toMs: 15_000, says: "no leader" },
  ])(
    "ends a stream with $says after $fromMs to $toMs ms, if an election timeout is $timeoutMs ms",
    async ({ hasleader, timeoutMs, fromMs, toMs, says }) => {
      const { node, leaderId } = await start(timeoutMs);
      const stream = await watching(node, { hasleader });
      const pass = async (ms: number): Promise<void> => {
        for (let passed = 0; passed < ms; passed += 1_000) await node.clock.advance(1_000);
      };
      leaderId.mockReturnValue(undefined);
      await pass(fromMs);
      expect(await stream.settled()).toEqual([]);
      const failure = { rawMessage: `etcdserver: ${says}`, code: Code.Unavailable };
      const ended = expect(stream.next()).rejects.toMatchObject(failure);
      await pass(toMs - fromMs);
      await ended;
      expect(await node.left()).toEqual(NOTHING);
    },
  );

  test("ends a stream with rare notifications when it learns of its removal", async () => {
    const { node, leaderId } = await start();
    Object.assign(node.parts, { watchProgressIntervalMs: 600_000 });
    const stream = await watching(node);
    leaderId.mockReturnValue(undefined);
    vi.spyOn(node.parts.node, "isMember", "get").mockReturnValue(false);
    const ended = expect(stream.next()).rejects.toMatchObject({ code: Code.Unavailable });
    await node.clock.advance(2 * PROGRESS_MS);
    await ended;
  });

  test.each([300, 1_500])("fails hasleader streams after three election timeouts of %i ms", async (ms) => {
    const { node, leaderId } = await start(ms);
    const headers = { hasleader: "true" };
    const stream = await watching(node, headers);
    for (let elections = 0; elections < 3; elections += 1) {
      leaderId.mockReturnValue(undefined);
      await node.clock.advance(2 * ms);
      leaderId.mockReturnValue(1n);
      await node.clock.advance(ms);
      expect(await stream.settled()).toEqual([]);
    }
    leaderId.mockReturnValue(undefined);
    const ended = expect(stream.next()).rejects.toMatchObject(noLeader);
    await node.clock.advance(3 * ms);
    await ended;
    expect(await node.left()).toEqual(NOTHING);
  });

  test("gives a hasleader stream that resumes during an election the same time", async () => {
    const { node, leaderId } = await start();
    leaderId.mockReturnValue(undefined);
    const stream = await watching(node, { hasleader: "true" });
    await node.clock.advance(2_000);
    expect(await stream.settled()).toEqual([]);
    const ended = expect(stream.next()).rejects.toMatchObject(noLeader);
    await node.clock.advance(1_000);
    await ended;
  });
});
