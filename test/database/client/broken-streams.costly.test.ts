// What feeds and views do with a stream that breaks or falls silent, side by side and in simulated time.

import { Code, ConnectError, createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import { handlerFailed, notExposed } from "../../../src/database/server/exposed/remote-output.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { outOfMemory, tooLarge } from "../../../src/rpc/calls/call.js";
import { delay } from "../../../src/util/delay.js";
import { MAX_DELAY_MS, systemClock } from "../../../src/util/system-clock.js";
import { failsWith, LOST, UNTRUSTED } from "../../client/scripted-nodes.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import type { machine } from "./jobs.js";
import { collectViewWarnings } from "./view-warnings.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  vi.spyOn(Math, "random").mockReturnValue(0.99);
  collectViewWarnings();
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

type Kind = "feed" | "view";
/** The transport fails with an error, or opens a stream that sends some responses, and then fails or falls silent. */
type Stream = Error | { readonly responses: number; readonly error?: Error };

const PROXY_404 = new ConnectError("HTTP 404", Code.Unimplemented);
const fromProxy = (code: Code): Error => new ConnectError("refused", code, { server: "proxy" });

/** Follows these streams, the last of which repeats. Returns when each was requested, and when the caller got an error. */
async function follow(kind: Kind, streams: readonly Stream[], forMs: number) {
  const startedMs = performance.now();
  const seen: { readonly openedMs: number[]; endedMs?: number } = { openedMs: [] };
  const current = (): Stream => streams[Math.min(seen.openedMs.length, streams.length) - 1] ?? LOST;
  async function* serve(_: unknown, { signal }: HandlerContext) {
    const stream = current();
    if (stream instanceof Error) return;
    // A view has loaded with its second response.
    for (let sent = 0; sent < stream.responses; sent += 1)
      yield { index: 7n, rowsText: "[]", reset: sent === 0, isComplete: sent > 0 };
    if (stream.error === undefined) await delay(systemClock, MAX_DELAY_MS, signal);
  }
  const node = createRouterTransport((router) =>
    router
      .rpc(RaftMetricsService.method.leader, () =>
        current() === PROXY_404 ? Promise.reject(PROXY_404) : { isLeader: true },
      )
      .service(DatabaseService, { changes: serve, view: serve }),
  );
  const dialer = { dial: () => node, neverSent: () => false, close: async () => {} };
  const options = { endpoints: ["a:1"] };
  const transport = new FailoverTransport({ ...options, dialer, isBrowser: true }, options);
  transport.stream = async (...call) => {
    seen.openedMs.push(performance.now() - startedMs);
    const stream = current();
    if (stream instanceof Error) throw stream;
    const response = await node.stream(...call);
    async function* messages() {
      yield* response.message;
      throw (stream instanceof Error ? stream : stream.error) ?? LOST;
    }
    return { ...response, message: messages() };
  };
  const db = remoteDatabase<typeof machine>(transport, options);
  const read = async (): Promise<void> => {
    const source =
      kind === "feed" ? db.changes({ after: 7n }) : await db.views.ofWorker(7, { deadlineMs: MAX_DELAY_MS });
    for await (const _ of source);
  };
  read().catch(() => {
    seen.endedMs = performance.now() - startedMs;
  });
  await vi.advanceTimersByTimeAsync(forMs);
  const result = structuredClone(seen);
  db.close();
  vi.clearAllTimers();
  return result;
}

async function fate(kind: Kind, streams: readonly Stream[], forMs: number): Promise<string> {
  const { endedMs } = await follow(kind, streams, forMs);
  if (endedMs === undefined) return "retries";
  return endedMs < 10_000 ? "ends" : `${10 * Math.floor(endedMs / 10_000)}s`;
}

// Each cell has three fates: if the error refuses the first stream, if it breaks an open one, and if it refuses every later one.
test.each<[string, Error, string, string]>([
  ["a lost connection", LOST, "retries retries retries", "retries retries retries"],
  ["no leader", failsWith("noLeader"), "retries retries retries", "retries retries retries"],
  ["no memory", outOfMemory(), "ends retries retries", "ends retries retries"],
  ["a rate limit", fromProxy(Code.ResourceExhausted), "ends retries retries", "ends retries retries"],
  ["a proxy without a node", PROXY_404, "ends retries retries", "ends retries retries"],
  ["a large row", tooLarge("writeMaxBytes", 1), "ends ends ends", "ends ends ends"],
  ["an unknown token", failsWith("unauthenticated"), "ends retries ends", "ends retries ends"],
  ["a proxy's 403", fromProxy(Code.PermissionDenied), "ends retries ends", "ends retries ends"],
  ["a compacted history", failsWith("compacted"), "ends ends ends", "ends retries retries"],
  ["an expired certificate", UNTRUSTED, "ends ends ends", "ends retries retries"],
  ["another cluster", failsWith("otherCluster"), "ends ends ends", "ends retries 10s"],
  ["an unlisted name", notExposed("table", "jobs"), "ends ends ends", "ends retries 10s"],
  ["an invalid input", failsWith("invalidArgument"), "ends ends ends", "ends retries 60s"],
  ["an exception", handlerFailed("view"), "ends retries retries", "ends retries 60s"],
  ["a deleted group", failsWith("unknownGroup"), "ends retries 10s", "ends retries 10s"],
  ["a removed node", failsWith("notMember"), "ends retries 10s", "ends retries 10s"],
  ["a node without expose", fromProxy(Code.Unimplemented), "ends retries 10s", "ends retries 10s"],
  ["an unsupported call", failsWith("unsupported"), "ends retries 10s", "ends retries retries"],
  ["a bare NotFound", fromProxy(Code.NotFound), "ends retries retries", "ends retries 10s"],
  ["an interceptor's error", new Error("no token yet"), "ends retries 10s", "ends retries retries"],
])("feeds and views retry or end after %s", async (_, error, feed, view) => {
  const fates = async (kind: Kind): Promise<string> => {
    const first = await fate(kind, [error], 2_000);
    const open = await fate(kind, [{ responses: 2, error }, { responses: 2 }], 2_000);
    const later = await fate(kind, [{ responses: 2, error: LOST }, error], 69_000);
    return `${first} ${open} ${later}`;
  };
  expect({ feed: await fates("feed"), view: await fates("view") }).toEqual({ feed, view });
});

test("only a feed ends if two streams in a row lose their token after the first response", async () => {
  const streams = [{ responses: 1, error: failsWith("unauthenticated") }];
  expect([await fate("feed", streams, 5_000), await fate("view", streams, 5_000)]).toEqual([
    "ends",
    "retries",
  ]);
});

// The times include the backoff before the next stream.
test.each<[Kind, number, number[]]>([
  ["feed", 0, [15, 15, 15]],
  ["feed", 1, [15, 30, 60, 120, 120]],
  ["feed", 2, [15, 15, 15]],
  ["view", 0, [10, 10, 10]],
  ["view", 1, [9, 18, 36, 73, 146, 146]],
  ["view", 2, [9, 9, 9]],
])(
  "a %s replaces streams that fall silent after %i responses in %j seconds",
  async (kind, responses, seconds) => {
    vi.spyOn(Math, "random").mockReturnValue(0);
    const forMs = seconds.reduce((sum, each) => sum + 1_000 * each, 8_000);
    const { openedMs } = await follow(kind, [{ responses: 2, error: LOST }, { responses }], forMs);
    const lasted = openedMs.slice(2).map((atMs, at) => Math.floor((atMs - (openedMs[at + 1] ?? 0)) / 1_000));
    expect(lasted).toEqual(seconds);
  },
);
