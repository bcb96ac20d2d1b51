// Tests the JSON gateway to etcd's v3 API.

import { writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { connect } from "node:http2";
import { request as requestHttps } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { connect as connectTls } from "node:tls";
import { Etcd3 } from "etcd3";
import { expect, onTestFinished, test } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import { Auth, Cluster, KV, Lease, Maintenance, Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { impairmentOf } from "../../../src/raft/runtime/status/impairment.js";
import type { NodeStatus } from "../../../src/raft/runtime/status/status.js";
import { Readiness } from "../../../src/server/services/monitoring/readiness.js";
import { ETCD_GATEWAY } from "../../../src/store/etcd/etcd-gateway.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { nodeStatus } from "../../support/node-status.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestCluster } from "../cluster.js";
import { startMemoryNode } from "../memory-node.js";

const base64 = (text: string) => Buffer.from(text).toString("base64");

async function start() {
  const [port = 0] = await freePorts(1);
  const http = `127.0.0.1:${port}`;
  await TestCluster.start(onTestFinished, 1, { overrides: { http } });
  const post = (path: string, body: unknown, init: RequestInit = {}) =>
    fetch(`http://${http}/v3/${path}`, {
      method: "POST",
      body: typeof body === "string" ? body : JSON.stringify(body),
      ...init,
    });
  return { http, post, call: async (path: string, body: unknown) => read(await post(path, body)) };
}

async function read(response: Response): Promise<Readonly<Record<string, unknown>>> {
  return JSON.parse(await response.text());
}

test("uses base64 for bytes, strings for 64-bit integers and etcd's field names", async () => {
  const { call } = await start();
  expect(await call("kv/put", { key: base64("a"), value: base64("1"), prev_kv: true })).toEqual({
    header: expect.objectContaining({ revision: "2", member_id: "1", cluster_id: expect.any(String) }),
  });
  const success = [{ request_put: { key: base64("a"), value: base64("2") } }];
  const compare = [{ key: base64("a"), target: "VALUE", result: "EQUAL", value: base64("1") }];
  expect(await call("kv/txn", { compare, success })).toMatchObject({
    succeeded: true,
    responses: [{ response_put: {} }],
  });
  expect(await call("kv/range", { key: base64("a"), range_end: base64("b"), sort_order: "DESCEND" })).toEqual(
    {
      header: expect.anything(),
      kvs: [{ key: base64("a"), create_revision: "2", mod_revision: "3", version: "2", value: base64("2") }],
      count: "1",
    },
  );
  const { ID } = await call("lease/grant", { TTL: 60 });
  expect(await call("lease/timetolive", { ID })).toMatchObject({ ID, grantedTTL: "60" });
});

test("errors have the same status, code and message as in etcd's gateway", async () => {
  const { http, post } = await start();
  const cases = [
    ["kv/range", { key: base64("a"), revision: "99" }, 400, 11, /future revision/],
    ["kv/range", "", 400, 3, /key is not provided/],
    ["kv/range", '{"key":', 400, 3, /not a JSON object/],
    ["kv/range", { key: 7 }, 400, 3, /key/],
    ["lease/revoke", { ID: "5" }, 404, 5, /lease not found/],
    ["maintenance/downgrade", {}, 501, 12, /./],
  ] as const;
  for (const [path, body, status, code, message] of cases) {
    const response = await post(path, body);
    expect(response.status).toBe(status);
    const parsed = await read(response);
    expect(parsed).toEqual({ error: parsed["message"], message: expect.stringMatching(message), code });
  }
  expect((await fetch(`http://${http}/v3/kv/range`)).status).toBe(405);
  expect((await post("kv/nothing", {})).status).toBe(404);
});

test("rejects an oversized login under both path prefixes", async () => {
  const { http } = await start();
  const body = JSON.stringify({ name: "root", password: "x".repeat(10_000) });
  for (const prefix of ["v3", "v3beta"]) {
    const response = await fetch(`http://${http}/${prefix}/auth/authenticate`, { method: "POST", body });
    expect(await read(response)).toMatchObject({ code: 8, message: expect.stringContaining("8192") });
  }
});

test("rejects writes from cross-site browser pages", async () => {
  const { post, call } = await start();
  const sent = (type: string, more: object = { origin: "http://elsewhere" }) =>
    post("kv/put", { key: base64("a") }, { headers: { "content-type": type, ...more } });
  for (const type of ["text/plain", "application/x-www-form-urlencoded", "text/plain; application/json"]) {
    expect((await sent(type)).status).toBe(403);
  }
  expect(await call("kv/range", { key: base64("a") })).not.toHaveProperty("count");
  expect((await sent("application/json")).status).toBe(403);
  expect((await sent("application/json", {})).status).toBe(200);
  // The preflight request that a browser sends before cross-origin JSON.
  const preflight = await post("kv/put", undefined, { method: "OPTIONS", body: null });
  expect(preflight.ok, `status ${preflight.status}`).toBe(false);
  expect(preflight.headers.get("access-control-allow-origin"), "the allowed origin").toBeNull();
});

test("a watch streams one JSON object per line until the client disconnects", async () => {
  const { post, call } = await start();
  const gone = new AbortController();
  const watches = [{ key: base64("a") }, { key: base64("b"), watch_id: 5 }];
  const body = watches.map((watch) => JSON.stringify({ create_request: watch })).join("\n");
  const { body: parsed } = await post("watch", body, { signal: gone.signal });
  const lines = linesOf(parsed ?? new ReadableStream());
  expect((await lines.next()).value).toMatchObject({ result: { created: true } });
  expect((await lines.next()).value).toMatchObject({ result: { created: true, watch_id: "5" } });
  for (const key of ["b", "a"]) {
    await call("kv/put", { key: base64(key), value: base64('}"{') });
    expect((await lines.next()).value).toMatchObject({
      result: { events: [{ kv: { key: base64(key), value: base64('}"{') } }] },
    });
  }
  gone.abort();
});

test("the etcd address serves JSON and gRPC over TLS, with either HTTP version", async () => {
  const { ca, ...identity } = createAuthority("authority").issue("node");
  const dir = temporaryFolder();
  const tls = { certFile: join(dir, "cert"), keyFile: join(dir, "key") };
  writeFileSync(tls.certFile, identity.cert);
  writeFileSync(tls.keyFile, identity.key);
  const [port = 0] = await freePorts(1);
  await TestCluster.start(onTestFinished, 1, { overrides: { tls, etcd: `127.0.0.1:${port}` } });
  const url = `https://127.0.0.1:${port}`;

  const etcd = new Etcd3({
    hosts: url,
    credentials: { rootCertificate: Buffer.from(ca) },
    grpcOptions: { "grpc.ssl_target_name_override": "localhost" },
  });
  onTestFinished(() => etcd.close());
  await etcd.put("a").value("1");
  // Clients that discover members connect to these URLs.
  const { members } = await etcd.cluster.memberList({});
  expect(members.flatMap(({ clientURLs, peerURLs }) => [...clientURLs, ...peerURLs])).toEqual([
    expect.stringMatching(/^https:/),
    expect.stringMatching(/^https:/),
  ]);
  const body = JSON.stringify({ key: base64("a") });
  const found = { kvs: [expect.objectContaining({ value: base64("1") })], count: "1" };

  // Once with "http/1.1" in ALPN, and once without ALPN.
  for (const ALPNProtocols of [["http/1.1"], []]) {
    const createConnection = () => connectTls({ host: "127.0.0.1", port, ca, ALPNProtocols });
    const request = requestHttps(`${url}/v3/kv/range`, { createConnection, method: "POST" });
    const response = new Promise<IncomingMessage>((resolve, reject) => {
      request.once("response", resolve).once("error", reject);
    });
    request.end(body);
    expect(JSON.parse(await text(await response))).toMatchObject(found);
  }

  // HTTP/2, which curl uses by default.
  const session = connect(url, { ca });
  onTestFinished(() => session.destroy());
  const stream = session.request({ ":method": "POST", ":path": "/v3/kv/range" });
  stream.end(body);
  expect(JSON.parse(await text(stream))).toMatchObject(found);
});

test("/version and /health need no authentication", async () => {
  const { http } = await start();
  expect(await (await fetch(`http://${http}/version`)).json()).toEqual({
    etcdserver: "3.7.1",
    etcdcluster: "3.7.0",
  });
  await expect
    .poll(async () => (await fetch(`http://${http}/health`)).json())
    .toEqual({ health: "true", reason: "" });
  expect(await (await fetch(`http://${http}/readyz?verbose&exclude=disk`)).text()).toMatch(
    /space: .*\nready\n$/,
  );
  for (const path of ["version", "health"]) {
    const { status, headers } = await fetch(`http://${http}/${path}`, { method: "HEAD" });
    expect([path, status, headers.get("content-type")]).toEqual([path, 200, "application/json"]);
  }
});

const CONDITIONS: Readonly<Record<string, Partial<NodeStatus>>> = {
  healthy: {},
  leaderless: { leaderId: undefined },
  full: { space: "exhausted" },
  learner: { role: "learner" },
  diverged: { impairment: impairmentOf("diverged") },
  failed: { state: "failed" },
};

test.each([
  ["/health", ["leaderless", "full", "diverged", "failed"]],
  ["/health?exclude=NOSPACE", ["leaderless", "diverged", "failed"]],
  ["/health?serializable=true", ["full", "diverged", "failed"]],
  ["/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT", ["failed"]],
  ["/readyz", ["leaderless", "full", "diverged", "failed"]],
  ["/readyz?exclude=linearizable_read&exclude=space", ["diverged", "failed"]],
  ["/livez/serializable_read", ["failed"]],
  ["/readyz/serializable_read", ["failed"]],
  ["/readyz/linearizable_read", ["leaderless", "diverged", "failed"]],
  ["/readyz/data_corruption", ["diverged"]],
  ["/readyz/non_learner", ["learner"]],
])("%s fails only on a node that is one of %j", async (url, expected) => {
  const { pathname, searchParams } = new URL(url, "http://node");
  const failing: string[] = [];
  for (const [name, condition] of Object.entries(CONDITIONS)) {
    const status = nodeStatus({ leaderId: 2n, member: true, ...condition });
    const readiness = new Readiness({ node: { status: () => status }, probeDisk: async () => {} });
    const page = await ETCD_GATEWAY.probes.get(pathname)?.(readiness, searchParams);
    if (page?.status !== 200) failing.push(name);
  }
  expect(failing).toEqual(expected);
});

test("/health returns 503 with the reason when the node is not ready", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const probeDisk = () => Promise.reject(new Error("the disk is broken"));
  const page = await ETCD_GATEWAY.probes.get("/health")?.(
    new Readiness({ node: parts.node, probeDisk }),
    new URLSearchParams(),
  );
  expect([page?.status, JSON.parse(page?.body.toString() ?? "")]).toEqual([
    503,
    { health: "false", reason: expect.stringMatching(/^disk: .*the disk is broken/) },
  ]);
});

test("every method has a path, except RangeStream, as in etcd", () => {
  const all = [KV, Watch, Lease, Auth, Cluster, Maintenance, Lock, Election].flatMap((service) => [
    ...service.methods,
  ]);
  const served = [...ETCD_GATEWAY.paths.values()];
  expect(all.filter((method) => !served.includes(method))).toEqual([KV.method.rangeStream]);
});

test("lease methods are also served at their legacy paths", () => {
  for (const path of ["lease/revoke", "lease/timetolive", "lease/leases"]) {
    expect(ETCD_GATEWAY.paths.get(`/v3/kv/${path}`)?.name, path).toBe(
      ETCD_GATEWAY.paths.get(`/v3/${path}`)?.name,
    );
  }
});

/** Paths whose words differ from their method's name. */
const OTHER_WORDS = new Map([
  ["compaction", "compact"],
  ["userchangepw", "userchangepassword"],
  ["transfer-leadership", "moveleader"],
]);

test("every path maps to the method that it names", () => {
  const wrong = [...ETCD_GATEWAY.paths].filter(([path, { name, parent }]) => {
    const [service, ...words] = path.replace(/^\/v3(beta)?\/(kv\/(?=lease))?/, "").split("/");
    const method = name.toLowerCase();
    const named = OTHER_WORDS.get(words.join("")) ?? words.join("");
    return service !== parent.name.toLowerCase() || !(method.startsWith(named) || method.endsWith(named));
  });
  expect(wrong.map(([path, method]) => `${path}: ${method}`)).toEqual([]);
});

async function* linesOf(body: ReadableStream<Uint8Array>): AsyncGenerator<unknown> {
  let text = "";
  for await (const piece of body) {
    text += Buffer.from(piece).toString("utf8");
    const lines = text.split("\n");
    text = lines.pop() ?? "";
    for (const line of lines) yield JSON.parse(line);
  }
}
