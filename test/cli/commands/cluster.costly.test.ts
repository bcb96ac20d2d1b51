// `raft-node cluster` with fake processes: its text and JSON output, and the files it leaves.

import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:net";
import { join, relative } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { freePorts } from "../../support/ports.js";
import { inTime } from "../../support/simulated-time.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { words } from "../../support/words.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { standInForNodes } from "../stand-ins.js";
import { recordStream } from "../streams.js";
import { simulateTime } from "../surroundings.js";

let port = 0;
let httpPort = 0;

beforeAll(async () => {
  [port = 0, , , httpPort = 0] = await freePorts(6);
});
afterEach(() => {
  vi.restoreAllMocks();
});

const newFolder = () => join(temporaryFolder(), "data");
const clusterIn = (folder: string) => words`cluster --data ${folder} --port ${port} --http-port ${httpPort}`;

/** Node 1 leads from the second poll on, node 2 dies at the third, and a signal arrives at the fourth. */
async function live(folder: string, ...options: readonly string[]) {
  simulateTime();
  const nodes = standInForNodes();
  let polls = 0;
  callInMemory((endpoint) => {
    const id = nodes.find(({ listen }) => listen === endpoint)?.id ?? 0;
    const metrics = () => {
      if (id === 1) polls += 1;
      if (polls === 3) nodes[1]?.end("SIGSEGV");
      if (polls === 4) process.emit("SIGHUP", "SIGHUP");
      return { id: BigInt(id), role: id === 1 && polls > 1 ? Role.LEADER : Role.FOLLOWER };
    };
    return createRouterTransport(({ service }) => service(RaftMetricsService, { metrics }));
  });
  const line = (text: string) => void process.stdout.write(`${text}\n`);
  const status = await inTime(
    runProgram([...clusterIn(folder), ...options], { line, bytes() {}, note: line }),
  );
  expect(status).toBe(ExitStatus.ok);
  return nodes;
}

test("--json reports ready once a leader exists, and reports a node's death", async () => {
  const written = recordStream("stdout");
  const folder = newFolder();
  const nodes = await live(relative(".", folder), "--json");
  const events = written.map((text): { event: string } => JSON.parse(text));
  const roles = (...all: string[]) => ({
    event: "nodes",
    nodes: all.map((role, at) => ({ id: at + 1, role })),
  });
  expect(events.slice(0, 3)).toMatchObject([
    roles("follower", "follower", "follower"),
    roles("leader", "follower", "follower"),
    { event: "ready" },
  ]);
  expect(events.slice(3).filter(({ event }) => event !== "nodes")).toEqual([
    {
      event: "died",
      id: 2,
      how: expect.stringContaining("SIGSEGV"),
      logFile: join(folder, "logs/node-2.jsonl"),
    },
    { event: "stopping" },
    { event: "stopped" },
  ]);
  expect(JSON.parse(readFileSync(join(folder, "cluster.json"), "utf8"))).toMatchObject({
    clusterId: nodes[0]?.after("--cluster-id"),
    nodes: [0, 1, 2].map((at) => ({ listen: `127.0.0.1:${port + at}`, http: `127.0.0.1:${httpPort + at}` })),
  });
});

test("prints example commands, a restart command and the data folder as given", async () => {
  const written = recordStream("stdout");
  const folder = relative(".", newFolder());
  const [first] = await live(folder);
  const lines = written.join("").split("\n");
  expect(lines.filter((line) => /^\S|start it again|its log/.test(line))).toEqual([
    `raft-node: cluster ${first?.after("--cluster-id")}, data in ${folder}`,
    expect.stringMatching(/^node 1 follower .* \| node 3 follower/),
    expect.stringMatching(/^node 1 leader /),
    "Open the console of any node in a browser:",
    "Try it from another terminal:",
    "Ctrl-C stops the cluster and keeps its data.",
    expect.stringMatching(/^node 2 .*SIGSEGV.* unexpectedly\.$/),
    expect.stringMatching(/^ {2}its log: .*node-2\.jsonl$/),
    expect.stringContaining(` --data ${join(folder, "node-2")} `),
    "stopping all nodes ...",
    `All nodes have stopped. The data is in ${folder}: start again to continue.`,
  ]);
});

test.each([
  [0, "node  role                 term      commit     applied\n"],
  [11, "node  role\n"],
])("the table fits a terminal that reports %i columns", async (columns, heading) => {
  const written = recordStream("stdout", { isTTY: true, columns });
  await live(newFolder());
  expect(written.join("")).toContain(heading);
});

test("a signal during startup stops the nodes gracefully", async () => {
  standInForNodes({
    started: (node) => {
      process.emit("SIGHUP", "SIGHUP");
      node.say({ kind: "listening" });
    },
  });
  callInMemory(() => undefined);
  expect(await runInProcess(...clusterIn(newFolder()), "--json")).toEqual({
    status: ExitStatus.ok,
    notes: "",
    lines: ['{"event":"stopping"}', '{"event":"stopped"}'],
  });
});

test("succeeds if the same signal stopped the nodes first", async () => {
  simulateTime();
  const nodes = standInForNodes();
  callInMemory(() => {
    for (const node of nodes) node.end(0);
    process.emit("SIGHUP", "SIGHUP");
    return undefined;
  });
  const { status, lines } = await inTime(runInProcess(...clusterIn(newFolder()), "--json"));
  expect([status, lines.at(-1)]).toEqual([ExitStatus.ok, '{"event":"stopped"}']);
});

test("points to the logs and closes its connections when all nodes have died", async () => {
  simulateTime();
  const nodes = standInForNodes();
  const close = vi.spyOn(ConnectDialer.prototype, "close");
  callInMemory(() => {
    for (const node of nodes) node.end(1);
    return undefined;
  });
  const folder = newFolder();
  const { notes } = await inTime(runInProcess(...clusterIn(folder), "--json"));
  expect(JSON.parse(notes)).toMatchObject({ error: { message: expect.stringContaining(`${folder}/logs`) } });
  expect(close).toHaveBeenCalledOnce();
});

test("starts no node and creates no folder if a port is in use", async () => {
  const nodes = standInForNodes({ started: (node) => node.end(1) });
  const other = createServer();
  await new Promise<void>((resolve) => other.listen(httpPort + 2, "127.0.0.1", resolve));
  onTestFinished(() => new Promise<void>((resolve) => other.close(() => resolve())));
  const folder = newFolder();
  expect(await runInProcess(...clusterIn(folder), "--json")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.stringContaining(`Port ${httpPort + 2} is in use`),
  });
  expect({ nodes, hasFolder: existsSync(folder) }).toEqual({ nodes: [], hasFolder: false });
});
