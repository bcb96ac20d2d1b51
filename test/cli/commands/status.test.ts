// `placement-center status` where nodes are away, and `--watch` beside a reader that goes.

import { once } from "node:events";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { CommandError, ExitStatus } from "../../../src/cli/exit-status.js";
import { OutputClosed } from "../../../src/cli/output.js";
import { runProgram } from "../../../src/cli/program.js";
import { GroupState, RaftHostService, RaftMetricsService } from "../../../src/gen/service_pb.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const status = (options: string) =>
  inTime(runInProcess("status", "--deadline-ms", "100", ...options.split(" ")));

/** At h:1. It ends each watch after one answer, and a signal comes at the third. @returns when it was asked for each */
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

test("one node that answers is enough, and the others are told beside it", async () => {
  oneNode();
  const ran = await status("-e gone:1,h:1 --json");
  expect([ran.status, ...ran.lines.map((line): unknown => JSON.parse(line))]).toMatchObject([
    ExitStatus.ok,
    { endpoint: "gone:1", problem: expect.stringContaining("ECONNREFUSED") },
    { endpoint: "h:1", id: "1" },
  ]);
});

test("where none answers, scripts get a line for each all the same, and nothing is watched", async () => {
  oneNode();
  for (const options of ["", " --watch"]) {
    expect(await status(`-e gone:1,gone:2${options}`)).toMatchObject({ status: 4, lines: [] });
  }
  const ran = await status("-e gone:1,gone:2 --json");
  expect([ran.status, ...ran.lines.map((line): unknown => JSON.parse(line))]).toMatchObject([
    ...[ExitStatus.unavailable, { endpoint: "gone:1" }, { endpoint: "gone:2" }],
  ]);
});

/** At h:1. It runs group 2, of which it tells nothing when it is asked for that alone. */
function nodeWithGroups() {
  const processes = [{ id: 1n, address: "h:1", metrics: { id: 1n }, groups: { running: 2 } }];
  const groups = [{ id: 2n, processId: 1n, state: GroupState.RUNNING, voters: [1n] }];
  return callInMemory(() =>
    createRouterTransport(({ service }) =>
      service(RaftHostService, { processes: () => ({ id: 1n, processes }), groups: () => ({ groups }) }),
    ),
  );
}

test("of nodes with many groups, those that are unhealthy are asked for, and told as text or JSON", async () => {
  const asked = nodeWithGroups();
  expect((await status("-e h:1")).lines[0]).toMatch(/^endpoint /);
  const { lines } = await status("-e h:1 --json");
  expect(JSON.parse(lines[0] ?? "")).toMatchObject({ endpoint: "h:1", id: "1" });
  expect(asked.findLast(({ method }) => method === "Groups")?.request).toMatchObject({ unhealthy: true });
});

test("a group none of whose members says how it is is shown all the same: its nodes have answered", async () => {
  nodeWithGroups();
  const ran = await status("-e h:1 --group 2 --json");
  expect([ran.status, JSON.parse(ran.lines.join())]).toMatchObject([0, { problem: expect.any(String) }]);
});

test("a signal ends a watch at once and without a word, of nodes that answer and of those that do not", async () => {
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

test("a watch that has ended is begun again a second later, of the group that was named", async () => {
  const { watchedAtMs, asked } = oneNode();
  await status("-e h:1 --watch --group 7");
  const [first = 0] = watchedAtMs;
  expect(watchedAtMs.map((ms) => Math.round((ms - first) / 200) * 200)).toEqual([0, 1_000, 2_000]);
  const watches = asked.filter(({ method }) => method === "WatchMetrics");
  expect(watches.map(({ group }) => group)).toEqual(["7", "7", "7"]);
});

test.each([
  ["has gone", new OutputClosed(), ExitStatus.ok],
  ["cannot be written", new CommandError(ExitStatus.failed, "no room"), ExitStatus.failed],
])("a watch whose output %s ends, and listens for no signal any more", async (_, error, expected) => {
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
