// A single watch and the history behind it, step by step: what is forgotten and when, who is too slow, how a response
// is cut.

import { getEventListeners } from "node:events";
import { create } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, test, vi } from "vitest";
import { KvRecordSchema } from "../../../../src/gen/records_pb.js";
import {
  KeyRangeSchema,
  type WatchEvent,
  WatchEvent_Kind,
  WatchEventSchema,
  type WatchResponse,
} from "../../../../src/gen/service_pb.js";
import { systemClock } from "../../../../src/node/loop/system-clock.js";
import { KvHistory, type KvHistoryLimits } from "../../../../src/placement/kv/history/kv-history.js";
import {
  detectIsolation,
  type WatchOptions,
  watchChanges,
} from "../../../../src/placement/kv/history/kv-watch.js";
import { keySpan, prefixSpan } from "../../../../src/placement/kv/kv-key-range.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { appendEvents } from "../support.js";

function append(history: KvHistory, key: string, valueBytes = 1): void {
  const modRevision = history.head + 1n;
  const record = create(KvRecordSchema, { value: Buffer.alloc(valueBytes), modRevision });
  appendEvents(history, [{ key, record, previous: undefined }]);
  history.wake();
}

function watchOf(history: KvHistory, options: Partial<WatchOptions> = {}): AsyncGenerator<WatchResponse> {
  return watchChanges({
    history,
    span: keySpan(create(KeyRangeSchema, { range: { case: "prefix", value: "k" } })),
    fromRevision: 1n,
    previousValues: false,
    progressIntervalMs: 60_000,
    clock: systemClock,
    signal: new AbortController().signal,
    requireServing: () => undefined,
    interruption: () => undefined,
    ...options,
  });
}

async function nextOf(watch: AsyncGenerator<WatchResponse>) {
  const { value } = await watch.next();
  return [value?.revision, value?.events.length];
}

/** A history is full of a hundred small changes, by either. */
const HUNDRED: readonly Partial<KvHistoryLimits>[] = [{ maxRevisions: 100 }];

test.each(HUNDRED)(
  "a watch that falls back is ended while it can still go on elsewhere; one that begins far back may catch up: %o",
  async (limits) => {
    const history = new KvHistory(limits);
    const watch = watchOf(history);
    expect(await nextOf(watch)).toEqual([0n, 0]);
    append(history, "k");
    expect(await nextOf(watch)).toEqual([1n, 1]);
    for (let number = 0; number < 90; number += 1) append(history, "k");
    await expect(watch.next()).rejects.toThrow(
      /it has received everything up to revision 1, and the newest is 91; resume from 2/,
    );

    const late = watchOf(history, { fromRevision: 2n });
    expect(await nextOf(late)).toEqual([1n, 0]);
    expect(await nextOf(late)).toEqual([91n, 90]);
  },
);

test("a watch tells nothing more once the node may not", async () => {
  const history = new KvHistory();
  let problem: Error | undefined;
  const requireServing = () => {
    if (problem !== undefined) throw problem;
  };
  const watch = watchOf(history, { requireServing });
  expect(await nextOf(watch)).toEqual([0n, 0]);
  append(history, "k");
  expect(await nextOf(watch)).toEqual([1n, 1]);
  problem = new Error("no longer a member");
  append(history, "k");
  await expect(watch.next()).rejects.toThrow("no longer a member");
  await expect(watchOf(history, { requireServing }).next()).rejects.toThrow("no longer a member");
});

test("nor does it say, when it is ended, how far it has come", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const controller = new AbortController();
  const { signal } = controller;
  const watch = watchOf(history, { clock, signal, requireServing: () => signal.throwIfAborted() });
  await watch.next();
  const last = watch.next();
  await clock.settle();
  append(history, "other");
  controller.abort(new Error("no longer a member"));
  await expect(last).rejects.toThrow("no longer a member");
});

test("a watch that waits hears at once of what a snapshot has brought, and of no earlier value unasked", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock });
  await watch.next();
  const told: WatchEvent[] = [];
  void watch.next().then(({ value }) => told.push(...(value?.events ?? [])));
  await clock.settle();
  const previous = create(KvRecordSchema, { value: Buffer.from("secret"), version: 1n });
  appendEvents(history, [{ key: "k", record: undefined, previous }]);
  history.wake();
  await clock.settle();
  expect(told.map(({ kind, entry, previous }) => [kind, entry?.key, previous])).toEqual([
    [WatchEvent_Kind.DELETE, "k", undefined],
  ]);
});

test("the history knows whether anybody waits for what is applied", async () => {
  const history = new KvHistory();
  append(history, "k1");
  expect(history.isWatched).toBe(false);
  const signal = new AbortController();
  const watch = watchOf(history, { fromRevision: 0n, signal: signal.signal });
  await watch.next();
  const change = watch.next();
  expect(history.isWatched).toBe(true);
  append(history, "k2");
  // It is busy with that one.
  expect([history.listeners, history.isWatched]).toEqual([0, true]);
  expect((await change).value?.events).toHaveLength(1);
  signal.abort();
  await watch.next();
  append(history, "k3");
  expect(history.isWatched).toBe(false);
});

test("a watch that has had everything is never too slow, however little the history holds", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({ maxBytes: 100 }, clock);
  append(history, "k");
  const watch = watchOf(history, { clock, fromRevision: 0n });
  await watch.next();
  for (const revision of [2n, 3n]) {
    const next = nextOf(watch);
    await clock.settle();
    append(history, "k");
    expect(await next).toEqual([revision, 1]);
  }
});

test("a watch whose place was forgotten is told so", async () => {
  const history = new KvHistory({ maxRevisions: 10 });
  const watch = watchOf(history);
  await watch.next();
  for (let number = 0; number < 30; number += 1) append(history, "k");
  await expect(watch.next()).rejects.toThrow(/revision 1 was compacted: this node keeps changes from 21 on/);
  const replaced = watchOf(history, { fromRevision: 31n });
  await replaced.next();
  for (let number = 0; number < 30; number += 1) append(history, "k");
  await expect(replaced.next()).rejects.toThrow(/keeps changes from 51 on/);
});

test("responses are cut between revisions, by number and by bytes", async () => {
  const history = new KvHistory();
  for (let number = 0; number < 2_500; number += 1) append(history, number % 2 === 0 ? "k" : "other");
  const watch = watchOf(history);
  expect(await nextOf(watch)).toEqual([0n, 0]);
  expect(await nextOf(watch)).toEqual([1_999n, 1_000]);
  expect(await nextOf(watch)).toEqual([2_500n, 250]);
  for (let number = 0; number < 3; number += 1) append(history, "k", 600_000);
  expect(await nextOf(watch)).toEqual([2_502n, 2]);
  expect(await nextOf(watch)).toEqual([2_503n, 1]);
  for (const key of ["k", "other", "other", "k"]) append(history, key, key === "k" ? 1 : 600_000);
  expect(await nextOf(watch)).toEqual([2_507n, 2]);
});

test("a watch that has much to look through lets others have their turn, and finds what lies behind it without waiting", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const other = { key: "other", record: undefined, previous: undefined };
  for (let number = 0; number < 9_000; number += 1) appendEvents(history, [other]);
  append(history, "k");
  const turns = vi.spyOn(history.turns, "next");
  const watch = watchOf(history, { clock, idle: () => expect.fail("it has not seen everything") });
  await watch.next();
  expect(await nextOf(watch)).toEqual([9_001n, 1]);
  expect(turns).toHaveBeenCalledTimes(3);
});

test("a watch that is ended while it waits for its turn tells nothing more, and counts until then", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  append(history, "k");
  const controller = new AbortController();
  const watch = watchOf(history, { clock, signal: controller.signal });
  await watch.next();
  // Another one takes all of this turn.
  void history.turns.next();
  clock.jump(100);
  const next = watch.next();
  expect([history.listeners, history.isWatched]).toEqual([0, true]);
  controller.abort();
  await clock.settle();
  expect((await next).done).toBe(true);
});

test("a watch from a revision that is forgotten is refused before it is told anything", async () => {
  const history = new KvHistory({ maxRevisions: 2 });
  for (let number = 0; number < 3; number += 1) append(history, "k");
  await expect(watchOf(history).next()).rejects.toThrow("revision 1 was compacted");
  expect(await nextOf(watchOf(history, { fromRevision: 2n }))).toEqual([1n, 0]);
});

test("a watch is not too slow while the history has room, nor in the newer three quarters of a full one", () => {
  const history = new KvHistory({ maxRevisions: 100 });
  const lastEndangered = (count: number) => {
    while (history.head < count) append(history, "k");
    const kept = Array.from({ length: count }, (_, at) => at + 1).slice(Number(history.floor));
    return kept.findLast((revision) => history.isNearlyCompacted(BigInt(revision)));
  };
  expect([75, 76, 100, 300].map(lastEndangered)).toEqual([undefined, 19, 25, 225]);
});

test.each(HUNDRED)(
  "waiting watches are reminded after each quarter of the history, counted from where it was loaded: %o",
  async (limits) => {
    const clock = new ManualClock();
    const history = new KvHistory(limits, clock);
    for (let number = 0; number < 20; number += 1) append(history, "other");
    history.load(1_000n);
    const told: (bigint | undefined)[] = [];
    history.onChange(prefixSpan("k"), (next) => told.push(next));
    for (let number = 0; number < 60; number += 1) {
      clock.jump(1_000);
      append(history, "other");
    }
    // Each has seen all before that revision.
    expect(told).toEqual([1_026n, 1_051n]);
  },
);

test("an event has the whole record that was written, or the revision of the deletion, and the whole record of before", async () => {
  const history = new KvHistory();
  const fields = { value: Uint8Array.of(1), createRevision: 5n, modRevision: 1n, version: 1n, leaseId: 7n };
  const record = create(KvRecordSchema, fields);
  appendEvents(history, [{ key: "k", record, previous: undefined }]);
  appendEvents(history, [{ key: "k", record: undefined, previous: record }]);
  const watch = watchOf(history, { previousValues: true });
  await watch.next();
  const entry = { key: "k", ...fields };
  expect((await watch.next()).value?.events).toEqual([
    create(WatchEventSchema, { kind: WatchEvent_Kind.SET, entry }),
    create(WatchEventSchema, {
      kind: WatchEvent_Kind.DELETE,
      entry: { key: "k", modRevision: 2n },
      previous: entry,
    }),
  ]);
});

test("only what a watch would be told of counts for its limit of earlier values, and only that is said to be left out", async () => {
  const history = new KvHistory();
  const previous = create(KvRecordSchema, { value: Buffer.alloc(60), version: 1n });
  const deletions = (...keys: string[]) => keys.map((key) => ({ key, record: undefined, previous }));
  appendEvents(history, deletions("k1", "other"));
  appendEvents(history, [
    ...deletions("k2", "k3"),
    { key: "k4", record: { ...previous, modRevision: 2n }, previous: undefined },
  ]);
  const watch = watchOf(history, { previousValues: true, maxPreviousBytes: 60 });
  await watch.next();
  const events: readonly WatchEvent[] = (await watch.next()).value?.events ?? [];
  expect(events.filter(({ previousOmitted }) => previousOmitted).map(({ entry }) => entry?.key)).toEqual([
    "k2",
    "k3",
  ]);
});

test("earlier values beyond a limit are left out, and said to be", async () => {
  const history = new KvHistory();
  const previous = create(KvRecordSchema, { value: Buffer.alloc(5 * 1024 * 1024) });
  appendEvents(
    history,
    ["k1", "k2"].map((key) => ({ key, record: undefined, previous })),
  );
  appendEvents(history, [{ key: "k3", record: undefined, previous }]);
  const watch = watchOf(history, { previousValues: true });
  await watch.next();
  const events = [
    ...((await watch.next()).value?.events ?? []),
    ...((await watch.next()).value?.events ?? []),
  ];
  expect(events.map((event) => [event.previousOmitted, event.previous?.value.length])).toEqual([
    [true, undefined],
    [true, undefined],
    [false, 5 * 1024 * 1024],
  ]);
});

test("a watch ends when its signal fires, when the store is closed, or when it is hindered", async () => {
  const history = new KvHistory();
  const controller = new AbortController();
  const aborted = watchOf(history, { signal: controller.signal });
  await aborted.next();
  const pending = aborted.next();
  controller.abort();
  expect((await pending).done).toBe(true);

  const hindered = watchOf(history, { progressIntervalMs: 1, interruption: () => new Error("in the way") });
  await hindered.next();
  await expect(hindered.next()).rejects.toThrow("in the way");

  const closed = watchOf(history);
  await closed.next();
  const waiting = closed.next();
  history.end();
  await expect(waiting).rejects.toThrow("this node is stopping");
});

test("a node is cut off when it has no leader at two marks in a row, not when it had an election at each", () => {
  const node: { leaderId: bigint | undefined } = { leaderId: 1n };
  const look = detectIsolation(node);
  const leaders = [undefined, 1n, undefined, 2n, undefined, 1n, undefined, undefined];
  const cutOffAtMarks = leaders.flatMap((leaderId, mark) => {
    node.leaderId = leaderId;
    return look() === undefined ? [] : [mark];
  });
  expect(cutOffAtMarks).toEqual([7]);
});

test("a watch holds one timer and one listener, however many changes it has told, and nothing once it has ended", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const controller = new AbortController();
  const idle: boolean[] = [];
  const { signal } = controller;
  const watch = watchOf(history, { clock, signal, idle: (isIdle) => idle.push(isIdle) });
  const held = () => [history.listeners, clock.timerCount, getEventListeners(signal, "abort").length];
  await watch.next();
  for (let number = 0; number < 20; number += 1) {
    const next = watch.next();
    await clock.settle();
    expect([...held(), idle.at(-1)]).toEqual([1, 1, 1, true]);
    append(history, "k");
    expect((await next).value?.events).toHaveLength(1);
    expect([...held(), idle.at(-1)]).toEqual([0, 1, 1, false]);
  }
  const last = watch.next();
  await clock.settle();
  controller.abort();
  expect([(await last).done, ...held()]).toEqual([true, 0, 0, 0]);
});

test.each([
  ["a change is", 0n],
  ["what they have missed is", 1n],
])("while %s news for many watches, others have their turn in between", async (_, fromRevision) => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  append(history, "k");
  // Each look takes a millisecond.
  const options = { clock, fromRevision, requireServing: () => clock.jump(1) };
  const watches = Array.from({ length: 100 }, () => watchOf(history, options));
  await Promise.all(watches.map((watch) => watch.next()));
  let told = 0;
  for (const watch of watches) {
    void watch.next().then(() => {
      told += 1;
    });
  }
  if (fromRevision === 0n) {
    await clock.settle();
    append(history, "k");
  }
  // What can be done without another turn of the event loop.
  await new Promise((resolve) => setImmediate(resolve));
  expect(told).toBeLessThan(10);
  // And so on in each turn that follows.
  const turns = [told];
  const look = () => {
    turns.push(told);
    if (told < 100) clock.soon(look);
  };
  clock.soon(look);
  await clock.settle();
  expect(told).toBe(100);
  expect(Math.max(...turns.map((count, at) => count - (turns[at - 1] ?? 0))), `${turns}`).toBeLessThan(20);
});

test("watches that wait for their turn are told what a large revision has replaced, whatever comes meanwhile", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({ maxBytes: 20_000 }, clock);
  const options = { clock, fromRevision: 0n, previousValues: true, requireServing: () => clock.jump(1) };
  const watches = Array.from({ length: 30 }, () => watchOf(history, options));
  await Promise.all(watches.map((watch) => watch.next()));
  const told = watches.map((watch) => watch.next());
  await clock.settle();
  const previous = create(KvRecordSchema, { value: Buffer.alloc(5_000), version: 1n });
  appendEvents(
    history,
    ["k1", "k2", "k3"].map((key) => ({ key, record: undefined, previous })),
  );
  history.wake();
  await new Promise((resolve) => setImmediate(resolve));
  append(history, "k4");
  await clock.settle();
  for (const { value } of await Promise.all(told)) {
    const events: readonly WatchEvent[] = value?.events ?? [];
    expect(events.slice(0, 3)).toMatchObject(Array(3).fill({ previousOmitted: false }));
  }
});

test("progress is told when nothing was for its interval, with all that was looked at", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock, progressIntervalMs: 1_000 });
  expect(await nextOf(watch)).toEqual([0n, 0]);
  for (const revision of [1n, 2n]) {
    const next = nextOf(watch);
    await clock.advance(600);
    append(history, "other");
    await clock.advance(399);
    let isTold = false;
    void next.then(() => {
      isTold = true;
    });
    await clock.settle();
    expect(isTold).toBe(false);
    await clock.advance(1);
    expect(await next).toEqual([revision, 0]);
  }
});

test("the interval until progress is told runs from the last change that was told, whatever wakes the watch", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock, progressIntervalMs: 1_000 });
  await watch.next();
  await clock.advance(700);
  append(history, "k");
  expect(await nextOf(watch)).toEqual([1n, 1]);
  const toldMs = watch.next().then(() => clock.nowMs());
  const changedMs = clock.nowMs();
  await clock.advance(400);
  history.wakeAll();
  await clock.advance(2_000);
  expect((await toldMs) - changedMs).toBe(1_000);
});

test.each(HUNDRED)(
  "a watch without news says how far it was when it is ended, and when much has changed elsewhere: %o",
  async (limits) => {
    const clock = new ManualClock();
    const history = new KvHistory(limits, clock);
    const controller = new AbortController();
    const watch = watchOf(history, { clock, signal: controller.signal });
    expect(await nextOf(watch)).toEqual([0n, 0]);
    const change = async (count: number) => {
      const next = nextOf(watch);
      await clock.settle();
      for (let number = 0; number < count; number += 1) append(history, "other");
      return { next };
    };
    expect(await (await change(25)).next).toEqual([25n, 0]);
    // So soon it is not told again.
    const { next } = await change(30);
    await clock.advance(1_000);
    append(history, "other");
    expect(await next).toEqual([56n, 0]);
    const { next: last } = await change(1);
    controller.abort();
    expect(await last).toEqual([57n, 0]);
    expect((await watch.next()).done).toBe(true);
  },
);

test("a watch tells what a plain list says from its revision on, also when that is still to come", async () => {
  const step = fc.constantFrom("k1", "k2", "other", "time");
  const run = async (before: number, from: number, script: readonly string[]) => {
    const clock = new ManualClock();
    const history = new KvHistory({}, clock);
    for (let number = 0; number < before; number += 1) append(history, "k1");
    const controller = new AbortController();
    const { signal } = controller;
    const fromRevision = BigInt(from);
    const begin = from === 0 ? before + 1 : from;
    const told: string[] = [];
    const follow = async () => {
      let known = BigInt(begin) - 1n;
      for await (const { revision, events } of watchOf(history, { clock, signal, fromRevision })) {
        for (const { entry } of events) told.push(`${entry?.modRevision} ${entry?.key}`);
        expect(revision >= known, "time runs backwards").toBe(true);
        known = revision;
      }
    };
    const following = follow();
    const changes = Array.from({ length: before }, () => "k1");
    for (const next of script) {
      await clock.settle();
      if (next === "time") await clock.advance(60_000);
      else {
        changes.push(next);
        append(history, next);
      }
    }
    await clock.settle();
    const expected = changes.map((key, at) => `${at + 1} ${key}`).slice(begin - 1);
    expect(told).toEqual(expected.filter((change) => !change.endsWith("other")));
    controller.abort();
    await following;
  };
  await fc.assert(
    fc.asyncProperty(fc.nat(4), fc.nat(9), fc.array(step, { maxLength: 10 }), run),
    propertyRuns(100),
  );
});
