// A command that calls every node prints the responses it got and lists the nodes that failed.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { callEachEndpoint, type EndpointQuery } from "../../src/cli/each-endpoint.js";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { PlacementError } from "../../src/client/error.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";
import { callInMemory } from "./called-nodes.js";
import { recordProgress } from "./streams.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  const node = createRouterTransport(({ service }) => service(RaftMetricsService, { metrics: () => ({}) }));
  callInMemory((endpoint) => (endpoint === "gone:1" ? undefined : node));
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const CALL: EndpointQuery<{ readonly term: number }> = {
  ask: async (_, endpoint) => {
    vi.advanceTimersByTime(100);
    if (endpoint === "bug:1") throw new TypeError("x is not a function");
    if (endpoint === "full:1")
      throw new PlacementError("disk full", "noSpace", "notApplied", endpoint, undefined);
    return { term: Number(endpoint.split(":")[1]) };
  },
  columns: ["its term"],
  row: ({ term }) => [`${term}`],
  note: ({ term }) => (term === 7 ? "that is late" : undefined),
};

async function ask(endpoints: readonly string[], json = false) {
  const lines: string[] = [];
  const output = { line: (text: string) => void lines.push(text), bytes: () => {}, note: () => {} };
  let status: number = ExitStatus.ok;
  const end = (ended: ExitStatus) => {
    status = ended;
  };
  await inTime(callEachEndpoint({ endpoints, deadlineMs: 400, json }, output, end, CALL));
  return { status, lines };
}

test("prints the other nodes' results and exits with 1 if some nodes fail", async () => {
  const endpoints = ["h:6", "gone:1", "full:1", "h:7"];
  const gone = expect.stringMatching(/ECONNREFUSED gone:1/);
  expect(await ask(endpoints)).toEqual({
    status: ExitStatus.failed,
    lines: [
      "endpoint  its term",
      "h:6              6",
      "gone:1      failed",
      "full:1      failed",
      "h:7              7",
      "",
      gone,
      "disk full",
      "h:7: that is late",
    ],
  });
  const { status, lines } = await ask(endpoints, true);
  expect([status, ...lines.map((line): unknown => JSON.parse(line))]).toEqual([
    ExitStatus.failed,
    { endpoint: "h:6", term: 6 },
    { endpoint: "gone:1", problem: gone, reason: "unreachable" },
    { endpoint: "full:1", problem: "disk full", reason: "noSpace" },
    { endpoint: "h:7", term: 7 },
  ]);
});

test("fails with the first node's error if all nodes fail", async () => {
  await expect(ask(["gone:1", "full:1"])).rejects.toMatchObject({ exitStatus: ExitStatus.unavailable });
  await expect(ask(["full:1", "gone:1"])).rejects.toMatchObject({ exitStatus: ExitStatus.failed });
});

test("rethrows an unexpected error and clears the progress line", async () => {
  const shown = recordProgress();
  await expect(ask(["h:6", "bug:1", "h:7"])).rejects.toThrow(TypeError);
  expect(shown()).toEqual(["h:6: 0 of 3 nodes are done", "bug:1: 1 of 3 nodes are done", ""]);
});
