// A local cluster with fake processes: how each node is started and monitored.

import { getEventListeners } from "node:events";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { LocalCluster, watchCluster } from "../../../src/cli/cluster/local-cluster.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { soon } from "../../store/memory-node.js";
import { inTime } from "../../support/simulated-time.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { words } from "../../support/words.js";
import { callInMemory } from "../called-nodes.js";
import { type Behaviour, standInForNodes } from "../stand-ins.js";
import { simulateTime } from "../surroundings.js";

afterEach(() => {
  vi.restoreAllMocks();
});

const NODES = [1, 2, 3].map((id) => ({ id, listen: `h:${id}`, http: `web:${id}` }));
const FIGURES = { term: 5n, commit: 7n, applied: 6n };

/** `responding` maps each address to the node that responds there, regardless of which processes run. */
async function start(behaviour: Behaviour = {}) {
  simulateTime();
  const nodes = standInForNodes(behaviour);
  const responding = new Map(NODES.map(({ id, listen }) => [listen, id]));
  const asked = callInMemory((endpoint) => {
    const id = responding.get(endpoint);
    if (id === undefined) return undefined;
    const metrics = () => ({ id: BigInt(id), role: Role.FOLLOWER, ...FIGURES });
    return createRouterTransport(({ service }) => service(RaftMetricsService, { metrics }));
  });
  const folder = temporaryFolder();
  const cluster = await LocalCluster.start(folder, { clusterId: "c", nodes: NODES });
  onTestFinished(async () => void (await cluster.stop(AbortSignal.abort())));
  return { cluster, folder, nodes, responding, asked };
}

test("nodes have their own addresses, folder and log, and the same initial members", async () => {
  const { folder, nodes } = await start();
  expect(nodes.map(({ args }) => args)).toEqual(
    NODES.map(({ id, listen, http }) => [
      ...words`start --id ${id} --listen ${listen} --http ${http} --data ${join(folder, `node-${id}`)}`,
      ...words`--cluster-id c --members 1=h:1,2=h:2,3=h:3`,
    ]),
  );
  expect(readdirSync(join(folder, "logs"))).toEqual(NODES.map(({ id }) => `node-${id}.jsonl`));
});

test("if the last node cannot start, the others exit before the error is thrown", async () => {
  const ended: number[] = [];
  const started: Behaviour["started"] = (node) => {
    node.child.once("exit", () => ended.push(node.id));
    node.say(node.id < 3 ? { kind: "listening" } : { kind: "failed", message: "disk full", exitStatus: 1 });
  };
  await expect(start({ started })).rejects.toThrow("node 3 could not start: disk full");
  expect(ended).toEqual([1, 2, 3]);
});

test("shows a node's metrics if it responds, and its process state otherwise", async () => {
  const { cluster, nodes, responding, asked } = await start();
  const running = (id: number) => ({ kind: "running", id, role: "follower", ...FIGURES });
  expect(await cluster.nodeViews()).toEqual([1, 2, 3].map(running));
  expect(Math.max(...asked.map(({ timeoutMs }) => timeoutMs ?? Number.NaN))).toBeLessThan(1_000);

  for (const node of nodes.slice(1)) node.end(7);
  for (const address of ["h:1", "h:2"]) responding.delete(address);
  expect(await inTime(soon(cluster.allExited()).then(() => cluster.nodeViews()))).toEqual([
    { kind: "silent", id: 1 },
    { kind: "stopped", id: 2, how: "exited with status 7" },
    running(3),
  ]);
});

test("ignores a response from a different node at the same address", async () => {
  const { cluster, responding } = await start();
  responding.set("h:1", 9);
  expect((await cluster.nodeViews())[0]).toEqual({ kind: "silent", id: 1 });
});

test("reports an unexpected exit with its log, and keeps the other nodes running", async () => {
  const { cluster, folder, nodes } = await start();
  const died = vi.fn();
  cluster.onUnexpectedExit(died);
  nodes[1]?.end(0);
  expect(await soon(cluster.allExited().then(() => "all exited"))).toBeUndefined();

  const close = vi.spyOn(ConnectDialer.prototype, "close");
  const { signal } = new AbortController();
  expect(await cluster.stop(signal)).toEqual([]);
  expect(died.mock.calls).toEqual([[NODES[1], "exited with status 0", join(folder, "logs", "node-2.jsonl")]]);
  expect(close).toHaveBeenCalled();
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("nodes stop concurrently, with a ten-second timeout", async () => {
  const { cluster, nodes } = await start({ stopped: () => {} });
  const killed = cluster.stop(new AbortController().signal);
  await vi.advanceTimersByTimeAsync(9_999);
  nodes[1]?.end(0);
  await soon(killed);
  await vi.advanceTimersByTimeAsync(1);
  expect(await soon(killed)).toEqual([NODES[0], NODES[2]]);
});

test.each([
  ["between two polls", [0, 500, 1_000]],
  ["during a poll", [0, 500]],
])("polls once per period and stops at once when aborted %s", async (when, expected) => {
  const { cluster } = await start();
  const over = new AbortController();
  vi.spyOn(cluster, "nodeViews").mockImplementation(async () => {
    if (when === "during a poll" && performance.now() >= 1_000) over.abort();
    return [];
  });
  const seenAtMs: number[] = [];
  const watched = watchCluster(cluster, 500, over.signal, () => {
    if (seenAtMs.push(performance.now()) > 3) over.abort();
  });
  await vi.advanceTimersByTimeAsync(1_200);
  over.abort();
  expect([await soon(watched.then(() => "ended")), seenAtMs]).toEqual(["ended", expected]);
});
