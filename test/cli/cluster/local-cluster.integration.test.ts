// `raft-node cluster` with fake processes: the events it reports, and how it exits when nodes misbehave.

import { join } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { callInMemory } from "../called-nodes.js";
import { type Behaviour, standInForNodes } from "../stand-ins.js";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/**
 * Runs a cluster in which node 1 leads.
 * @param on is called for each event and may react to it
 */
async function run(behaviour: Behaviour, on: (event: string) => void) {
  const nodes = standInForNodes(behaviour);
  const [port = 0, , , httpPort = 0] = await freePorts(6);
  callInMemory((endpoint) => {
    const node = nodes.find(({ listen, ending }) => listen === endpoint && ending === undefined);
    if (node === undefined) return undefined;
    const role = node.id === 1 ? Role.LEADER : Role.FOLLOWER;
    return createRouterTransport((router) =>
      router.service(RaftMetricsService, { metrics: () => ({ id: BigInt(node.id), role }) }),
    );
  });
  const place = ["--data", join(temporaryFolder(), "data")];
  const ports = ["--port", `${port}`, "--http-port", `${httpPort}`];
  const events: string[] = [];
  const notes: string[] = [];
  const before = process.listenerCount("SIGHUP");
  const status = await runProgram(["cluster", ...place, ...ports, "--json"], {
    line: (text) => {
      const { event }: { event: string } = JSON.parse(text);
      // The number of polls depends on timing.
      if (events.at(-1) !== event) events.push(event);
      on(event);
    },
    bytes: () => {},
    note: (text) => void notes.push(text),
  });
  expect(process.listenerCount("SIGHUP")).toBe(before);
  return { status, events, notes: notes.join("\n"), endings: nodes.map(({ ending }) => ending) };
}

const stopWhenReady = (event: string) => {
  if (event === "ready") process.emit("SIGHUP", "SIGHUP");
};

test("a signal stops all nodes", async () => {
  expect(await run({}, stopWhenReady)).toEqual({
    status: ExitStatus.ok,
    events: ["nodes", "ready", "stopping", "stopped"],
    notes: "",
    endings: [0, 0, 0],
  });
});

test("kills and reports a node that does not stop within ten seconds", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const stopped: Behaviour["stopped"] = (node) => {
    if (node.id !== 2) node.end(0);
  };
  const { status, notes, endings } = await run({ stopped }, (event) => {
    stopWhenReady(event);
    // Waits until the other nodes have exited.
    if (event === "stopping") setImmediate(() => setImmediate(() => vi.advanceTimersByTime(10_000)));
  });
  expect([status, endings]).toEqual([ExitStatus.failed, [0, "SIGKILL", 0]]);
  expect(notes).toContain("node 2 did not stop in time and had to be killed");
});

test("a second signal kills the nodes without waiting", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  const { status, events, endings } = await run({ stopped: () => {} }, (event) => {
    stopWhenReady(event);
    if (event !== "stopping") return;
    setImmediate(() => {
      vi.advanceTimersByTime(1_000);
      process.emit("SIGHUP", "SIGHUP");
    });
  });
  expect([status, events.at(-1), endings]).toEqual([0, "stopped", ["SIGKILL", "SIGKILL", "SIGKILL"]]);
});
