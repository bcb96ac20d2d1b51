// Tests access control on real nodes over every protocol. Peers authenticate by token or certificate, and the leader authorizes
// forwarded calls again.

import { rmSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { connect } from "node:tls";
import { create, toBinary, toJsonString } from "@bufbuild/protobuf";
import { createClient, type Transport } from "@connectrpc/connect";
import {
  compressionGzip,
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { ConfChangeV2Schema } from "../../src/gen/eraftpb_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { ExistsRequestSchema, KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { WatchedFile } from "../../src/server/files/watched-file.js";
import { ACCESS_ROLES, type AccessRole } from "../../src/server/services/access/access-policy.js";
import { createToken, type TokenEntry, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { PlacementClient } from "../../src/store/client/client.js";
import type { PlacementConfig } from "../../src/store/config.js";
import { startPlacementCenter } from "../../src/store/server.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { createAuthority } from "../raft/transport/support/certificates.js";
import { RecordingLogger } from "../raft/transport/support/doubles.js";
import { codeOf } from "../support/calls.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { startStore, TestCluster } from "./cluster.js";

type Role = AccessRole | "none" | "unknown";

const made = new Map(ACCESS_ROLES.map((role) => [role, createToken(`a-${role}`, [role])]));
const EVERY_ROLE: readonly Role[] = [...ACCESS_ROLES, "none", "unknown"];

function tokenOf(role: Role): string | undefined {
  if (role === "none") return undefined;
  return role === "unknown" ? createToken("x", ["admin"]).token : made.get(role)?.token;
}

function headersOf(role: Role): Record<string, string> {
  const token = tokenOf(role);
  return token === undefined ? {} : { authorization: `Bearer ${token}` };
}

const textOf = (entries: Iterable<TokenEntry>): string =>
  [...entries].map((entry) => `${tokenLines(entry).join("\n")}\n`).join("\n");

/** Writes a node's access files: a token for every role, with the `peer` token as the node's own. */
function accessFiles(entries: Iterable<TokenEntry> = made.values()) {
  const dir = temporaryFolder();
  const [tokensFile, peerTokenFile] = [join(dir, "tokens.toml"), join(dir, "peer.token")];
  const write = (text: string) => writeFileSync(tokensFile, text);
  write(textOf(entries));
  writeFileSync(peerTokenFile, `${tokenOf("peer")}\n`, { mode: 0o600 });
  return { access: { tokensFile, peerTokenFile }, write };
}

async function startOne(overrides: Partial<PlacementConfig> = {}) {
  const files = accessFiles();
  const node = await startStore({
    clusterId: "access",
    http: "127.0.0.1:0",
    access: files.access,
    ...overrides,
  });
  return { ...node, ...files, http: `http://${node.http}` };
}

describe("a node with tokens", () => {
  const PROTOCOLS: readonly (readonly [string, (baseUrl: string, http: string) => Transport])[] = [
    ["Connect over HTTP/2", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2" })],
    [
      "Connect over HTTP/2, as JSON",
      (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: false }),
    ],
    [
      "Connect over HTTP/2, compressed",
      (baseUrl) =>
        createConnectTransport({
          baseUrl,
          httpVersion: "2",
          compressMinBytes: 0,
          sendCompression: compressionGzip,
        }),
    ],
    ["Connect by GET", (baseUrl) => createConnectTransport({ baseUrl, httpVersion: "2", useHttpGet: true })],
    ["gRPC", (baseUrl) => createGrpcTransport({ baseUrl })],
    ["gRPC as JSON", (baseUrl) => createGrpcTransport({ baseUrl, useBinaryFormat: false })],
    ["gRPC-Web over HTTP/2", (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "2" })],
    ["Connect over HTTP/1.1", (_, baseUrl) => createConnectTransport({ baseUrl, httpVersion: "1.1" })],
    [
      "Connect by GET over HTTP/1.1",
      (_, baseUrl) => createConnectTransport({ baseUrl, httpVersion: "1.1", useHttpGet: true }),
    ],
    ["gRPC-Web over HTTP/1.1", (_, baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: "1.1" })],
  ];

  test("requires a token for unary calls and streams in every protocol", async () => {
    const { address, http } = await startOne();
    const seen: Record<string, Record<Role, string>> = {};
    for (const [name, open] of PROTOCOLS) {
      const transport = open(`http://${address}`, http);
      const kv = createClient(KvService, transport);
      const admin = createClient(RaftAdminService, transport);
      const attempts = EVERY_ROLE.map(async (role) => {
        const options = { headers: headersOf(role), timeoutMs: 10_000 };
        const watch = async () => {
          for await (const _ of kv.watch({ range: { range: { case: "prefix", value: "" } } }, options))
            return;
        };
        const results = [
          await codeOf(kv.get({ key: "a" }, options)),
          await codeOf(kv.set({ key: "a" }, options)),
          await codeOf(watch()),
          await codeOf(admin.transferLeader({ nodeId: 9n }, options)),
        ];
        return [role, results.join(" ")] as const;
      });
      seen[name] = Object.fromEntries(await Promise.all(attempts)) as Record<Role, string>;
    }
    const denied = Array(4).fill("PermissionDenied").join(" ");
    const unknown = Array(4).fill("Unauthenticated").join(" ");
    const expected = {
      client: "ok ok ok PermissionDenied",
      metrics: denied,
      // Node 9 does not exist, so InvalidArgument shows that the call reached the handler.
      admin: "ok ok ok InvalidArgument",
      peer: denied,
      none: unknown,
      unknown,
    };
    expect(seen).toEqual(Object.fromEntries(PROTOCOLS.map(([name]) => [name, expected])));
  });

  test("requires a token for its pages, but not for probes", async () => {
    const { http } = await startOne();
    const status = async (path: string, role: Role, method = "GET") =>
      (await fetch(`${http}${path}`, { method, headers: headersOf(role) })).status;
    for (const path of ["/metrics", "/status", "/metrics?x=1", "/status?verbose"]) {
      for (const method of ["GET", "HEAD"]) {
        const statuses = await Promise.all(EVERY_ROLE.map((role) => status(path, role, method)));
        expect(statuses, `${method} ${path}`).toEqual([403, 200, 200, 403, 401, 401]);
      }
    }
    expect((await fetch(`${http}/status`, { headers: { token: `${tokenOf("metrics")}` } })).status).toBe(200);
    for (const path of ["/livez", "/readyz", "/readyz?verbose"]) {
      for (const role of EVERY_ROLE) expect(await status(path, role), path).toBe(200);
    }
    const scrape = await (await fetch(`${http}/metrics`, { headers: headersOf("metrics") })).text();
    expect(scrape).toContain('raftnode_access_refused_total{reason="unauthenticated",service="page"} 16');
    expect(scrape).toContain('raftnode_access_refused_total{reason="permissionDenied",service="page"} 16');
    expect(scrape).toMatch(/^raftnode_access_tokens 4$/m);
  });

  test("rejects messages, snapshots and membership changes from unauthorized peers", async () => {
    const { address } = await startOne();
    const peers = createClient(
      PlacementCenterService,
      createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" }),
    );
    const seen = await Promise.all(
      EVERY_ROLE.map(async (role) => {
        const headers = { ...headersOf(role), "raft-cluster-id": "access", "raft-from": "2" };
        const change = toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema));
        const noParts = (async function* () {})();
        return [
          role,
          await codeOf(peers.sendRaftMessage({ message: [new Uint8Array([255])] }, { headers })),
          await codeOf(peers.installSnapshot(noParts, { headers })),
          // The change is empty, so an authorized caller gets a different error.
          await codeOf(peers.sendRaftConfChange({ message: change }, { headers })),
        ].join(" ");
      }),
    );
    const came = seen.map((line) =>
      line.replaceAll(/ (?!PermissionDenied|Unauthenticated)\w+/g, " authorized"),
    );
    expect(came).toEqual([
      "client PermissionDenied PermissionDenied PermissionDenied",
      "metrics PermissionDenied PermissionDenied PermissionDenied",
      "admin PermissionDenied PermissionDenied authorized",
      expect.stringMatching(/^peer (?!Unauthenticated)/),
      "none Unauthenticated Unauthenticated Unauthenticated",
      "unknown Unauthenticated Unauthenticated Unauthenticated",
    ]);
  });

  test("ends a watch when its token is revoked, and ignores a malformed tokens file", async () => {
    const { center, address, http, write } = await startOne({ logger: new RecordingLogger() });
    const client = clientOf([address], { token: tokenOf("client"), deadlineMs: 5_000 });
    const watch = client.watch({ prefix: "" }, { progressIntervalMs: 600_000 });
    await watch.next();
    const ended = watch.next();
    write("[[token]\n");
    expect(await center.reloadAccess()).toBe(false);
    await client.set("still", "welcome");
    expect((await ended).value).toMatchObject({ changes: [{ kind: "set" }] });
    const last = expect(watch.next()).rejects.toMatchObject({ reason: "unauthenticated" });
    write(textOf([...made.values()].filter(({ name }) => name !== "a-client")));
    await center.reloadAccess();
    await last;
    const scrape = async () => (await fetch(`${http}/metrics`, { headers: headersOf("metrics") })).text();
    await expect.poll(scrape).toMatch(/^raftnode_mvcc_watchers_total 0$/m);
    await expect(client.get("still")).rejects.toMatchObject({
      reason: "unauthenticated",
      outcome: "notApplied",
    });
  });
});

describe("a cluster with tokens", () => {
  test("the leader authorizes a forwarded call with the caller's own token", async () => {
    const files = [1, 2, 3].map(() => accessFiles());
    const cluster = await TestCluster.start(onTestFinished, 3, {
      perNode: (id) => ({ access: files[Number(id) - 1]?.access }),
    });
    const leader = await cluster.leader();
    const follower = await cluster.follower();
    const client = new PlacementClient({
      endpoints: [cluster.address(follower.node.id)],
      token: tokenOf("client"),
    });
    onTestFinished(() => client.close());
    await client.set("through", "a follower");
    // The leader still denies the call when a follower's file grants too much.
    const generous = [...made.values()].map((entry) =>
      entry.name === "a-client" ? { ...entry, roles: ACCESS_ROLES } : entry,
    );
    files[Number(follower.node.id) - 1]?.write(textOf(generous));
    await follower.reloadAccess();
    await expect(client.remove(leader)).rejects.toMatchObject({
      reason: "permissionDenied",
      outcome: "notApplied",
    });
    expect((await client.members()).members).toHaveLength(3);
    // A caller without a token does not inherit the follower's.
    const forged = createClient(KvService, new ConnectDialer().dial(cluster.address(leader)));
    expect(await codeOf(forged.set({ key: "a" }, { headers: { "raft-forwarded": "2" } }))).toBe(
      "Unauthenticated",
    );
  });

  test("accepts a peer whose token is added later, without a restart", async () => {
    const withoutPeers = [...made.values()].filter(({ name }) => name !== "a-peer");
    const files = accessFiles(withoutPeers);
    const cluster = await TestCluster.start(onTestFinished, 2, { overrides: { access: files.access } });
    expect(cluster.nodes.map(({ node }) => node.leaderId)).toEqual([undefined, undefined]);
    files.write(textOf(made.values()));
    for (const node of cluster.nodes) await node.reloadAccess();
    expect(await cluster.leader()).toBeGreaterThan(0n);
  });

  test("authenticates peers by certificate and clients by token", async () => {
    const authority = createAuthority("the cluster's authority");
    const dir = temporaryFolder();
    const { cert, key, ca } = authority.issue("node");
    const tls = {
      certFile: join(dir, "crt"),
      keyFile: join(dir, "key"),
      caFile: join(dir, "ca"),
      peerNames: ["node"],
      optionalClientCertificates: true,
    };
    writeFileSync(tls.certFile, cert);
    writeFileSync(tls.keyFile, key);
    writeFileSync(tls.caFile, ca);
    const { tokensFile } = accessFiles().access;
    const cluster = await TestCluster.start(onTestFinished, 2, {
      overrides: { tls, access: { tokensFile }, http: "127.0.0.1:0" },
    });
    const follower = await cluster.follower();
    const open = (options: { token?: string | undefined; tls: object }) => {
      return clientOf([cluster.address(follower.node.id)], options);
    };
    expect((await open({ token: tokenOf("client"), tls: { ca } }).set("a", "b")).refused).toBe(false);
    await expect(open({ tls: { ca } }).get("a")).rejects.toMatchObject({ reason: "unauthenticated" });
    const somebody = authority.issue("somebody");
    await expect(open({ tls: somebody }).get("a")).rejects.toMatchObject({ reason: "unauthenticated" });
    const untrusted = { ...createAuthority("another").issue("node"), ca };
    await expect(open({ tls: untrusted }).members()).rejects.toMatchObject({ reason: "unauthenticated" });
    // A node's certificate grants access to peer calls, but not to the store.
    expect((await open({ tls: authority.issue("node") }).members()).members).toHaveLength(2);
    await expect(open({ tls: authority.issue("node") }).get("a")).rejects.toMatchObject({
      reason: "permissionDenied",
    });
  });
});

describe("client certificates", () => {
  test("resuming an anonymous TLS session does not authenticate the caller", async () => {
    const authority = createAuthority("the cluster's authority");
    const dir = temporaryFolder();
    const { cert, key, ca } = authority.issue("node");
    const tls = { certFile: join(dir, "crt"), keyFile: join(dir, "key"), caFile: join(dir, "ca") };
    writeFileSync(tls.certFile, cert);
    writeFileSync(tls.keyFile, key);
    writeFileSync(tls.caFile, ca);
    const { center } = await startOne({ tls, access: undefined });
    const port = center.httpAddress?.port ?? 0;
    /** Posts JSON over a connection of its own, and keeps the session that the server offers. */
    const post = (session: Buffer | undefined, identity: { cert?: string; key?: string } = {}) =>
      new Promise<{ status: string; reused: boolean; session: Buffer | undefined }>((resolve, reject) => {
        const socket = connect({ port, host: "127.0.0.1", ca, ...identity, ...(session && { session }) });
        let offered: Buffer | undefined;
        let response = "";
        socket.on("session", (ticket) => {
          offered = ticket;
        });
        socket.on("data", (part) => {
          response += part.toString();
        });
        socket.once("error", reject);
        socket.once("end", () =>
          resolve({ status: response.slice(9, 12), reused: socket.isSessionReused(), session: offered }),
        );
        const head =
          "POST /raftnode.v1.RaftMetricsService/Leader HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n";
        socket.write(`${head}content-type: application/json\r\ncontent-length: 2\r\n\r\n{}`);
      });
    const first = await post(undefined);
    expect(first).toMatchObject({ status: "403", reused: false });
    expect(await post(first.session)).toMatchObject({ status: "403", reused: true });
    const shown = await post(undefined, authority.issue("somebody"));
    expect(shown.status).toBe("200");
    expect(await post(shown.session)).toMatchObject({ status: "200", reused: true });
  });
});

describe("a node without tokens", () => {
  test("accepts local callers and ignores their authorization header", async () => {
    const { address, http } = await startOne({ access: undefined });
    const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" });
    const { clusterId } = await createClient(RaftMetricsService, transport).members(
      {},
      { headers: headersOf("unknown") },
    );
    expect(clusterId).toBe("access");
    expect((await fetch(`${http}/metrics`)).status).toBe(200);
    const raw = await fetch(`${http}/raftnode.v1.KvService/Exists`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: toJsonString(ExistsRequestSchema, create(ExistsRequestSchema, { key: "a" })),
    });
    expect(raw.status).toBe(200);
  });
});

describe("a node without tokens over HTTP/1.1", () => {
  test("trusts a local caller only if the Host header names this host", async () => {
    const { center } = await startOne({ access: undefined });
    const port = center.httpAddress?.port ?? 0;
    const status = (host: string, method: string, path: string) =>
      new Promise<number | undefined>((resolve, reject) => {
        const headers = { host, "content-type": "application/json" };
        const call = request({ host: "127.0.0.1", port, method, path, headers, agent: false }, (response) => {
          response.resume();
          resolve(response.statusCode);
        });
        call.once("error", reject);
        call.end(method === "POST" ? "{}" : "");
      });
    const send = async (host: string) => [
      await status(host, "POST", "/raftnode.v1.RaftMetricsService/Metrics"),
      await status(host, "GET", "/metrics"),
      await status(host, "GET", "/livez"),
    ];
    for (const host of ["localhost", `LOCALHOST:${port}`, `127.0.0.1:${port}`, "[::1]:80", "127.1.2.3"]) {
      expect(await send(host), host).toEqual([200, 200, 200]);
    }
    for (const host of [
      "shop.example",
      `shop.example:${port}`,
      "localhost.shop.example",
      "10.0.0.1",
      "a:b:c",
    ]) {
      expect(await send(host), host).toEqual([expect.toBeOneOf([400, 401]), 401, 200]);
    }
  });
});

describe("access configuration errors", () => {
  const start = async (overrides: Partial<PlacementConfig>) =>
    startPlacementCenter({
      id: 1n,
      clusterId: "access",
      dataDir: join(temporaryFolder(), "data"),
      listen: "127.0.0.1:0",
      members: new Map((await freePorts(2)).map((port, at) => [BigInt(at + 1), `127.0.0.1:${port}`])),
      ...overrides,
    });
  const certificate = () => {
    const dir = temporaryFolder();
    const { cert, key } = createAuthority("authority").issue("node");
    writeFileSync(join(dir, "crt"), cert);
    writeFileSync(join(dir, "key"), key);
    return { certFile: join(dir, "crt"), keyFile: join(dir, "key") };
  };

  test.each<[string, () => Partial<PlacementConfig>, RegExp]>([
    [
      "rejects tokens without a credential for authenticating to peers",
      () => ({ access: { tokensFile: accessFiles().access.tokensFile } }),
      /has none to authenticate to other nodes with.*--tls-ca.*--peer-token-file/,
    ],
    [
      "rejects a public address without authentication",
      () => ({ tls: certificate(), listen: "0.0.0.0:0" }),
      /^listen 0\.0\.0\.0:\d+ can be reached from other hosts, but callers are not authenticated: .*--tokens.*--anonymous/,
    ],
    [
      "rejects a missing tokens file",
      () => ({ access: { tokensFile: "nowhere.toml" } }),
      /nowhere\.toml|has none to authenticate/,
    ],
    [
      "rejects a missing peer token file",
      () => ({ access: { ...accessFiles().access, peerTokenFile: "nowhere.token" } }),
      /the peer token file cannot be read: .*nowhere\.token/,
    ],
    [
      "rejects optional client certificates without a CA",
      () => ({ tls: { ...certificate(), optionalClientCertificates: true } }),
      /--tls-ca/,
    ],
  ])("%s", async (_, overrides, message) => {
    await expect(start(overrides())).rejects.toThrow(message);
  });
});

test("a node warns about settings that weaken its tokens", async () => {
  const logger = new RecordingLogger();
  const files = accessFiles([...made.values()].filter(({ name }) => name !== "a-peer"));
  await startOne({ logger, access: { ...files.access, anonymous: true } });
  const warnings = logger.lines.filter(({ level }) => level === "warn").map(({ message }) => message);
  // A busy machine causes unrelated warnings.
  expect(warnings.filter((message) => /token|anonymous/.test(message))).toEqual([
    expect.stringMatching(/callers without a token have full access/),
    expect.stringMatching(/not among its own tokens with the role peer/),
  ]);
});

describe("WatchedFile", () => {
  test("reloads at its interval, reports changes and stops when closed", async () => {
    const path = join(temporaryFolder(), "file");
    const clock = new ManualClock();
    const logger = new RecordingLogger();
    const seen: string[] = [];
    const parse = (text: string) => {
      if (text === "bad") throw new Error("invalid credential");
      return text;
    };
    writeFileSync(path, "one");
    const file = await WatchedFile.open({
      path,
      what: "file",
      parse,
      onChange: (text) => seen.push(text),
      clock,
      logger,
      intervalMs: 100,
    });
    writeFileSync(path, "two");
    await clock.advance(100);
    await file.reload();
    writeFileSync(path, "bad");
    const reloaded = { first: await file.reload(), again: await file.reload() };
    expect(reloaded).toEqual({ first: false, again: false });
    rmSync(path);
    expect(await file.reload()).toBe(false);
    writeFileSync(path, "two");
    expect(await file.reload()).toBe(false);
    writeFileSync(path, "three");
    expect(await file.reload()).toBe(true);
    const earlier = file.reload();
    writeFileSync(path, "four");
    // Exactly one of the two reloads reports the change, whichever content the first one read.
    expect([await earlier, await file.reload()].filter(Boolean)).toEqual([true]);
    expect({ seen, current: file.current, failures: file.failures }).toEqual({
      seen: ["two", "three", "four"],
      current: "four",
      failures: 2,
    });
    expect(logger.lines.map(({ level }) => level)).toEqual(["info", "error", "error", "info", "info"]);
    file.close();
    expect(clock.timerCount).toBe(0);
  });
});
