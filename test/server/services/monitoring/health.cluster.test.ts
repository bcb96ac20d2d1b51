// Tests what probes, load balancers and Prometheus see of real nodes: grpc.health.v1 in both protocols, and the pages of the
// HTTP/1.1 listener.

import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { connect } from "node:http2";
import { join } from "node:path";
import { Code, ConnectError, createClient, createRouterTransport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  Health,
  type HealthCheckResponse,
  HealthCheckResponse_ServingStatus,
} from "../../../../src/gen/grpc/health/v1/health_pb.js";
import type { NodeStatus } from "../../../../src/raft/runtime/status/status.js";
import { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { formatAddress } from "../../../../src/rpc/dialing/address.js";
import type { AccessOptions } from "../../../../src/server/security/access-options.js";
import { createToken, tokenLines } from "../../../../src/server/services/access/access-tokens.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { healthRoutes } from "../../../../src/server/services/monitoring/health-service.js";
import { PrometheusText } from "../../../../src/server/services/monitoring/prometheus-text.js";
import { Readiness } from "../../../../src/server/services/monitoring/readiness.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { TestCluster } from "../../../store/cluster.js";
import { dialerOf } from "../../../support/client.js";
import { nodeStatus } from "../../../support/node-status.js";
import { addressesFor, startHost, startWords, type TestAddress } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { BlockedTextStateMachine, TextStateMachine } from "../../../support/text-state-machine.js";
import { FAKE_DIALER, FakeNode } from "../fakes.js";

const { SERVING, NOT_SERVING, SERVICE_UNKNOWN } = HealthCheckResponse_ServingStatus;

async function clusterWithHttp() {
  const cluster = await TestCluster.start(onTestFinished, 3, { overrides: { http: "127.0.0.1:0" } });
  await cluster.leader();
  const page = async (id: bigint, path: string, init?: RequestInit) => {
    const { httpAddress } = cluster.node(id);
    if (httpAddress === undefined) throw new Error("no HTTP listener");
    const response = await fetch(`http://${formatAddress(httpAddress)}${path}`, init);
    return {
      status: response.status,
      type: response.headers.get("content-type"),
      body: await response.text(),
    };
  };
  // A node is ready once it has caught up, which may take more than one probe on a busy machine.
  for (const { node } of cluster.nodes)
    await expect.poll(() => page(node.id, "/readyz")).toMatchObject({ status: 200 });
  return { cluster, page };
}

test("the HTTP/2 listener serves the pages too, and 404 for unknown paths", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const session = connect(`http://${cluster.address(1n)}`);
  onTestFinished(() => session.destroy());
  const request = async (method: string, path: string, contentType?: string) => {
    const stream = session.request({
      ":method": method,
      ":path": path,
      ...(contentType === undefined ? {} : { "content-type": contentType }),
    });
    stream.end();
    const [headers] = await once(stream, "response");
    let body = "";
    for await (const chunk of stream) body += chunk;
    return { status: headers[":status"], body };
  };
  expect(await request("GET", "/readyz")).toEqual({ status: 200, body: "ok\n" });
  expect(await request("GET", "/livez")).toEqual({ status: 200, body: "ok\n" });
  expect(JSON.parse((await request("GET", "/status")).body)).toMatchObject({ id: "1", role: "leader" });
  expect(await request("POST", "/readyz")).toMatchObject({ status: 405 });
  expect(await request("GET", "/elsewhere")).toMatchObject({ status: 404 });
  expect(await request("POST", "/raftnode.v1.Nothing/AtAll", "application/proto")).toMatchObject({
    status: 404,
  });
});

describe("a running node", () => {
  test("serves liveness, readiness, status, metrics and RPCs over HTTP", async () => {
    const { cluster, page } = await clusterWithHttp();
    const leader = await cluster.leader();
    for (const { node } of cluster.nodes) {
      expect(await page(node.id, "/livez")).toMatchObject({ status: 200, body: "ok\n" });
      expect(await page(node.id, "/readyz")).toMatchObject({ status: 200, body: "ok\n" });
      const verbose = await page(node.id, "/readyz?verbose");
      expect(verbose.body).toMatch(
        /^\[\+\] running: .*\n\[\+\] member: .*\n\[\+\] leader: node \d leads\n(\[\+\] .*\n){3}ready\n$/,
      );
    }
    const status = await page(leader, "/status");
    expect(status).toMatchObject({ status: 200, type: "application/json" });
    expect(JSON.parse(status.body)).toMatchObject({
      id: `${leader}`,
      clusterId: "test",
      role: "leader",
      leaderId: `${leader}`,
      readiness: { ready: true },
      membership: { members: [{ id: "1" }, { id: "2" }, { id: "3" }] },
    });
    const kv = await page(leader, "/raftnode.v1.KvService/Set", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ key: "k", value: "dg==" }),
    });
    expect(JSON.parse(kv.body)).toMatchObject({ revision: "1" });
    expect(await page(leader, "/elsewhere")).toMatchObject({ status: 404 });
    expect(await page(leader, "/livez", { method: "POST" })).toMatchObject({ status: 405 });
    expect(await page(leader, "/livez", { method: "HEAD" })).toMatchObject({ status: 200, body: "" });

    const { type, body } = await page(leader, "/metrics");
    expect(type).toBe("text/plain; version=0.0.4; charset=utf-8");
    const values = samples(body);
    expect(values.get("raftnode_server_is_leader")).toBe(1);
    expect(values.get("raftnode_mvcc_keys_total")).toBe(1);
    expect(values.get("raftnode_network_active_peers")).toBe(2);
    expect(values.get("raftnode_server_proposal_duration_seconds_count")).toBeGreaterThan(0);
    expect(values.get('raftnode_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}')).toBeGreaterThan(0);
    expect(values.get("process_resident_memory_bytes")).toBeGreaterThan(1e6);
  });

  test("serves the health protocol over gRPC and Connect and reports changes", async () => {
    const { cluster, page } = await clusterWithHttp();
    const leader = await cluster.leader();
    const survivor = (await cluster.follower()).node.id;
    const dialer = dialerOf();
    const connect = createClient(Health, dialer.dial(cluster.address(survivor)));
    const grpc = createClient(
      Health,
      createGrpcTransport({ baseUrl: `http://${cluster.address(survivor)}` }),
    );
    for (const client of [connect, grpc]) {
      for (const service of ["", "raftnode.v1.KvService", "raftnode.v1.RaftAdminService"]) {
        expect((await client.check({ service })).status).toBe(SERVING);
      }
      const { statuses } = await client.list({});
      expect(Object.keys(statuses)).toEqual(
        expect.arrayContaining([
          "",
          "etcdserverpb.KV",
          "raftnode.v1.KvService",
          "raftnode.v1.RaftAdminService",
        ]),
      );
      expect(Object.values(statuses).every(({ status }) => status === SERVING)).toBe(true);
      const unknown = await client.check({ service: "unknown.Service" }).catch((error: unknown) => error);
      expect(ConnectError.from(unknown).code).toBe(Code.NotFound);
    }
    const seen: HealthCheckResponse_ServingStatus[] = [];
    const ended = (async () => {
      for await (const { status } of grpc.watch({ service: "" })) seen.push(status);
    })().catch(() => undefined);
    const [unknown] = await firstOf(connect.watch({ service: "unknown.Service" }));
    expect(unknown?.status).toBe(SERVICE_UNKNOWN);
    await expect.poll(() => seen).toEqual([SERVING]);
    for (const id of [leader, 6n - leader - survivor]) await cluster.stopNode(id);
    // Leadership may pass from one node to the other before both have stopped.
    const ready = async () => (await page(survivor, "/readyz")).body;
    await expect.poll(ready).toContain("[-] leader: no leader is known\n");
    expect((await page(survivor, "/readyz")).status).toBe(503);
    await expect.poll(() => seen.at(-1)).toBe(NOT_SERVING);
    expect((await page(survivor, "/livez")).status).toBe(200);
    // The stream that was abandoned above delays the shutdown only for the grace period.
    await cluster.stopNode(survivor);
    await ended;
  });
});

test("more than a thousand watches share one timer and one check, and each learns of a change", async () => {
  const clock = new ManualClock();
  const calls = new LeaderCalls({ node: new FakeNode(), dialer: FAKE_DIALER, clock });
  const probeDisk = vi.fn(async () => {});
  const readiness = new Readiness({ node: { status: () => nodeStatus({ leaderId: 1n }) }, probeDisk });
  const routes = healthRoutes({ readiness, calls, clock, services: () => [], intervalMs: 300 });
  const client = createClient(Health, createRouterTransport(routes));
  const watches = Array.from({ length: 1_001 }, () => client.watch({})[Symbol.asyncIterator]());
  const next = async () => new Set(await Promise.all(watches.map(nextStatus)));
  expect(await next()).toEqual(new Set([SERVING]));
  expect(clock.timerCount).toBe(1);

  probeDisk.mockRejectedValue(new Error("no space left"));
  const changed = next();
  await clock.advance(300);
  expect(await changed).toEqual(new Set([NOT_SERVING]));
  expect(probeDisk).toHaveBeenCalledTimes(2);
  calls.endStreams();
  expect(clock.timerCount).toBe(0);
});

describe("a host", () => {
  const naming = (id: number) => ({ headers: { "raft-group": `${id}` } });

  async function startWatchedHost({ self, access }: { self?: TestAddress; access?: AccessOptions } = {}) {
    const at = self ?? (await addressesFor(1))[0];
    const host = await startHost(at, {
      access,
      // A watch that delayed the shutdown would exceed the test's timeout.
      shutdownGraceMs: 600_000,
      group: () => ({ stateMachine: async () => new TextStateMachine() }),
    });
    const dialer = dialerOf();
    return { host, client: createClient(Health, dialer.dial(formatAddress(host.address))) };
  }

  test("reports its own readiness to a watch without a group, until it closes", async () => {
    const { host, client } = await startWatchedHost();
    const watch = client.watch({})[Symbol.asyncIterator]();
    expect(await nextStatus(watch)).toBe(SERVING);
    const space = vi.spyOn(GroupLogs.prototype, "space", "get").mockReturnValue("exhausted");
    onTestFinished(() => space.mockRestore());
    expect(await nextStatus(watch)).toBe(NOT_SERVING);
    space.mockRestore();
    await Promise.all([expect(watch.next()).rejects.toMatchObject({ code: Code.Unavailable }), host.close()]);
  });

  test.for([0, 7])("reports the readiness of group %i to the calls that name it", async (id) => {
    const { host, client } = await startWatchedHost();
    await expect(client.check({}, naming(id))).rejects.toMatchObject({ code: Code.NotFound });
    await expect.poll(() => client.check({})).toMatchObject({ status: SERVING });
    // The host is no member of this group, which has no leader.
    await host.createGroup({ id, members: [] });
    expect(await client.check({}, naming(id))).toMatchObject({ status: NOT_SERVING });
    for (const service of ["", "raftnode.v1.RaftAdminService"])
      expect(await client.check({ service })).toMatchObject({ status: SERVING });
  });

  test("that has left group 0 passes probes, but keeps channels away", async () => {
    const members = await addressesFor(2);
    const [first, second] = await Promise.all(members.map((self) => startWatchedHost({ self })));
    if (first === undefined || second === undefined) throw new Error("a host is missing");
    const watch = first.client.watch({})[Symbol.asyncIterator]();
    await expect.poll(() => nextStatus(watch)).toBe(SERVING);
    // This concerns only groups, so it shows whose readiness is reported.
    const unready = vi.spyOn(Readiness.prototype, "check").mockResolvedValue({ ready: false, checks: [] });
    onTestFinished(() => unready.mockRestore());
    const [leaving, staying] = await Promise.all([
      first.host.createGroup({ id: 0, members }),
      second.host.createGroup({ id: 0, members }),
    ]);
    expect(await nextStatus(watch)).toBe(NOT_SERVING);
    expect(await first.client.check({})).toMatchObject({ status: NOT_SERVING });
    await expect.poll(() => leaving.node.internals.handOver().then(() => staying.node.isLeader)).toBe(true);
    await expect.poll(() => staying.node.removeNode(first.host.id)).toBeDefined();
    await expect.poll(() => first.client.check({})).toMatchObject({ status: SERVING });
    expect(await firstOf(first.client.watch({}))).toMatchObject([{ status: NOT_SERVING }]);
  });

  test("keeps the watch of an absent group open, and follows the group while it is here", async () => {
    const { host, client } = await startWatchedHost();
    const watch = client.watch({}, naming(7))[Symbol.asyncIterator]();
    expect(await nextStatus(watch)).toBe(SERVICE_UNKNOWN);
    await host.createGroup({ id: 7, members: [{ id: 1, address: formatAddress(host.address) }] });
    await expect.poll(() => nextStatus(watch)).toBe(SERVING);
    await host.removeGroup(7);
    await expect.poll(() => nextStatus(watch)).toBe(SERVICE_UNKNOWN);
    await expect(client.check({}, naming(7))).rejects.toMatchObject({ code: Code.NotFound });
    await Promise.all([expect(watch.next()).rejects.toMatchObject({ code: Code.Unavailable }), host.close()]);
  });

  test("without group 0, hides only the watch that has no token and names no group", async () => {
    const entry = createToken("node", ["peer"]);
    const folder = temporaryFolder();
    const access = { tokensFile: join(folder, "tokens.toml"), peerTokenFile: join(folder, "peer") };
    await writeFile(access.tokensFile, tokenLines(entry).join("\n"));
    await writeFile(access.peerTokenFile, entry.token, { mode: 0o600 });
    const { host } = await startWatchedHost({ access });
    const address = formatAddress(host.address);
    const client = createClient(Health, createGrpcTransport({ baseUrl: `http://${address}` }));
    const watch = (headers: Record<string, string>): Promise<unknown> =>
      firstOf(client.watch({}, { headers })).then(
        () => "served",
        (error: unknown) => ConnectError.from(error).code,
      );
    const token = { authorization: `Bearer ${entry.token}` };
    expect(await watch({})).toBe(Code.Unimplemented);
    expect(await watch(token)).toBe("served");
    expect(await watch({ ...token, "raft-group": "7" })).toBe("served");
    for (const headers of [{ authorization: "Bearer wrong" }, naming(0).headers, naming(7).headers])
      expect(await watch(headers)).toBe(Code.Unauthenticated);
    await expect(client.check({})).rejects.toMatchObject({ code: Code.Unauthenticated });
    await host.createGroup({ id: 0, members: [{ id: 1, address }] });
    expect(await watch({})).toBe(Code.Unauthenticated);
  });
});

test("a node is not ready until it has caught up after starting", async () => {
  const [at] = await addressesFor(1);
  const words = new BlockedTextStateMachine();
  const { httpAddress } = await startWords(at, {
    members: [at],
    http: "127.0.0.1:0",
    stateMachine: async () => words,
  });
  const readyz = async () => (await fetch(`http://127.0.0.1:${httpAddress?.port}/readyz?verbose`)).text();
  await expect.poll(readyz).toContain("[+] leader: node 1 leads\n");
  expect(await readyz()).toContain("[-] applied: it has not caught up with its leader since it started\n");
  words.unblock();
  await expect.poll(readyz).toMatch(/\nready\n$/);
});

test("readiness names every failed check", async () => {
  const base = { leaderId: 1n, commit: 10n, applied: 10n };
  const cases: readonly (readonly [Partial<NodeStatus>, string | undefined, string])[] = [
    [{}, undefined, ""],
    [{ state: "stopping" }, undefined, "running: the node is stopping"],
    [{ impairment: { kind: "applyHangs", message: "apply hangs" } }, undefined, "running: apply hangs"],
    [{ id: 4n, member: false }, undefined, "member: it waits to be added, or was removed"],
    [{ leaderId: undefined }, undefined, "leader: no leader is known"],
    [{ commit: 5_011n }, undefined, "applied: 5001 committed entries are not applied yet, limit 5000"],
    [{ space: "exhausted" }, undefined, "space: log space: exhausted"],
    [{}, "no space left", "disk: no space left"],
  ];

  for (const [change, diskError, expected] of cases) {
    const probeDisk = async () => {
      if (diskError !== undefined) throw new Error(diskError);
    };
    const node = { status: () => nodeStatus({ ...base, ...change }) };
    const { ready, checks } = await new Readiness({ node, probeDisk }).check();
    const failed = checks.filter(({ ok }) => !ok).map(({ name, detail }) => `${name}: ${detail}`);
    expect([ready, failed.join()]).toEqual([expected === "", expected]);
  }
});

test("metrics use the Prometheus text format", () => {
  const text = new PrometheusText("x_");
  text.counter("a_total", "Help with \\ and\nlines.", 1n, { who: 'a "quoted" \\ name\n' });
  text.histogram("d_seconds", "Durations.", {
    boundsMs: [0.1, 1],
    counts: [2, 1, 3],
    count: 6,
    sumMs: 1_500,
  });
  text.counter("a_total", "Help.", 2, { who: "b" });
  text.raw("up", "gauge", "Plain.", 1);
  expect(text.toString()).toBe(
    [
      "# HELP x_a_total Help with \\\\ and\\nlines.",
      "# TYPE x_a_total counter",
      'x_a_total{who="a \\"quoted\\" \\\\ name\\n"} 1',
      'x_a_total{who="b"} 2',
      "# HELP x_d_seconds Durations.",
      "# TYPE x_d_seconds histogram",
      'x_d_seconds_bucket{le="0.0001"} 2',
      'x_d_seconds_bucket{le="0.001"} 3',
      'x_d_seconds_bucket{le="+Inf"} 6',
      "x_d_seconds_sum 1.5",
      "x_d_seconds_count 6",
      "# HELP up Plain.",
      "# TYPE up gauge",
      "up 1",
      "",
    ].join("\n"),
  );
});

async function nextStatus(watch: AsyncIterator<HealthCheckResponse>): Promise<unknown> {
  return (await watch.next()).value?.status;
}

async function firstOf<T>(items: AsyncIterable<T>): Promise<T[]> {
  for await (const item of items) return [item];
  return [];
}

/** Parses the samples of a scrape. Throws on a line that is neither a sample nor a comment. */
function samples(body: string): Map<string, number> {
  const values = new Map<string, number>();
  for (const line of body.trimEnd().split("\n")) {
    if (/^# (HELP|TYPE) [a-z_]+ ./.test(line)) continue;
    const [, name = "", value = ""] = /^([a-z_]+(?:\{.*\})?) (\S+)$/.exec(line) ?? [];
    if (name === "" || values.has(name)) throw new Error(`malformed or repeated: ${line}`);
    values.set(name, Number(value));
  }
  return values;
}
