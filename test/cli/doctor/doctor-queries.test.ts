// Whom `doctor` and `status` ask, what they read from pages of a node, and how findings are printed.

import { writeFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import { join } from "node:path";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { checkMetrics } from "../../../src/cli/doctor/check-metrics.js";
import { getPage } from "../../../src/cli/doctor/get-page.js";
import { printFindings } from "../../../src/cli/doctor/print-findings.js";
import { ok, problem, warning } from "../../../src/diagnosis/finding.js";
import { RaftMetricsService } from "../../../src/gen/service_pb.js";
import { temporaryFolder } from "../../placement/kv/support.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { createAuthority } from "../../transport/support/certificates.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** Node 3 runs elsewhere than the others look for it. */
const MEMBERS = [
  { id: 1n, address: "h:1" },
  { id: 2n, address: "h:2" },
  { id: 3n, address: "old:3" },
];

test("members that were not named are asked where the others know them, and doctor looks at every address", async () => {
  const asked = callInMemory((endpoint) =>
    endpoint.startsWith("h:")
      ? createRouterTransport(({ service }) => {
          const id = BigInt(endpoint.slice(2));
          service(RaftMetricsService, { metrics: () => ({ id, membership: { members: MEMBERS } }) });
        })
      : undefined,
  );
  const askedBy = async (command: string) => {
    const from = asked.length;
    await runInProcess(command, "-e", "h:3,h:1");
    return asked.slice(from).flatMap(({ method, endpoint }) => (method === "Metrics" ? [endpoint] : []));
  };
  expect(await askedBy("status")).toEqual(["h:3", "h:1", "h:2"]);
  expect(await askedBy("doctor")).toEqual(["h:3", "h:1", "h:2", "old:3"]);
});

test("nodes of which none answers soon have the rest of the deadline", async () => {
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
  expect(given).toEqual([1_500, 2_000, 3_000, 2_000, 10_000]);
});

test("doctor names the certificate of whoever asks when it is of no more use", async () => {
  const folder = temporaryFolder(onTestFinished);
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
    expect.arrayContaining([expect.stringMatching(/^problem +certificate +this client: .* has expired/)]),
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
  if (address === null || typeof address === "string") throw new Error("it listens on a port");
  return `127.0.0.1:${address.port}`;
}

test("a page is read as a whole, or not at all", async () => {
  const address = await serve(({ url, headers }, response) => {
    if (url === "/cut") {
      response.writeHead(200, { "content-length": 10 });
      response.write("some", () => response.destroy());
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
    "the answer exceeds 5 bytes",
  );
  await expect(getPage(address, "/cut", options)).rejects.toThrow();
  await expect(getPage(address, "/silent", { ...options, timeoutMs: 20 })).rejects.toThrow("aborted");
});

test("checks counters by what was added between two scrapes, and reports why a page was refused", async () => {
  const name = "raftnode_disk_wal_fsync_duration_seconds";
  const pageWith = (fast: number, slow: number) =>
    `${name}_bucket{le="0.008"} ${fast}\n${name}_bucket{le="+Inf"} ${fast + slow}\n${name}_count ${fast + slow}\n`;
  const answers: (readonly [status: number, text: string])[] = [];
  const address = await serve((_, response) => {
    const [status, text] = answers.shift() ?? [500, ""];
    response.writeHead(status).end(text);
  });
  vi.useFakeTimers(SIMULATED_TIMERS);
  const findingsIn = async (...pages: typeof answers) => {
    answers.splice(0, answers.length, ...pages);
    const findings = await inTime(checkMetrics(address, { tls: undefined, authorization: undefined }));
    expect(answers).toEqual([]);
    return findings.map(({ severity, says, advice = "" }) => `${severity}: ${says} (${advice})`);
  };
  const [before, after] = [pageWith(1_000, 0), pageWith(1_000, 3)];
  expect(await findingsIn([200, before], [200, after])).toEqual([
    expect.stringMatching(/^warning: .* above the largest/),
  ]);
  expect(await findingsIn([200, before], [503, ""])).toEqual([
    expect.stringMatching(/^ok: .* 8 ms, since its start/),
  ]);
  expect(await findingsIn([401, "who are you?\n"])).toEqual([
    expect.stringMatching(/^problem: who are you\? \(.*token/),
  ]);
  expect(await findingsIn([404, "no"])).toEqual([
    expect.stringMatching(/^problem: it answers with status 404/),
  ]);
});

test("what is wrong stands last, each with what to do, and the verdict below", () => {
  const findings = [
    problem("quorum", "cluster", "1 of 3", "start the others"),
    warning("lag", "node 2", "it lags", "wait"),
    ok("leader", "cluster", "node 1 leads"),
    warning("clock", "cluster", "one is ahead", "set it"),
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
  for (const left of [[], findings.slice(0, 1)]) {
    const [line = ""] = printed(left, true);
    expect(JSON.parse(line)).toEqual({ healthy: left.length === 0, findings });
  }
});
