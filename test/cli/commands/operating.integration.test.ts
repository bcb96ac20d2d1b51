// Long-running operator commands: their progress display and their final report.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { PlacementError } from "../../../src/client/error.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { NO_LEADER, toConnectError } from "../../../src/protocol/connect-errors.js";
import { refused } from "../../../src/raft/runtime/membership/membership-change.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { inTime } from "../../support/simulated-time.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { recordProgress } from "../streams.js";
import { simulateTime } from "../surroundings.js";

beforeEach(simulateTime);
afterEach(() => {
  vi.restoreAllMocks();
});

const run = (line: string) => inTime(runInProcess(...line.split(" "), "-e", "h:1"));

test("leader balance prints a row per node, followed by any error", async () => {
  const processes = [
    { id: 7n, address: "h:1", metrics: { id: 7n }, groups: { running: 2 } },
    { id: 8n, address: "h:2", problem: "it did not respond" },
  ];
  callInMemory(() =>
    createRouterTransport(({ service }) =>
      service(RaftHostService, {
        processes: () => ({ id: 7n, processes }),
        groups: () => ({ groups: [{ id: 1n }] }),
        balanceLeaders: () => ({ moved: 21, waiting: 3 }),
      }),
    ),
  );
  expect(await run("leader balance")).toEqual({
    status: ExitStatus.failed,
    notes: "",
    lines: [
      "scope: all groups",
      "endpoint  id  transferred  not ready",
      "h:1        7           21          3",
      "h:2        8            0          0  it did not respond",
    ],
  });
});

test("doctor shows its progress, and reports what it waited for on a timeout", async () => {
  const shown = recordProgress();
  callInMemory(() => {
    if (shown().filter((text) => text.startsWith("waiting")).length === 3) vi.advanceTimersByTime(3_600_000);
    return undefined;
  });
  expect(await run("doctor --deadline-ms 20")).toMatchObject({ status: ExitStatus.failed, notes: "" });
  expect(shown()).toEqual(["asking h:1", ""]);
  const { status, notes } = await run("doctor --deadline-ms 200 --wait-ms 3600000");
  expect([status, notes]).toEqual([1, expect.stringMatching(/^timed out after 3600000 ms: h:1: /)]);
  const [first, ...later] = shown().slice(2);
  expect([first, ...new Set(later)]).toEqual(["asking h:1", expect.stringMatching(/^waiting: h:1: /), ""]);
});

test("doctor omits healthy findings from its timeout message", async () => {
  const node = createRouterTransport(({ service }) =>
    service(RaftMetricsService, { metrics: () => ({ id: 1n }) }),
  );
  callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  const args = "doctor -e h:1,gone:1 --deadline-ms 100 --wait-ms 1 --json".split(" ");
  const { lines, notes } = await inTime(runInProcess(...args));
  const { findings }: { findings: Finding[] } = JSON.parse(lines.join());
  const severities = findings.filter(({ says }) => notes.includes(says)).map(({ severity }) => severity);
  expect(findings).toContainEqual(expect.objectContaining({ severity: "ok" }));
  expect(severities).toContain("problem");
  expect(severities).not.toContain("ok");
});

test("doctor examines all groups, or only the named one", async () => {
  const processes = [{ id: 1n, address: "h:1", metrics: { id: 1n }, groups: { running: 2 } }];
  const host = createRouterTransport(({ service }) =>
    service(RaftHostService, {
      processes: () => ({ id: 1n, processes }),
      groups: () => ({ groups: [{ id: 7n }] }),
    }),
  );
  const asked = callInMemory(() => host);
  await run("doctor");
  expect(asked.findLast(({ method }) => method === "Groups")?.request).toEqual({ allProcesses: true });
  const from = asked.length;
  await run("doctor --group 7");
  expect(asked.slice(from).at(-1)?.request).toEqual({ fromId: "7", limit: 1, allProcesses: true });
});

test("doctor on a folder shows progress and rejects --group, even 0", async () => {
  const folder = temporaryFolder();
  const shown = recordProgress();
  expect(await runInProcess("doctor", folder, "--group", "0", "-e", "h:1")).toMatchObject({
    status: ExitStatus.usage,
    lines: [],
  });
  mkdirSync(join(folder, "log"));
  await runInProcess("doctor", folder, "-e", "h:1");
  expect([shown()[0], shown().at(-1)]).toEqual(["reading the log", ""]);
});

/** Sets up a leader whose new learner has caught up by the third promotion attempt. */
function leaderOfLaggingLearner(): void {
  const membership = { members: [1n, 3n].map((id) => ({ id, address: `h:${id}` })) };
  const changed = () => ({ membership });
  const node = createRouterTransport(({ service }) => {
    service(RaftMetricsService, { metrics: () => ({ id: 1n, role: Role.LEADER, membership }) });
    service(RaftAdminService, { addLearner: changed, promoteLearner: changed, removeNode: changed });
  });
  callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  const lags = new PlacementError("it lags", "membershipRefused", "notApplied", "h:1", undefined);
  vi.spyOn(PlacementClient.prototype, "promote").mockRejectedValueOnce(lags).mockRejectedValueOnce(lags);
}

test("member replace clears its progress line before printing the next step", async () => {
  leaderOfLaggingLearner();
  const shown = recordProgress();
  const note = (text: string) => void process.stderr.write(text);
  const args = "member replace 3 --with 4=h:4 -e h:3,h:1".split(" ");
  expect(await inTime(runProgram(args, { line: () => {}, bytes: () => {}, note }))).toBe(ExitStatus.ok);
  expect(shown()).toEqual([
    "node 4 is added as a learner at h:4",
    "waiting: it lags",
    "waiting: it lags",
    "",
    "node 4 has caught up and is a voter",
    expect.stringMatching(/^node 3 is removed/),
  ]);
});

test("member replace times out after --wait-ms and clears its progress line", async () => {
  leaderOfLaggingLearner();
  const shown = recordProgress();
  expect(await run("member replace 3 --with 4=h:4 --wait-ms 0")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.stringContaining("did not catch up within 0 ms"),
  });
  expect(shown()).toEqual(["waiting: it lags", ""]);
});

test("member replace says once what it waits for, if that takes long", async () => {
  leaderOfLaggingLearner();
  const down = new PlacementError("it is down", "membershipRefused", "notApplied", "h:1", undefined);
  vi.spyOn(PlacementClient.prototype, "promote").mockReset().mockRejectedValue(down);
  const { notes } = await run("member replace 3 --with 4=h:4 --wait-ms 30000");
  expect(notes.match(/waiting up to 30000 ms for node 4: it is down/g)).toHaveLength(1);
});

test("member add at the address of a member advises member replace", async () => {
  leaderOfLaggingLearner();
  const taken = refused("it is taken", { condition: "addressTaken", ownerId: 3n });
  vi.spyOn(PlacementClient.prototype, "addLearner").mockRejectedValue(
    new PlacementError(
      taken.message,
      taken.code,
      "notApplied",
      "h:1",
      toConnectError(taken, "write", NO_LEADER),
    ),
  );
  expect(await run("member add 4 h:3")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.stringContaining("member replace 3 --with 4=h:3"),
  });
});
