// An idle feed in simulated time: the node reports its position, and the client reopens a stream that stays silent.

import { create } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import { encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import {
  exposedChanges,
  type FeedResponse,
  type FeedSource,
  SharedResponses,
} from "../../../src/database/server/exposed/exposed-feed.js";
import { checkExposure } from "../../../src/database/server/exposed/exposure.js";
import { DatabaseChangesRequestSchema, DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { delay } from "../../../src/util/delay.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { ProgressTimes } from "../../support/progress-times.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { expose, shop } from "./shop.js";

const MINUTE_MS = 60_000;
const CHANGE = { index: 8n, now: 1, changeText: encodeValue({ rows: [] }) };

beforeEach(() => void vi.useFakeTimers(SIMULATED_TIMERS));
afterEach(() => void vi.useRealTimers());

type Changes = Parameters<typeof exposedChanges>[2];

/** Opens a feed on a node that serves each stream with this function, and counts the streams. */
function follow(serve: (request: Changes, signal: AbortSignal) => AsyncIterable<FeedResponse>) {
  const requests: Changes[] = [];
  const node = createRouterTransport((router) =>
    router
      .rpc(RaftMetricsService.method.leader, () => ({ isLeader: true }))
      .rpc(DatabaseService.method.changes, (request, { signal }) => {
        requests.push(request);
        return serve(request, signal);
      }),
  );
  const dialer = { dial: () => node, neverSent: () => false, close: async () => {} };
  const options = { endpoints: ["a:1"] };
  const db = remoteDatabase(new FailoverTransport({ ...options, dialer, isBrowser: true }, options), options);
  onTestFinished(() => db.close());
  const feed = db.changes({ after: { index: 7n, now: 1 } });
  const next = feed.next();
  next.catch(() => {});
  return { feed, next, requests };
}

function idleNode(leaderId: bigint | undefined): Parameters<typeof follow>[0] {
  const source: FeedSource = {
    node: { leaderId, isMember: true },
    stateMachine: { appliedIndex: 7n, history: { compactedIndex: 0n } },
    changes: async function* () {
      yield await new Promise<never>(() => {});
    },
  };
  const context = {
    clock: { ...systemClock },
    shared: new SharedResponses(),
    folders: () => ({ asOf: 0n, folders: new Map() }),
  };
  return (request, signal) =>
    exposedChanges(source, checkExposure(expose, shop), request, { ...context, signal });
}

test("an idle feed keeps its stream", async () => {
  const { requests } = follow(idleNode(1n));
  await vi.advanceTimersByTimeAsync(2 * MINUTE_MS);
  expect(requests).toHaveLength(1);
});

test("many idle feeds report their positions at different times, each every five seconds", async () => {
  const serve = idleNode(1n);
  const times = new ProgressTimes(Date.now);
  const openedMs = Date.now();
  for (let feed = 0; feed < 200; feed += 1)
    void times.follow(serve(create(DatabaseChangesRequestSchema), new AbortController().signal));
  await vi.advanceTimersByTimeAsync(15_000);
  expect([times.longestWaitMs, times.countAfter(openedMs)]).toEqual([5_000, 600]);
  expect(times.largestBurstAfter(openedMs)).toBeLessThanOrEqual(20);
});

test("a feed is reopened at its position if its node has no leader", async () => {
  const { requests } = follow(idleNode(undefined));
  await vi.advanceTimersByTimeAsync(MINUTE_MS / 2);
  expect(requests).toMatchObject(Array(2).fill({ after: 7n, afterNow: 1 }));
});

test("a change arrives although it takes a minute on a slow link", async () => {
  const { next } = follow(async function* (_, signal) {
    yield { index: 7n };
    await delay(systemClock, MINUTE_MS, signal);
    signal.throwIfAborted();
    yield CHANGE;
  });
  await vi.advanceTimersByTimeAsync(4 * MINUTE_MS);
  expect((await next).value).toMatchObject({ index: 8n });
});

test("a slow consumer keeps its stream", async () => {
  const { feed, requests } = follow(async function* () {
    yield* [{ index: 7n }, CHANGE, { ...CHANGE, index: 9n }];
  });
  await vi.advanceTimersByTimeAsync(MINUTE_MS);
  expect([(await feed.next()).value.index, requests.length]).toEqual([9n, 1]);
});
