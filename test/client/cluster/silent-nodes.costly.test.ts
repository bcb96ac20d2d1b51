// Tests how a query leaves nodes that are frozen, without blocking one node after another if it is slow itself.

import { type ConnectRouter, createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { DatabaseCalls } from "../../../src/database/client/database-calls.js";
import { encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { handlerFailed } from "../../../src/database/server/exposed/remote-output.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { inSimulatedTime } from "../../support/simulated-time.js";
import { LOST } from "../scripted-nodes.js";

const FOREVER = 1_000_000;
const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** One run of the query: how long it blocks its node, and the error that it then throws. */
type Run = readonly [blocksMs: number, error?: Error];

/** Sends one call to five nodes. Further runs are like the last one. */
function send(kind: "query" | "command", script: readonly Run[]) {
  const runs: AbortSignal[] = [];
  const routes = (router: ConnectRouter): void => {
    let blocked: Promise<void> | undefined;
    router
      .rpc(RaftMetricsService.method.leader, async () => (await blocked) ?? { leaderId: 1n })
      .rpc(DatabaseService.method.describe, () => ({}))
      .rpc(DatabaseService.method[kind], async (_: unknown, { signal }: HandlerContext) => {
        const run = runs.push(signal);
        const [blocksMs, error] = script[Math.min(run, script.length) - 1] ?? [0];
        blocked = pause(blocksMs);
        await blocked;
        if (error !== undefined) throw error;
        return { resultText: encodeValue(`run ${run}`) };
      });
  };
  const nodes = new Map([..."abcde"].map((name) => [`${name}:1`, createRouterTransport(routes)]));
  const dial = (endpoint: string) => nodes.get(endpoint) ?? expect.fail();
  const dialer = { dial, neverSent: () => false, close: async () => {} };
  const options = { endpoints: [...nodes.keys()] };
  const calls = new DatabaseCalls(
    new FailoverTransport({ ...options, dialer, isBrowser: false }, options),
    30_000,
  );
  onTestFinished(() => calls.close());
  return inSimulatedTime(async () => {
    const startedMs = performance.now();
    const result = await calls[kind]("report", { case: undefined }).catch((error: Error) => error.message);
    return { result, runs: runs.length, seconds: Math.round((performance.now() - startedMs) / 1_000) };
  });
}

test.each<[string, Run[], { result: RegExp; runs: number; seconds: number }]>([
  ["a slow query returns its first result", [[15_000]], { result: /^run 1$/, runs: 2, seconds: 15 }],
  [
    "a slow query that throws is not run again",
    [[15_000, handlerFailed("query report")]],
    { result: /query report failed/, runs: 2, seconds: 15 },
  ],
  ["an endless query blocks two nodes", [[FOREVER]], { result: /slow query/, runs: 2, seconds: 30 }],
  ["a query leaves a frozen node", [[FOREVER], [0]], { result: /^run 2$/, runs: 2, seconds: 5 }],
  ["a slow query leaves a frozen node", [[FOREVER], [15_000]], { result: /^run 2$/, runs: 2, seconds: 20 }],
  [
    "a query continues when one of two silent nodes turns out to be lost",
    [[15_000, LOST], [FOREVER], [0]],
    { result: /^run 3$/, runs: 3, seconds: 15 },
  ],
])("%s", async (_, script, { result, runs, seconds }) => {
  const seen = await send("query", script);
  expect(seen).toMatchObject({ result: expect.stringMatching(result), runs });
  expect(seen.seconds).toBeLessThanOrEqual(seconds);
});

test("a command leaves two frozen nodes", async () => {
  const seen = await send("command", [[FOREVER], [FOREVER], [0]]);
  expect(seen.result).toBe("run 3");
  expect(seen.seconds).toBeLessThanOrEqual(10);
});
