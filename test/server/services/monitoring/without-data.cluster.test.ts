// Reports name the keys of rows and the texts of exceptions only to admins.

import { type DescMethod, toJsonString } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { RaftHostService } from "../../../../src/gen/raftnode/host_pb.js";
import { MetricsResponseSchema, RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { defineDatabase, table } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { readLocalToken } from "../../../../src/server/security/local-token.js";
import { addressesFor, quickOptions, startHost, startNode } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const PATIENT = { deadlineMs: 60_000 };
const COMMON = { expose: {}, http: "127.0.0.1:0", logger: SILENT };

function fail(): never {
  throw new Error("SECRET-text");
}

const BACKFILLS = { parse: { table: "sessions", apply: fail } } as const;
const NO_BACKFILLS: typeof BACKFILLS = Object({});

/** The second release has a backfill that throws. In both, a lease cannot end. */
const release = (isSecond: boolean) =>
  defineDatabase({
    tables: { sessions: table<string, { epoch: bigint }>() },
    commands: {
      fill: { apply: ({ sessions }, _, { index }) => sessions.put("SECRET-key", { epoch: index }) },
    },
    leases: { sessions: { ttlMs: 1_000, onEnd: fail } },
    backfills: isSecond ? BACKFILLS : NO_BACKFILLS,
  });

type Source = string | readonly [DescMethod, object?];

async function read(
  port: number | undefined,
  source: Source,
  headers: Record<string, string>,
): Promise<string> {
  const baseUrl = `http://127.0.0.1:${port}`;
  if (typeof source === "string") return (await fetch(baseUrl + source, { headers })).text();
  const [method, request = {}] = source;
  if (method === RaftMetricsService.method.watchMetrics) {
    const client = createClient(RaftMetricsService, createConnectTransport({ baseUrl, httpVersion: "1.1" }));
    const done = new AbortController();
    const { value } = await client
      .watchMetrics({}, { headers, signal: done.signal })
      [Symbol.asyncIterator]()
      .next();
    done.abort();
    return toJsonString(MetricsResponseSchema, value);
  }
  const init = { method: "POST", headers: { "content-type": "application/json", ...headers } };
  const url = `${baseUrl}/${method.parent.typeName}/${method.name}`;
  return (await fetch(url, { ...init, body: JSON.stringify(request) })).text();
}

async function expectOnlyForAdmins(
  port: number | undefined,
  shown: RegExp,
  sources: readonly Source[],
): Promise<void> {
  for (const source of sources) {
    const asAdmin = { authorization: `Bearer ${readLocalToken()}` };
    await expect.poll(() => read(port, source, asAdmin), { message: String(source) }).toMatch(shown);
    const text = await read(port, source, {});
    expect(text, String(source)).toContain("shown only to admins");
    expect(text, String(source)).not.toContain("SECRET");
  }
  for (const page of ["/metrics", "/readyz?verbose"])
    expect(await read(port, page, {})).not.toContain("SECRET");
}

const BOTH_FAILURES = /(SECRET-key.*SECRET-text.*){2}/s;

test("a node shows a failed backfill and a failed end of a lease", async () => {
  const members = await addressesFor(1);
  const options = { ...quickOptions(members), ...COMMON, dataDir: temporaryFolder() };
  const first = await startNode(members[0], { ...options, machine: release(false) });
  await first.commands.fill(undefined, PATIENT);
  await first.close();
  const { httpAddress } = await startNode(members[0], { ...options, machine: release(true) });
  const { metrics, cluster, watchMetrics } = RaftMetricsService.method;
  await expectOnlyForAdmins(httpAddress?.port, BOTH_FAILURES, [
    "/status",
    [metrics],
    [cluster],
    [watchMetrics],
  ]);
});

test("a host shows those too, and the error of a failed group", async () => {
  const members = await addressesFor(1);
  const options = { ...COMMON, dataDir: temporaryFolder() };
  const first = await startHost(members[0], { ...options, machine: release(false) });
  await (await first.createGroup({ id: 1, members })).commands.fill(undefined, PATIENT);
  await first.createGroup({ id: 2, members });
  await first.close();
  const group = (id: bigint) => (id === 2n ? fail() : {});
  const { httpAddress } = await startHost(members[0], { ...options, machine: release(true), group });
  const { groups, processes } = RaftHostService.method;
  const port = httpAddress?.port;
  await expectOnlyForAdmins(port, BOTH_FAILURES, [
    "/status",
    [processes],
    [RaftMetricsService.method.metrics],
  ]);
  await expectOnlyForAdmins(port, /"problem": ?"SECRET-text/, [
    "/status",
    [groups],
    [groups, { allProcesses: true }],
  ]);
});
