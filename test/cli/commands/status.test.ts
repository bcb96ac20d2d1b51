// `raft-node status` with unreachable nodes, and `--watch` with an output that closes.

import { once } from "node:events";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, test, vi } from "vitest";
import { CommandError, ExitStatus } from "../../../src/cli/exit-status.js";
import { OutputClosed } from "../../../src/cli/output.js";
import { runProgram } from "../../../src/cli/program.js";
import { GroupState, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { simulateTimeInEachTest } from "../surroundings.js";

simulateTimeInEachTest();

const status = (options: string) =>
  inTime(runInProcess("status", "--deadline-ms", "100", ...options.split(" ")));

/**
 * Sets up a node at h:1 that ends each watch after one response. A signal arrives at the third watch.
 * @returns the time at which each watch was requested
 */
function oneNode() {
  const watchedAtMs: number[] = [];
  const node = createRouterTransport(({ service }) =>
    service(RaftMetricsService, {
      metrics: () => ({ id: 1n }),
      watchMetrics: async function* () {
        if (watchedAtMs.push(performance.now()) === 3) process.emit("SIGHUP", "SIGHUP");
        yield { id: 1n };
      },
    }),
  );
  const asked = callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  return { watchedAtMs, asked };
}

test("succeeds if one node responds, and lists the unreachable ones too", async () => {
  oneNode();
  const ran = await status("-e gone:1,h:1 --json");
  expect([ran.status, ...ran.lines.map((line): unknown => JSON.parse(line))]).toMatchObject([
    ExitStatus.ok,
    { endpoint: "gone:1", problem: expect.stringContaining("ECONNREFUSED") },
    { endpoint: "h:1", id: "1" },
  ]);
});

test("fails if no node responds, but still prints a JSON line for each", async () => {
  oneNode();
  for (const options of ["", " --watch"]) {
    expect(await status(`-e gone:1,gone:2${options}`)).toMatchObject({ status: 4, lines: [] });
  }
  const ran = await status("-e gone:1,gone:2 --json");
  expect([ran.status, ...ran.lines.map((line): unknown => JSON.parse(line))]).toMatchObject([
    ExitStatus.unavailable,
    { endpoint: "gone:1" },
    { endpoint: "gone:2" },
  ]);
});

/** Sets up a node at h:1 that runs group 2 but serves no metrics for that group. */
function nodeWithGroups() {
  const processes = [{ id: 1n, address: "h:1", metrics: { id: 1n }, groups: { running: 2 } }];
  const groups = [{ id: 2n, processId: 1n, state: GroupState.RUNNING, voters: [1n] }];
  return callInMemory(() =>
    createRouterTransport(({ service }) =>
      service(RaftHostService, { processes: () => ({ id: 1n, processes }), groups: () => ({ groups }) }),
    ),
  );
}

test("requests the unhealthy groups of multi-group nodes, and prints text or JSON", async () => {
  const asked = nodeWithGroups();
  expect((await status("-e h:1")).lines.join("\n")).toMatch(/^scope: all groups\nendpoint /);
  const { lines } = await status("-e h:1 --json");
  expect(JSON.parse(lines[0] ?? "")).toMatchObject({ endpoint: "h:1", id: "1" });
  expect(asked.findLast(({ method }) => method === "Groups")?.request).toMatchObject({ unhealthy: true });
});

test("shows a group without metrics as long as its nodes respond", async () => {
  nodeWithGroups();
  const ran = await status("-e h:1 --group 2 --json");
  expect([ran.status, JSON.parse(ran.lines.join())]).toMatchObject([0, { problem: expect.any(String) }]);
});

test("a signal ends a watch promptly and silently, even with unreachable nodes", async () => {
  const node = createRouterTransport(({ service }) =>
    service(RaftMetricsService, {
      metrics: () => ({ id: 1n }),
      watchMetrics: async function* (_, { signal }) {
        yield { id: 1n };
        setTimeout(() => process.emit("SIGHUP", "SIGHUP"), 300);
        await once(signal, "abort");
      },
    }),
  );
  callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  const ran = await status("-e h:1,gone:1 --watch");
  expect([ran.status, ...ran.lines.toSorted()]).toEqual([
    ExitStatus.ok,
    expect.stringMatching(/^gone:1 +no response/),
    expect.stringMatching(/^h:1 +node 1/),
  ]);
  expect(performance.now()).toBeLessThan(900);
});

test("restarts an ended watch after one second, for the same group", async () => {
  const { watchedAtMs, asked } = oneNode();
  await status("-e h:1 --watch --group 7");
  const [first = 0] = watchedAtMs;
  expect(watchedAtMs.map((ms) => Math.round((ms - first) / 200) * 200)).toEqual([0, 1_000, 2_000]);
  const watches = asked.filter(({ method }) => method === "WatchMetrics");
  expect(watches.map(({ group }) => group)).toEqual(["7", "7", "7"]);
});

test.each([
  ["is closed", new OutputClosed(), ExitStatus.ok],
  ["cannot be written", new CommandError(ExitStatus.failed, "disk full"), ExitStatus.failed],
])("a watch whose output %s exits and removes its signal listeners", async (_, error, expected) => {
  const { watchedAtMs } = oneNode();
  const listeners = process.listenerCount("SIGHUP");
  const drained = vi.fn(async () => {}).mockRejectedValueOnce(error);
  const output = { line: () => {}, bytes: () => {}, note: () => {}, drained };
  const ended = await inTime(runProgram(["status", "--watch", "-e", "h:1"], output));
  expect({ ended, watches: watchedAtMs.length, listeners: process.listenerCount("SIGHUP") }).toEqual({
    ended: expected,
    watches: 1,
    listeners,
  });
});
