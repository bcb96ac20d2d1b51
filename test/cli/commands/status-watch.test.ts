// `status --watch` reports each outage of a node once, and again if the node has recovered in between.

import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { simulateTimeInEachTest } from "../surroundings.js";

simulateTimeInEachTest();

test.each(["text", "json"])("reports each change in a node's availability once, as %s", async (form) => {
  const attempts = ["up", "down", "down", "up", "down", "stop"];
  const asked = callInMemory(() =>
    createRouterTransport((router) => {
      router.service(RaftMetricsService, {
        metrics: () => ({ id: 1n }),
        watchMetrics: async function* () {
          const next = attempts.shift();
          if (next === "stop") process.emit("SIGHUP", "SIGHUP");
          if (next !== "up") throw new ConnectError("it is down", Code.Unavailable);
          yield { id: 1n, term: 7n };
          throw new ConnectError("it went away", Code.Unavailable);
        },
      });
    }),
  );
  const options = ["--interval-ms", "250", ...(form === "json" ? ["--json"] : [])];
  const { status, lines, notes } = await inTime(runInProcess("status", "--watch", "-e", "h:1", ...options));
  expect([status, notes, attempts]).toEqual([0, "", []]);
  const known = form === "json" ? /"term":"7"/ : /^h:1 {2}node 1 .* term 7 /;
  const gone = /it went away/;
  expect(lines).toEqual([known, gone, known, gone].map((pattern) => expect.stringMatching(pattern)));
  const watches = asked.flatMap(({ method, request }) => (method === "WatchMetrics" ? [request] : []));
  expect(watches).toEqual(Array.from({ length: 6 }, () => ({ intervalMs: 250 })));
});

test("prints lines per node, including one that is down from the start", async () => {
  const figures = { id: 7n, role: Role.FOLLOWER, term: 21n, leaderId: 8n };
  const metrics = { ...figures, lastIndex: 36n, commit: 35n, applied: 34n };
  let watches = 0;
  const node = createRouterTransport(({ service }) =>
    service(RaftMetricsService, {
      metrics: () => metrics,
      watchMetrics: async function* () {
        watches += 1;
        if (watches === 3) process.emit("SIGHUP", "SIGHUP");
        yield metrics;
      },
    }),
  );
  callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  const { lines } = await inTime(runInProcess("status", "--watch", "-e", "h:1,gone:1"));
  expect([...new Set(lines)].toSorted()).toEqual([
    expect.stringMatching(/^gone:1 {2}no response: .*ECONNREFUSED/),
    "h:1     no response: the node ended the watch",
    "h:1     node 7  follower  term 21  leader 8  last 36  commit 35  applied 34",
  ]);
});
