// A node keeps the format of the log that the last release reads, until every member of its cluster reads the newest one.

import { once } from "node:events";
import { createServer, type Http2Server, type Http2Session } from "node:http2";
import { create } from "@bufbuild/protobuf";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { MetricsResponseSchema, RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { commandOptions } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import type { Routes } from "../../../src/rpc/calls/routing.js";
import {
  addressesFor,
  quickOptions,
  startHost,
  startWords,
  type TestAddress,
  TICK_MS,
} from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PATIENT = { timeout: 30_000 };

async function versionIn(dataDir: string): Promise<bigint | undefined> {
  const inspector = await LogInspector.open(dataDir);
  await inspector.close();
  return inspector.records.formatVersion;
}

/** Serves only these routes at a member's address, until the test ends. */
async function serveAt({ address }: TestAddress, routes: Routes): Promise<Http2Server> {
  const [host, port] = address.split(":");
  const server = createServer(connectNodeAdapter({ routes }));
  const sessions = new Set<Http2Session>();
  server.on("session", (session) => sessions.add(session));
  await once(server.listen(Number(port), host), "listening");
  onTestFinished(() => {
    server.close();
    for (const session of sessions) session.destroy();
  });
  return server;
}

type Start = (at: TestAddress, members: readonly TestAddress[], dataDir: string) => Promise<unknown>;

const startEmbedded: Start = (at, members, dataDir) => startWords(at, { ...quickOptions(members), dataDir });

const startWithGroup: Start = async (at, members, dataDir) => {
  const group = () => ({ stateMachine: async () => new TextStateMachine() });
  const host = await startHost(at, { dataDir, group, logger: SILENT });
  await host.createGroup({ id: 7n, members });
};

describe.each([
  { kind: "one group", start: startEmbedded, before: 1n, after: 3n },
  { kind: "many groups", start: startWithGroup, before: 2n, after: 4n },
])("a node with $kind", ({ start, before, after }) => {
  test("enables the newest format once all members have started", async () => {
    const members = await addressesFor(2);
    const folders = await Promise.all(
      members.map(async (at) => {
        const dataDir = temporaryFolder();
        await start(at, members, dataDir);
        return dataDir;
      }),
    );
    await expect.poll(() => Promise.all(folders.map(versionIn)), PATIENT).toEqual([after, after]);
  });

  test("keeps its format while a member runs the last release", async () => {
    const [own, other] = await addressesFor(2);
    const report = create(MetricsResponseSchema, { id: other.id });
    const metrics = vi.fn(() => report);
    await serveAt(other, (router) => void router.rpc(RaftMetricsService.method.metrics, metrics));
    const dataDir = temporaryFolder();
    await start(own, [own, other], dataDir);
    await expect.poll(() => metrics.mock.calls.length, PATIENT).toBeGreaterThan(2);
    expect(await versionIn(dataDir)).toBe(before);
    report.logFormat = 4;
    await expect.poll(() => versionIn(dataDir), PATIENT).toBe(after);
  });
});

test("a member of another implementation does not keep the old format in use", async () => {
  const [own, other] = await addressesFor(2);
  const { sendRaftMessage } = PlacementCenterService.method;
  await serveAt(other, (router) => void router.rpc(sendRaftMessage, () => ({})));
  const dataDir = temporaryFolder();
  await startEmbedded(own, [own, other], dataDir);
  await expect.poll(() => versionIn(dataDir), PATIENT).toBe(3n);
});

test("a node keeps its format while a proxy responds with 404 for a stopped member", async () => {
  const [own, other] = await addressesFor(2);
  const proxy = await serveAt(other, () => {});
  let attempts = 0;
  proxy.on("request", ({ url }) => {
    if (url.endsWith(`/${RaftMetricsService.method.metrics.name}`)) attempts += 1;
  });
  const dataDir = temporaryFolder();
  await startEmbedded(own, [own, other], dataDir);
  await expect.poll(async () => attempts > 2 || (await versionIn(dataDir)) !== 1n, PATIENT).toBe(true);
  expect(await versionIn(dataDir)).toBe(1n);
});

test("a node that waits to be added keeps the format of the last release", async () => {
  const [own] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const node = await startWords(own, { dataDir, logger: SILENT });
  await node.close();
  expect(await versionIn(dataDir)).toBe(1n);
});

test.each<{ obstacle: string; isLasting?: boolean; routes: (id: bigint) => Routes }>([
  {
    obstacle: "runs an older version",
    routes: (id) => (router) => void router.rpc(RaftMetricsService.method.metrics, () => ({ id })),
  },
  {
    obstacle: "is another implementation",
    isLasting: true,
    routes: () => (router) => void router.rpc(PlacementCenterService.method.sendRaftMessage, () => ({})),
  },
  { obstacle: "does not respond", routes: () => () => {} },
])(
  "while a member $obstacle, write refuses a key, and ignores that of a call that is never retried only if an upgrade may be in progress",
  async ({ obstacle, isLasting = false, routes }) => {
    const members = await addressesFor(3);
    await serveAt(members[2], routes(members[2].id));
    const options = {
      group: () => ({ stateMachine: () => new TextStateMachine(), tickIntervalMs: TICK_MS }),
      logger: SILENT,
    };
    const hosts = await Promise.all(members.slice(0, 2).map((at) => startHost(at, options)));
    const [group = expect.fail()] = await Promise.all(
      hosts.map((host) => host.createGroup({ id: 7n, members })),
    );
    const call = {
      method: RaftClientService.method.write,
      requestHeader: new Headers({ "idempotency-key": "order-1" }),
      signal: new AbortController().signal,
      timeoutMs: () => PATIENT.timeout,
    };
    await expect
      .poll(() => group.write("b", { idempotencyKey: "order-2", deadlineMs: 300 }).catch(String), PATIENT)
      .toContain(`node 3 ${obstacle}`);
    if (isLasting) {
      const write = () => group.write("a", commandOptions({ ...call, timeoutMs: () => 300 })).catch(String);
      await expect.poll(write, PATIENT).toContain(`node 3 ${obstacle}`);
    } else await group.write("a", commandOptions(call));
    expect(await group.read(({ text }) => text)).toBe(isLasting ? "" : "a");
  },
);
