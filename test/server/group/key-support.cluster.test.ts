// A group takes its first idempotency key only if no member is known to keep no receipts.

import { once } from "node:events";
import { createServer, type Http2Session } from "node:http2";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { commandOptions } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { Routes } from "../../../src/rpc/calls/routing.js";
import type { RaftGroup, WriteOptions } from "../../../src/server/embedded-node.js";
import { findMemberWithoutReceipts } from "../../../src/server/group/key-support.js";
import {
  addressesFor,
  quickOptions,
  startHost,
  startWords,
  type TestAddress,
  TICK_MS,
} from "../../support/nodes.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PATIENT = { timeout: 30_000 };

/** Serves only these routes at a member's address, until the test ends. */
async function serveAt({ address }: TestAddress, routes: Routes): Promise<void> {
  const [host, port] = address.split(":");
  const server = createServer(connectNodeAdapter({ routes }));
  const sessions = new Set<Http2Session>();
  server.on("session", (session) => sessions.add(session));
  await once(server.listen(Number(port), host), "listening");
  onTestFinished(() => {
    server.close();
    for (const session of sessions) session.destroy();
  });
}

/** Starts two nodes, and a third that serves only these routes. Returns a function that creates a group on them. */
async function groupsBeside(
  routes: (id: bigint) => Routes,
): Promise<() => Promise<RaftGroup<TextStateMachine>>> {
  const members = await addressesFor(3);
  await serveAt(members[2], routes(members[2].id));
  const options = {
    group: () => ({ stateMachine: () => new TextStateMachine(), tickIntervalMs: TICK_MS }),
    logger: SILENT,
  };
  const hosts = await Promise.all(members.slice(0, 2).map((at) => startHost(at, options)));
  let id = 0;
  return async () => {
    id += 1;
    const [group = expect.fail()] = await Promise.all(hosts.map((host) => host.createGroup({ id, members })));
    return group;
  };
}

function callWithKey(timeoutMs: number): WriteOptions {
  return commandOptions({
    method: RaftClientService.method.write,
    requestHeader: new Headers({ "idempotency-key": "order-1" }),
    signal: new AbortController().signal,
    timeoutMs: () => timeoutMs,
  });
}

test.each<{ obstacle: string; routes: (id: bigint) => Routes }>([
  {
    obstacle: "runs a version before 0.15.0",
    routes: (id) => (router) => void router.rpc(RaftMetricsService.method.metrics, () => ({ id })),
  },
  {
    obstacle: "is another implementation",
    routes: () => (router) => void router.rpc(PlacementCenterService.method.sendRaftMessage, () => ({})),
  },
])("while a member $obstacle, write refuses a key, also that of a header", async ({ obstacle, routes }) => {
  const newGroup = await groupsBeside(routes);
  let group = await newGroup();
  const write = async (options: WriteOptions): Promise<string> => {
    const failure = await group.write("a", options).then(() => undefined, String);
    // The third node takes no part in Raft. If a busy machine delays its response, it counts as down, and the group takes keys for good.
    if (failure === undefined) group = await newGroup();
    return failure ?? "accepted";
  };
  for (const options of [() => ({ idempotencyKey: "order-2", deadlineMs: 300 }), () => callWithKey(300)])
    await expect.poll(() => write(options()), PATIENT).toContain(`node 3 ${obstacle}`);
  expect(await group.read(({ text }) => text)).toBe("");
});

test.each([
  {
    state: "takes part in the group",
    isActive: true,
    obstacle: "node 2 has not yet said whether it keeps receipts",
  },
  { state: "is silent", isActive: false, obstacle: undefined },
])(
  "a member that $state and does not respond in time delays the first key: $isActive",
  async ({ isActive, obstacle }) => {
    const members = await addressesFor(2);
    const { node } = await startWords(members[0], quickOptions(members));
    const late = createRouterTransport(({ rpc }) => {
      rpc(RaftMetricsService.method.metrics, () =>
        Promise.reject(new ConnectError("late", Code.DeadlineExceeded)),
      );
    });
    const { id, clusterId, membership } = node;
    const member = { id, clusterId, membership, internals: { isActive: () => isActive } };
    expect(await findMemberWithoutReceipts(member, { dial: () => late, neverSent: () => false })).toBe(
      obstacle,
    );
  },
);

test("a new group applies a key once, while a proxy responds with 404 for a member that has never started", async () => {
  const newGroup = await groupsBeside(() => () => {});
  const group = await newGroup();
  for (const _ of [1, 2]) {
    await group.write("a", callWithKey(PATIENT.timeout));
    await group.write("b", { idempotencyKey: "order-2", deadlineMs: PATIENT.timeout });
  }
  expect(await group.read(({ text }) => text)).toBe("ab");
});
