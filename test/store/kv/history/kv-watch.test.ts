// A single watch and its history, step by step: trimming, slow watches and the splitting of responses.

import { getEventListeners } from "node:events";
import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import {
  KeyRangeSchema,
  type WatchEvent,
  WatchEvent_Kind,
  WatchEventSchema,
  type WatchResponse,
} from "../../../../src/gen/raftnode/kv_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { UNLIMITED_MEMORY } from "../../../../src/rpc/memory/reservation.js";
import { KvHistory, type KvHistoryLimits } from "../../../../src/store/kv/history/kv-history.js";
import {
  detectIsolation,
  type WatchOptions,
  watchChanges,
} from "../../../../src/store/kv/history/kv-watch.js";
import { keySpan, prefixSpan } from "../../../../src/store/kv/kv-key-range.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { ProgressTimes } from "../../../support/progress-times.js";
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

/** How long the history holds changes for a watch that was up to date. */
const HOLD_MS = 30_000;
/** Limits under which 100 small changes fill the history. */
const HUNDRED: readonly Partial<KvHistoryLimits>[] = [{ maxRevisions: 100 }];

test.each(HUNDRED)(
  "a lagging watch is ended while it can still resume, and a new one catches up: %o",
  async (limits) => {
    const clock = new ManualClock();
    const history = new KvHistory(limits, clock);
    const watch = watchOf(history, { clock });
    expect(await nextOf(watch)).toEqual([0n, 0]);
    append(history, "k");
    expect(await nextOf(watch)).toEqual([1n, 1]);
    for (let number = 0; number < 90; number += 1) append(history, "k");
    await clock.advance(HOLD_MS);
    await expect(watch.next()).rejects.toThrow(
      /it has received everything up to revision 1, and the newest is 91; resume from 2/,
    );

    const late = watchOf(history, { clock, fromRevision: 2n });
    expect(await nextOf(late)).toEqual([1n, 0]);
    expect(await nextOf(late)).toEqual([91n, 90]);
  },
);

test("a watch sends nothing more once the node stops serving", async () => {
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

test("a cancelled watch sends no final progress once the node stops serving", async () => {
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

test("a waiting watch gets a snapshot's changes at once, without previous values", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock });
  await watch.next();
  const received: WatchEvent[] = [];
  void watch.next().then(({ value }) => received.push(...(value?.events ?? [])));
  await clock.settle();
  const previous = create(KvRecordSchema, { value: Buffer.from("secret"), version: 1n });
  appendEvents(history, [{ key: "k", record: undefined, previous }]);
  history.wake();
  await clock.settle();
  expect(received.map(({ kind, entry, previous }) => [kind, entry?.key, previous])).toEqual([
    [WatchEvent_Kind.DELETE, "k", undefined],
  ]);
});

test("isWatched reports whether a watch waits for changes", async () => {
  const history = new KvHistory();
  append(history, "k1");
  expect(history.isWatched).toBe(false);
  const signal = new AbortController();
  const watch = watchOf(history, { fromRevision: 0n, signal: signal.signal });
  await watch.next();
  const change = watch.next();
  expect(history.isWatched).toBe(true);
  append(history, "k2");
  // The watch is busy with that change.
  expect([history.listeners, history.isWatched]).toEqual([0, true]);
  expect((await change).value?.events).toHaveLength(1);
  signal.abort();
  await watch.next();
  append(history, "k3");
  expect(history.isWatched).toBe(false);
});

test("a caught-up watch is never too slow, however small the history", async () => {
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

test.each([
  ["a compaction", {}],
  ["the limit of the history", { maxRevisions: 2 }],
])(
  "an up-to-date watch gets the changes that arrive together with %s, unless it stops reading",
  async (_, limits) => {
    const clock = new ManualClock();
    const history = new KvHistory(limits, clock);
    const [prompt, stalled] = [0, 1].map(() => watchOf(history, { clock, previousValues: true }));
    await Promise.all([prompt?.next(), stalled?.next()]);
    for (let number = 0; number < 5; number += 1) append(history, "k");
    if (!("maxRevisions" in limits)) history.compact(4n);
    while (history.clean());
    const events: readonly WatchEvent[] = (await prompt?.next())?.value?.events ?? [];
    expect(events.map(({ entry }) => entry?.modRevision)).toEqual([1n, 2n, 3n, 4n, 5n]);
    await clock.advance(HOLD_MS);
    await expect(stalled?.next()).rejects.toThrow(
      "revision 1 was compacted: this node keeps changes from 4 on",
    );
    expect(history.isHeld).toBe(false);
  },
);

test("a revision that exceeds the largest reservation ends a watch, whose client then reads the keys again", async () => {
  const history = new KvHistory();
  const memory = { ...UNLIMITED_MEMORY, maxBytes: 100_000, tryReserve: (bytes: number) => bytes <= 100_000 };
  for (const [at, valueBytes] of [20_000, 20_000, 200_000].entries()) append(history, `k${at}`, valueBytes);
  const watch = watchOf(history, { memory });
  await watch.next();
  expect([await nextOf(watch), await nextOf(watch)]).toEqual([
    [1n, 1],
    [2n, 1],
  ]);
  await expect(watch.next()).rejects.toMatchObject({ reason: "compacted" });
});

test("responses are split between revisions, by count and by size", async () => {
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

test("a long scan yields the event loop and continues without going idle", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const other = { key: "other", record: undefined, previous: undefined };
  for (let number = 0; number < 9_000; number += 1) appendEvents(history, [other]);
  append(history, "k");
  const turns = vi.spyOn(history.scheduler, "next");
  const watch = watchOf(history, { clock });
  await watch.next();
  expect(await nextOf(watch)).toEqual([9_001n, 1]);
  expect(turns).toHaveBeenCalledTimes(3);
});

test("a watch waiting for its turn counts as active, and sends nothing if cancelled", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  append(history, "k");
  const controller = new AbortController();
  const watch = watchOf(history, { clock, signal: controller.signal });
  await watch.next();
  // Another watch uses up this turn.
  void history.scheduler.next();
  clock.jump(100);
  const next = watch.next();
  expect([history.listeners, history.isWatched]).toEqual([0, true]);
  controller.abort();
  await clock.settle();
  expect((await next).done).toBe(true);
});

test("a watch from a compacted revision is rejected before its first response", async () => {
  const history = new KvHistory({ maxRevisions: 2 });
  for (let number = 0; number < 3; number += 1) append(history, "k");
  await expect(watchOf(history).next()).rejects.toThrow("revision 1 was compacted");
  expect(await nextOf(watchOf(history, { fromRevision: 2n }))).toEqual([1n, 0]);
});

test("a watch is too slow only in the oldest quarter of a nearly full history", () => {
  const history = new KvHistory({ maxRevisions: 100 });
  const lastEndangered = (count: number) => {
    while (history.head < count) append(history, "k");
    const kept = Array.from({ length: count }, (_, at) => at + 1).slice(Number(history.floor));
    return kept.findLast((revision) => history.isNearlyCompacted(BigInt(revision)));
  };
  expect([75, 76, 100, 300].map(lastEndangered)).toEqual([undefined, 19, 25, 225]);
});

test.each(HUNDRED)(
  "idle watches are woken after each quarter of the history since it was loaded: %o",
  async (limits) => {
    const clock = new ManualClock();
    const history = new KvHistory(limits, clock);
    for (let number = 0; number < 20; number += 1) append(history, "other");
    history.load(1_000n);
    const received: (bigint | undefined)[] = [];
    history.onChange(prefixSpan("k"), (next) => received.push(next));
    for (let number = 0; number < 60; number += 1) {
      clock.jump(1_000);
      append(history, "other");
    }
    // The watch has seen everything before each of these revisions.
    expect(received).toEqual([1_026n, 1_051n]);
  },
);

test("an event has the full new record or deletion revision, and the previous record", async () => {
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

test("only matching keys count towards the limit on previous values", async () => {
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

test("previous values over the limit are omitted and flagged", async () => {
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

test("a watch ends on abort, on an interruption and when the store closes", async () => {
  const history = new KvHistory();
  const controller = new AbortController();
  const aborted = watchOf(history, { signal: controller.signal });
  await aborted.next();
  const pending = aborted.next();
  controller.abort();
  expect((await pending).done).toBe(true);

  const interrupted = watchOf(history, {
    progressIntervalMs: 1,
    interruption: () => new Error("interrupted"),
  });
  await interrupted.next();
  await expect(interrupted.next()).rejects.toThrow("interrupted");

  const closed = watchOf(history);
  await closed.next();
  const waiting = closed.next();
  history.end();
  await expect(waiting).rejects.toThrow("this node is stopping");
});

test("a node is isolated only if it has no leader at two consecutive checks", () => {
  const node: { leaderId: bigint | undefined } = { leaderId: 1n };
  const check = detectIsolation(node);
  const leaders = [undefined, 1n, undefined, 2n, undefined, 1n, undefined, undefined];
  const cutOffAtMarks = leaders.flatMap((leaderId, mark) => {
    node.leaderId = leaderId;
    return check() === undefined ? [] : [mark];
  });
  expect(cutOffAtMarks).toEqual([7]);
});

test("a node that has a leader but stays impaired ends its watches", () => {
  const check = detectIsolation({ leaderId: 1n, impairment: { message: "a disk write hangs" } });
  expect([check(), check()]).toMatchObject([
    undefined,
    { code: "noLeader", message: expect.stringContaining("a disk write hangs") },
  ]);
});

test("a watch holds one timer and one listener, and none once it has ended", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const controller = new AbortController();
  const { signal } = controller;
  const watch = watchOf(history, { clock, signal });
  const held = () => [history.listeners, clock.timerCount, getEventListeners(signal, "abort").length];
  await watch.next();
  for (let number = 0; number < 20; number += 1) {
    const next = watch.next();
    await clock.settle();
    expect(held()).toEqual([1, 1, 1]);
    append(history, "k");
    expect((await next).value?.events).toHaveLength(1);
    expect(held()).toEqual([1, 1, 1]);
  }
  const last = watch.next();
  await clock.settle();
  controller.abort();
  expect([(await last).done, ...held()]).toEqual([true, 0, 0, 0]);
});

test.each([
  ["a new change", 0n],
  ["a backlog", 1n],
])("delivering %s to many watches yields the event loop", async (_, fromRevision) => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  append(history, "k");
  // Each check takes 1 ms.
  const options = { clock, fromRevision, requireServing: () => clock.jump(1) };
  const watches = Array.from({ length: 100 }, () => watchOf(history, options));
  await Promise.all(watches.map((watch) => watch.next()));
  let received = 0;
  for (const watch of watches) {
    void watch.next().then(() => {
      received += 1;
    });
  }
  if (fromRevision === 0n) {
    await clock.settle();
    append(history, "k");
  }
  // Runs everything that needs no further event loop turn.
  await new Promise((resolve) => setImmediate(resolve));
  expect(received).toBeLessThan(10);
  // The same bound holds in every later turn.
  const turns = [received];
  const check = () => {
    turns.push(received);
    if (received < 100) clock.soon(check);
  };
  clock.soon(check);
  await clock.settle();
  expect(received).toBe(100);
  expect(Math.max(...turns.map((count, at) => count - (turns[at - 1] ?? 0))), `${turns}`).toBeLessThan(20);
});

test("queued watches get a large revision's previous values despite later writes", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({ maxBytes: 20_000 }, clock);
  const options = { clock, fromRevision: 0n, previousValues: true, requireServing: () => clock.jump(1) };
  const watches = Array.from({ length: 30 }, () => watchOf(history, options));
  await Promise.all(watches.map((watch) => watch.next()));
  const received = watches.map((watch) => watch.next());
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
  for (const { value } of await Promise.all(received)) {
    const events: readonly WatchEvent[] = value?.events ?? [];
    expect(events.slice(0, 3)).toMatchObject(Array(3).fill({ previousOmitted: false }));
  }
});

test("progress is sent after an idle interval and covers unrelated revisions", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock, progressIntervalMs: 1_000 });
  expect(await nextOf(watch)).toEqual([0n, 0]);
  for (const revision of [1n, 2n]) {
    const next = nextOf(watch);
    await clock.advance(600);
    append(history, "other");
    await clock.advance(399);
    let isNotified = false;
    void next.then(() => {
      isNotified = true;
    });
    await clock.settle();
    expect(isNotified).toBe(false);
    await clock.advance(1);
    expect(await next).toEqual([revision, 0]);
  }
});

test.each([
  ["their opening", () => {}],
  ["a change that they all receive", (history: KvHistory) => append(history, "k")],
])("many watches report progress at different times after %s, each once in an interval", async (_, act) => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const times = new ProgressTimes(() => clock.nowMs());
  for (let watch = 0; watch < 200; watch += 1)
    void times.follow(watchOf(history, { clock, progressIntervalMs: 10_000 }));
  await clock.settle();
  await clock.advance(1_000);
  act(history);
  await clock.settle();
  const idleSinceMs = clock.nowMs();
  await clock.advance(30_000);
  expect([times.longestWaitMs, times.countAfter(idleSinceMs)]).toEqual([10_000, 600]);
  expect(times.largestBurstAfter(idleSinceMs)).toBeLessThanOrEqual(20);
});

test("the progress interval runs from the last event, despite other wake-ups", async () => {
  const clock = new ManualClock();
  const history = new KvHistory({}, clock);
  const watch = watchOf(history, { clock, progressIntervalMs: 1_000 });
  await watch.next();
  await clock.advance(700);
  append(history, "k");
  expect(await nextOf(watch)).toEqual([1n, 1]);
  const notifiedMs = watch.next().then(() => clock.nowMs());
  const changedMs = clock.nowMs();
  await clock.advance(400);
  history.wakeAll();
  await clock.advance(2_000);
  expect((await notifiedMs) - changedMs).toBe(1_000);
});

test.each(HUNDRED)(
  "an idle watch reports progress after many unrelated changes and at its end: %o",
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
    // Progress is not sent again this soon.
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

test("a watch matches a plain list from any past or future revision", async () => {
  const step = fc.constantFrom("k1", "k2", "other", "time");
  const run = async (before: number, from: number, script: readonly string[]) => {
    const clock = new ManualClock();
    const history = new KvHistory({}, clock);
    for (let number = 0; number < before; number += 1) append(history, "k1");
    const controller = new AbortController();
    const { signal } = controller;
    const fromRevision = BigInt(from);
    const begin = from === 0 ? before + 1 : from;
    const received: string[] = [];
    const follow = async () => {
      let known = BigInt(begin) - 1n;
      for await (const { revision, events } of watchOf(history, { clock, signal, fromRevision })) {
        for (const { entry } of events) received.push(`${entry?.modRevision} ${entry?.key}`);
        expect(revision >= known, "the revision went backwards").toBe(true);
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
    expect(received).toEqual(expected.filter((change) => !change.endsWith("other")));
    controller.abort();
    await following;
  };
  await fc.assert(
    fc.property(fc.nat(4), fc.nat(9), fc.array(step, { maxLength: 10 }), run),
    propertyRuns(100),
  );
});
