// The common name of a client certificate is its user, on real nodes with TLS. Nodes' certificates and forwarded calls grant nothing.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import { Auth, KV, Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { TlsOptions } from "../../../src/server/security/tls.js";
import { findPlacementProblems, type PlacementCenter } from "../../../src/store/server.js";
import { createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestCluster } from "../cluster.js";

const clientCa = createAuthority("clients");
const peerCa = createAuthority("peers");
const DENIED = "etcdserver: permission denied";
const ANONYMOUS = "etcdserver: user name is empty";
const AS_ROOT = { "raft-user": Buffer.from("root").toString("base64url") };

function files({ cert, key, ca }: Identity): NonNullable<TlsOptions["peer"]> {
  const dir = temporaryFolder();
  const write = (name: string, text: string): string => {
    writeFileSync(join(dir, name), text);
    return join(dir, name);
  };
  return { certFile: write("crt", cert), keyFile: write("key", key), caFile: write("ca", ca) };
}

function connect(port: number | undefined, identity: Identity): Transport {
  const baseUrl = `https://127.0.0.1:${port}`;
  const sessionManager = new Http2SessionManager(baseUrl, {}, identity);
  onTestFinished(() => sessionManager.abort());
  return createGrpcTransport({ baseUrl, sessionManager });
}

function as(name: string | readonly string[], node: PlacementCenter): Transport {
  return connect(node.etcdAddress?.port, clientCa.issue(name));
}

/** Resolves with `ok`, or the error's message. */
function put(transport: Transport, key: string, headers: Record<string, string> = {}): Promise<string> {
  return createClient(KV, transport)
    .put({ key: Buffer.from(key) }, { headers })
    .then(
      () => "ok",
      (error: unknown) => ConnectError.from(error).rawMessage,
    );
}

/** Starts nodes with the users `root` and `node`, which have full access, and `shop`. None has a password. */
async function start(count: number, tls: TlsOptions): Promise<TestCluster> {
  const nodes = await TestCluster.start(onTestFinished, count, { overrides: { tls, etcd: "127.0.0.1:0" } });
  const auth = createClient(Auth, as("root", nodes.node(await nodes.leader())));
  await auth.roleAdd({ name: "shop" });
  const perm = { permType: Permission_Type.READWRITE, key: Buffer.from("shop") };
  await auth.roleGrantPermission({ name: "shop", perm });
  for (const [user, role] of Object.entries({ root: "root", node: "root", shop: "shop" })) {
    await auth.userAdd({ name: user, options: { noPassword: true } });
    await auth.userGrantRole({ user, role });
  }
  return nodes;
}

test.each([
  ["names", clientCa, (): Partial<TlsOptions> => ({ peerNames: ["node"] })],
  ["a CA", peerCa, (): Partial<TlsOptions> => ({ peer: files(peerCa.issue("node")) })],
])("certificates identify users on every node if peers have %s of their own", async (_, nodesCa, peers) => {
  const nodes = await start(2, { ...files(clientCa.issue("node")), ...peers(), certificateUsers: true });
  const follower = await nodes.follower();
  await expect(createClient(Auth, as("shop", follower)).authEnable({})).rejects.toThrow("would lock you out");
  const auth = createClient(Auth, as("root", follower));
  await auth.authEnable({});
  await follower.node.readIndex();

  for (const node of nodes.nodes) {
    const shop = as("shop", node);
    expect({
      own: await put(shop, "shop"),
      other: await put(shop, "other"),
      root: await put(as("root", node), "other"),
      noUser: await put(as("nobody", node), "shop"),
      posingAsForwarder: await put(shop, "other", { ...AS_ROOT, "raft-forwarded": "1" }),
      namingAnotherUser: await put(shop, "other", AS_ROOT),
      lastCommonName: await put(as(["root", "shop"], node), "shop"),
      firstCommonName: await put(as(["root", "shop"], node), "other"),
      throughGateway: await put(as("root", node), "other", { "grpcgateway-accept": "*/*" }),
      invalidLogin: await put(shop, "shop", { token: "wrong" }),
      nodeCertificate: await put(connect(node.address.port, nodesCa.issue("node")), "shop"),
    }).toEqual({
      own: "ok",
      other: DENIED,
      root: "ok",
      noUser: DENIED,
      posingAsForwarder: DENIED,
      namingAnotherUser: DENIED,
      lastCommonName: "ok",
      firstCommonName: DENIED,
      throughGateway: ANONYMOUS,
      invalidLogin: "etcdserver: invalid auth token",
      nodeCertificate: ANONYMOUS,
    });
    await createClient(KvService, shop).set({ key: "shop" });
    await expect(createClient(KvService, shop).get({ key: "other" })).rejects.toThrow("user shop");
  }

  async function* requests(): AsyncGenerator<{
    requestUnion: { case: "createRequest"; value: { key: Buffer } };
  }> {
    yield { requestUnion: { case: "createRequest", value: { key: Buffer.from("shop") } } };
    await new Promise((resolve) => onTestFinished(() => resolve(undefined)));
  }
  // A follower that has not applied the last write would deliver it to the watch.
  await follower.node.readIndex();
  const watch = createClient(Watch, as("shop", follower)).watch(requests())[Symbol.asyncIterator]();
  expect((await watch.next()).value).toMatchObject({ created: true, canceled: false });
  const ended = expect(watch.next()).rejects.toThrow(DENIED);
  await auth.userDelete({ name: "shop" });
  await ended;
});

test("a node's name among several common names makes a client neither a node nor a user", async () => {
  const nodes = await start(1, {
    ...files(clientCa.issue("node")),
    peerNames: ["node"],
    certificateUsers: true,
  });
  const node = nodes.node(await nodes.leader());
  await createClient(Auth, as("root", node)).authEnable({});
  const client = connect(node.address.port, clientCa.issue(["shop", "node"]));
  expect(await put(client, "other", AS_ROOT)).toBe(ANONYMOUS);
});

test("without certificateUsers, certificates are not users and root needs a password", async () => {
  const nodes = await start(1, { ...files(clientCa.issue("node")), peerNames: ["node"] });
  const root = as("root", nodes.node(1n));
  const auth = createClient(Auth, root);
  await expect(auth.authEnable({})).rejects.toThrow("would lock you out");
  await auth.userChangePassword({ name: "root", password: "secret" });
  await auth.authEnable({});
  expect(await put(root, "shop")).toBe(ANONYMOUS);
  expect(await put(as("node", nodes.node(1n)), "shop", AS_ROOT)).toBe(ANONYMOUS);
});

test("with separate CAs, each port accepts only its own, and probes need no TLS", async () => {
  const tls = { ...files(clientCa.issue("node")), peer: files(peerCa.issue("node")) };
  const overrides = { tls, etcd: "127.0.0.1:0", probes: "127.0.0.1:0" };
  const nodes = await TestCluster.start(onTestFinished, 1, { overrides });
  const { address, etcdAddress, probesAddress } = nodes.node(await nodes.leader());
  const ports = [
    [address.port, peerCa, clientCa],
    [etcdAddress?.port, clientCa, peerCa],
  ] as const;
  for (const [port, own, other] of ports) {
    expect(await put(connect(port, own.issue("a")), "k")).toBe("ok");
    expect(await put(connect(port, { ...other.issue("a"), ca: own.certificate }), "k")).not.toBe("ok");
  }

  const statusOf = async (path: string, init?: RequestInit): Promise<number> =>
    (await fetch(`http://127.0.0.1:${probesAddress?.port}${path}`, init)).status;
  for (const path of ["/livez", "/readyz", "/health", "/version"])
    await expect.poll(() => statusOf(path)).toBe(200);
  for (const path of ["/", "/metrics", "/status"]) expect(await statusOf(path)).toBe(404);
  const post = { method: "POST", body: "{}", headers: { "content-type": "application/json" } };
  for (const path of ["/v3/kv/range", "/raftnode.v1.KvService/Get"])
    expect(await statusOf(path, post)).toBe(404);
});

test("certificateUsers is rejected if clients could act as nodes", async () => {
  const shared = files(clientCa.issue("node"));
  const problemsOf = async (tls: TlsOptions): Promise<string> => {
    const node = { id: 1, clusterId: "c", dataDir: "unused", listen: "127.0.0.1:1" };
    return String(await findPlacementProblems({ ...node, tls: { ...tls, certificateUsers: true } }));
  };
  expect(await problemsOf(shared)).toContain("distinguish nodes from clients");
  expect(await problemsOf({ ...shared, peer: shared })).toContain("distinguish nodes from clients");
  expect(await problemsOf({ ...shared, caFile: undefined })).toContain("need the CA");
  expect(await problemsOf({ ...shared, peer: shared, peerNames: ["node"] })).toBe("");
});
