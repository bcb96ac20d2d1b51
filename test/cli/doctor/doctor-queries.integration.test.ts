// Which nodes `doctor` and `status` query, how they read a node's HTTP pages, and how findings are printed.

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import { createServer as createTcpServer } from "node:net";
import { join } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { ok, problem, warning } from "../../../src/admin/diagnosis/finding.js";
import { printFindings } from "../../../src/cli/commands/doctor.js";
import { checkMetrics, getPage } from "../../../src/cli/doctor/check-metrics.js";
import { noResponse } from "../../../src/cli/doctor/no-response.js";
import { queryNodes } from "../../../src/cli/doctor/query-nodes.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { freePorts } from "../../support/ports.js";
import { inSimulatedTime, inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** Node 3 runs at a different address than the membership lists. */
const MEMBERS = [
  { id: 1n, address: "h:1" },
  { id: 2n, address: "h:2" },
  { id: 3n, address: "old:3" },
];

test("queries unlisted members at their known address; doctor tries every address", async () => {
  const asked = callInMemory((endpoint) =>
    endpoint.startsWith("h:")
      ? createRouterTransport(({ service }) => {
          const id = BigInt(endpoint.slice(2));
          service(RaftMetricsService, { metrics: () => ({ id, membership: { members: MEMBERS } }) });
        })
      : undefined,
  );
  const queriedBy = async (command: string) => {
    const from = asked.length;
    await runInProcess(command, "-e", "h:3,h:1");
    return asked.slice(from).flatMap(({ method, endpoint }) => (method === "Metrics" ? [endpoint] : []));
  };
  expect(new Set(await queriedBy("status"))).toEqual(new Set(["h:3", "h:1", "h:2"]));
  expect(new Set(await queriedBy("doctor"))).toEqual(new Set(["h:3", "h:1", "h:2", "old:3"]));
});

test("retries with the rest of the deadline if no node responds quickly", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  const given: number[] = [];
  callInMemory(() =>
    createRouterTransport(({ service }) =>
      service(RaftMetricsService, {
        metrics: async (_, context) => {
          given.push(Math.round((context.timeoutMs() ?? 0) / 100) * 100);
          await new Promise((resolve) => setTimeout(resolve, 2_500));
          return { id: 1n };
        },
      }),
    ),
  );
  for (const [deadlineMs, status] of [
    ["1500", 4],
    ["5000", 0],
    ["60000", 0],
  ] as const) {
    const ended = await inTime(runInProcess("status", "-e", "h:1", "--deadline-ms", deadlineMs));
    expect(ended.status, deadlineMs).toBe(status);
  }
  // The queries of three seconds ask whether the node has many groups.
  expect(given).toEqual([1_500, 3_000, 2_000, 3_000, 3_000, 2_000, 10_000]);
});

test("a frozen node is reported after the connect timeout, whatever the deadline is", async () => {
  const server = createTcpServer((socket) => socket.on("error", () => {}).resume());
  const [port] = await freePorts(1);
  await once(server.listen(port, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const options = { ...TWO_NODES, endpoints: [`127.0.0.1:${port}`] };
  expect(JSON.stringify(await inSimulatedTime(() => queryNodes(options)))).toContain("within 1000 ms");
});

/** Each listed node responds after its delay in milliseconds, with its clock read halfway through. Other nodes are unreachable. */
function nodesThatTake(msOf: Readonly<Record<string, number>>, members: typeof MEMBERS = []) {
  vi.useFakeTimers(SIMULATED_TIMERS);
  return callInMemory((endpoint) => {
    const ms = msOf[endpoint];
    if (ms === undefined) return undefined;
    const metrics = async () => {
      await new Promise((resolve) => setTimeout(resolve, ms));
      const nowMs = BigInt(Date.now() - ms / 2 + CLOCK_AHEAD_MS);
      return { id: BigInt(endpoint.slice(2)), nowMs, membership: { members } };
    };
    return createRouterTransport(({ service }) => service(RaftMetricsService, { metrics }));
  });
}

const CLOCK_AHEAD_MS = 30_000;
const TWO_NODES = { endpoints: ["h:1", "h:2"], deadlineMs: 60_000, withoutToken: true };

test.each<[string, Record<string, number>, number]>([
  ["does not retry once one node has responded", { "h:1": 0, "h:2": 2_500 }, 2],
  ["does not retry when all nodes are unreachable", {}, 2],
  ["retries when one node is unreachable and the other is slow", { "h:2": 2_500 }, 4],
])("queryNodes %s", async (_, msOf, queries) => {
  const asked = nodesThatTake(msOf);
  expect(await inTime(queryNodes(TWO_NODES))).toMatchObject([{ endpoint: "h:1" }, { endpoint: "h:2" }]);
  expect(asked).toHaveLength(queries);
});

test("queries each address once for the given group, and skips empty addresses", async () => {
  const asked = nodesThatTake({ "h:1": 0, "h:4": 0 }, [...MEMBERS, { id: 5n, address: "" }]);
  await inTime(queryNodes({ ...TWO_NODES, endpoints: ["h:1", "h:2", "h:4"] }, { group: 7n }));
  expect(
    asked.map(({ endpoint, group, timeoutMs }) => `${endpoint}: group ${group}, ${timeoutMs} ms`),
  ).toEqual(["h:1", "h:2", "h:4", "old:3"].map((endpoint) => `${endpoint}: group 7, 2000 ms`));
});

test("response latency does not count as clock skew", async () => {
  nodesThatTake({ "h:1": 1_600 });
  expect(await inTime(queryNodes(TWO_NODES))).toMatchObject([
    { endpoint: "h:1", clockAheadMs: expect.closeTo(CLOCK_AHEAD_MS, -2) },
    { endpoint: "h:2", why: expect.stringContaining("ECONNREFUSED") },
  ]);
});

test("reports each distinct rejection once, or unavailability if a node is down", () => {
  const refused = { endpoint: "h:1", why: "missing token", reason: "unauthenticated" };
  const denied = { endpoint: "h:2", why: "wrong role", reason: "permissionDenied" };
  expect(noResponse([refused, refused, denied], TWO_NODES)).toMatchObject({
    exitStatus: 1,
    reason: "unauthenticated",
    message: "missing token\nwrong role",
  });
  expect(noResponse([refused, { endpoint: "h:2", why: "it is down" }], TWO_NODES)).toMatchObject({
    exitStatus: 4,
    message: "no node responded: is one running at h:1, h:2?\nmissing token\nit is down",
  });
});

test("doctor reports an expired client certificate", async () => {
  const folder = temporaryFolder();
  const { cert, key } = createAuthority("authority").issue("me", { until: "210101" });
  const files = Object.entries({ cert, key }).flatMap(([name, text]) => {
    writeFileSync(join(folder, name), text);
    return [`--tls-${name}`, join(folder, name)];
  });
  callInMemory(() =>
    createRouterTransport(({ service }) => service(RaftMetricsService, { metrics: () => ({ id: 1n }) })),
  );
  const { status, lines } = await runInProcess("doctor", "-e", "h:1", ...files);
  expect([status, lines]).toEqual([
    1,
    expect.arrayContaining([expect.stringMatching(/^problem +certificate +this client: .* expired/)]),
  ]);
});

async function serve(listener: RequestListener) {
  const server = createServer(listener);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => {
    server.closeAllConnections();
    server.close();
  });
  const address = server.address();
  if (address === null || typeof address === "string") throw new Error("expected a TCP address");
  return `127.0.0.1:${address.port}`;
}

test("getPage returns the whole page or rejects", async () => {
  const address = await serve(({ url, headers }, response) => {
    if (url === "/cut") {
      response.writeHead(200, { "content-length": 10 });
      response.write("some", () => response.destroy());
    } else if (url === "/parts") {
      // The chunks are split inside a character.
      response.write(Buffer.from("ééé").subarray(0, 3));
      response.end(Buffer.from("ééé").subarray(3));
    } else if (url !== "/silent") {
      response.writeHead(url === "/none" ? 404 : 200).end(headers.authorization ?? "nobody");
    }
  });
  const options = { tls: undefined, authorization: undefined, timeoutMs: 60_000, maxBytes: 6 };
  expect(await getPage(address, "/", options)).toEqual({ status: 200, text: "nobody" });
  expect(await getPage(address, "/none", { ...options, authorization: "me" })).toEqual({
    status: 404,
    text: "me",
  });
  await expect(getPage(address, "/", { ...options, maxBytes: 5 })).rejects.toThrow(
    "the response exceeds 5 bytes",
  );
  expect(await getPage(address, "/parts", options)).toEqual({ status: 200, text: "ééé" });
  await expect(getPage(address, "/parts", { ...options, maxBytes: 5 })).rejects.toThrow("exceeds");
  await expect(getPage(address, "/cut", options)).rejects.toThrow();
  await expect(getPage(address, "/silent", { ...options, timeoutMs: 20 })).rejects.toThrow("aborted");
});

test("getPage stops reading an endless page and keeps no connection open", async () => {
  const closed: Promise<unknown>[] = [];
  const address = await serve(({ url, socket, headers }, response) => {
    closed.push(new Promise((resolve) => socket.once("close", resolve)));
    if (url === "/endless") response.write("more and more");
    else response.end(headers.connection);
  });
  const options = { tls: undefined, authorization: undefined, timeoutMs: 600_000, maxBytes: 10 };
  expect(await getPage(address, "/", options)).toMatchObject({ text: "close" });
  await expect(getPage(address, "/endless", options)).rejects.toThrow("exceeds");
  await Promise.all(closed);
});

test("compares counters between two scrapes, and reports why a page was refused", async () => {
  const name = "raftnode_disk_wal_fsync_duration_seconds";
  const pageWith = (fast: number, slow: number) =>
    `${name}_bucket{le="0.008"} ${fast}\n${name}_bucket{le="+Inf"} ${fast + slow}\n${name}_count ${fast + slow}\n`;
  const responses: (readonly [status: number, text: string])[] = [];
  const requestedAtMs: number[] = [];
  const timeout = vi.spyOn(AbortSignal, "timeout").mockReturnValue(new AbortController().signal);
  const address = await serve(({ headers }, response) => {
    if (headers.authorization !== "me") return void response.writeHead(401).end();
    requestedAtMs.push(performance.now());
    const [status, text] = responses.shift() ?? [500, ""];
    response.writeHead(status).end(text);
  });
  vi.useFakeTimers(SIMULATED_TIMERS);
  const findingsIn = async (...pages: typeof responses) => {
    responses.splice(0, responses.length, ...pages);
    const findings = await inTime(checkMetrics(address, { tls: undefined, authorization: "me" }));
    expect(responses).toEqual([]);
    return findings.map(({ severity, says, advice = "" }) => `${severity}: ${says} (${advice})`);
  };
  // A process with many groups has a long page.
  const [before, after] = [pageWith(1_000, 0), `# ${"x".repeat(1024 * 1024)}\n${pageWith(1_000, 3)}`];
  expect(await findingsIn([200, before], [200, after])).toEqual([
    expect.stringMatching(/^warning: .* above the largest/),
  ]);
  expect(timeout.mock.calls).toEqual([[2_000], [2_000]]);
  const [firstMs = 0, secondMs = 0] = requestedAtMs;
  expect(secondMs - firstMs).toBeGreaterThanOrEqual(2_000);
  expect(await findingsIn([200, before], [503, ""])).toEqual([
    expect.stringMatching(/^ok: .* 8 ms, since its start/),
  ]);
  for (const status of [401, 403]) {
    expect(await findingsIn([status, "missing token\n"])).toEqual([
      expect.stringMatching(/^problem: missing token \(.*token/),
    ]);
  }
  expect(await findingsIn([404, "no"])).toEqual([
    expect.stringMatching(/^problem: it responds with status 404/),
  ]);
});

test("prints warnings and problems last, each with advice, then the verdict", () => {
  const advising = (advice: string) => ({ name: "any", options: [{ advice, steps: [] }] });
  const findings = [
    problem("quorum", "cluster", "1 of 3", advising("start the others")),
    warning("lag", "node 2", "it lags", advising("wait")),
    ok("leader", "cluster", "node 1 leads"),
    warning("clock", "cluster", "one is ahead", advising("set it")),
  ];
  const printed = (left: typeof findings, asJson = false) => {
    const lines: string[] = [];
    const output = { line: (text: string) => void lines.push(text), bytes: () => {}, note: () => {} };
    printFindings({ findings, left }, asJson, output);
    return lines;
  };
  expect(printed(findings.slice(0, 1))).toEqual([
    "ok       leader       cluster: node 1 leads",
    "warning  lag          node 2: it lags",
    "                      → wait",
    "warning  clock        cluster: one is ahead",
    "                      → set it",
    "problem  quorum       cluster: 1 of 3",
    "                      → start the others",
    "not healthy: 1 problem, 2 warnings",
  ]);
  expect(printed([]).at(-1)).toBe("healthy, 2 warnings");
  const colours: unknown[] = [];
  printFindings({ findings, left: [] }, false, {
    line: (_, colour) => colours.push(colour),
    bytes() {},
    note() {},
  });
  expect(colours.filter(Boolean)).toEqual(["green", "yellow", "yellow", "red"]);
  for (const left of [[], findings.slice(0, 1)]) {
    const [line = ""] = printed(left, true);
    expect(JSON.parse(line)).toEqual({ healthy: left.length === 0, findings });
  }
});
