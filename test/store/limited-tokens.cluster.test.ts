// Tokens that are limited to key prefixes or to reading behave the same in every API and on every node.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Etcd3 } from "etcd3";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Election } from "../../src/gen/etcd/election_pb.js";
import { Lock } from "../../src/gen/etcd/lock_pb.js";
import { KV, Lease, Watch, WatchRequestSchema } from "../../src/gen/etcd/rpc_pb.js";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { encodeSet } from "../../src/store/kv/commands/kv-command.js";
import { kvKeyUses } from "../../src/store/kv/kv-key-uses.js";
import { codeOf } from "../support/calls.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestCluster } from "./cluster.js";

const made = {
  nodes: createToken("nodes", ["peer"]),
  all: createToken("all", ["client"]),
  app: createToken("app", ["client"], { prefixes: ["app/", "shared/"] }),
  reader: createToken("reader", ["client"], { readOnly: true }),
};
const textOf = (tokens: object = made) =>
  Object.values(tokens)
    .map((token) => `${tokenLines(token).join("\n")}\n`)
    .join("\n");
const bytes = (text: string) => Uint8Array.from(Buffer.from(text));

async function start(nodes: number) {
  const dir = temporaryFolder();
  const [tokensFile, peerTokenFile] = [join(dir, "tokens.toml"), join(dir, "peer.token")];
  writeFileSync(tokensFile, textOf());
  writeFileSync(peerTokenFile, made.nodes.token, { mode: 0o600 });
  const [port = 0] = await freePorts(1);
  const http = `127.0.0.1:${port}`;
  const cluster = await TestCluster.start(onTestFinished, nodes, {
    overrides: { access: { tokensFile, peerTokenFile } },
    perNode: (id) => (id === 1n ? { http } : {}),
  });
  const write = (text: string) => {
    writeFileSync(tokensFile, text);
    return cluster.node(1n).reloadAccess();
  };
  return { cluster, http, write };
}

test("a token gives native clients access only to its prefixes", async () => {
  const { cluster } = await start(1);
  const all = clientOf(cluster.endpoints, { token: made.all.token });
  const app = clientOf(cluster.endpoints, { token: made.app.token });
  await all.set("other", "secret");
  await app.set("app/a", "1");
  await app.set("shared/a", "1");
  expect((await app.get("app/a"))?.version).toBe(1n);
  const both = await app.txn({
    compare: [{ key: "shared/a", exists: true }],
    success: [{ kind: "get", key: "app/a" }],
  });
  expect(both.succeeded).toBe(true);
  const refused = [
    () => app.get("other"),
    () => app.get("app"),
    () => app.set("other", "x"),
    () => app.delete("other"),
    () => app.deleteRange({ prefix: "" }),
    () => app.txn({ compare: [{ key: "other", exists: true }], success: [] }),
    () =>
      app.txn({
        success: [
          { kind: "set", key: "app/a", value: "2" },
          { kind: "get", key: "other" },
        ],
      }),
  ];
  for (const call of refused) await expect(call()).rejects.toMatchObject({ reason: "permissionDenied" });
  expect(Buffer.from((await all.get("app/a"))?.value ?? []).toString()).toBe("1");
});

test("access to a lease requires write access to all of its keys", async () => {
  const { cluster } = await start(1);
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const [kv, lease] = [createClient(KV, transport), createClient(Lease, transport)];
  const as = (token: string) => ({ headers: { token } });
  const { ID } = await lease.leaseGrant({ TTL: 600n }, as(made.app.token));
  const put = (key: string, token: string) => kv.put({ key: bytes(key), lease: ID }, as(token));
  await put("app/a", made.app.token);
  expect(await codeOf(lease.leaseTimeToLive({ ID, keys: true }, as(made.app.token)))).toBe("ok");
  await put("other", made.all.token);
  expect(await codeOf(lease.leaseRevoke({ ID }, as(made.app.token)))).toBe("PermissionDenied");
  expect(await codeOf(put("app/b", made.app.token))).toBe("PermissionDenied");
  expect(await codeOf(lease.leaseTimeToLive({ ID, keys: true }, as(made.app.token)))).toBe(
    "PermissionDenied",
  );
  expect(await codeOf(lease.leaseTimeToLive({ ID }, as(made.app.token)))).toBe("ok");
  expect((await lease.leaseLeases({}, as(made.app.token))).leases).toMatchObject([{ ID }]);
  expect(await codeOf(lease.leaseGrant({ TTL: 600n }, as(made.reader.token)))).toBe("PermissionDenied");
  expect(await codeOf(lease.leaseRevoke({ ID }, as(made.reader.token)))).toBe("PermissionDenied");
  expect(await codeOf(lease.leaseRevoke({ ID }, as(made.all.token)))).toBe("ok");
});

test("a limited token cannot revoke a lease while the put of a foreign key is in flight", async () => {
  const { cluster } = await start(1);
  const [all, app] = [
    clientOf(cluster.endpoints, { token: made.all.token }),
    clientOf(cluster.endpoints, { token: made.app.token }),
  ];
  const { node, store } = cluster.node(1n);
  await expect.poll(() => store.commandFormats.allowed).toBe(store.commandFormats.newest);
  const { id: leaseId } = await all.grantLease({ ttlMs: 600_000 });
  const propose = node.propose.bind(node);
  vi.spyOn(node, "propose").mockImplementationOnce((revocation, options) => {
    void propose(encodeSet("secret", bytes("v"), { leaseId }));
    return propose(revocation, options);
  });
  await expect(app.revokeLease(leaseId)).rejects.toMatchObject({
    reason: "permissionDenied",
    outcome: "notApplied",
  });
  expect(await all.exists("secret")).toBe(true);
});

test("etcd's clients log in on any node with a token's name and the token", async () => {
  const { cluster } = await start(3);
  const follower = await cluster.follower();
  const login = (username: string, password: string) => {
    const { host, port } = follower.address;
    const client = new Etcd3({ hosts: `http://${host}:${port}`, auth: { username, password } });
    onTestFinished(() => client.close());
    return client;
  };
  const app = login("app", made.app.token);
  await app.put("app/a").value("1");
  expect(await app.get("app/a").string()).toBe("1");
  const denied = "etcdserver: permission denied";
  await expect(Promise.resolve(app.put("other").value("1"))).rejects.toThrow(denied);
  await expect(Promise.resolve(app.getAll().strings())).rejects.toThrow(denied);
  const reader = login("reader", made.reader.token);
  expect(await reader.getAll().strings()).toEqual({ "app/a": "1" });
  await expect(Promise.resolve(reader.put("app/a").value("2"))).rejects.toThrow(denied);
  await expect(Promise.resolve(login("app", made.all.token).get("app/a"))).rejects.toThrow(
    "etcdserver: authentication failed, invalid user ID or password",
  );
  // Anonymous callers get this error, because "invalid auth token" would make clients retry a hundred times.
  const baseUrl = `http://${cluster.address(1n)}`;
  const nobody = createClient(KV, createGrpcTransport({ baseUrl }));
  await expect(nobody.range({ key: bytes("app/a") })).rejects.toMatchObject({
    rawMessage: "etcdserver: user name is empty",
    code: Code.InvalidArgument,
  });
});

test("each watch is authorized separately, and a change of prefixes ends the stream", async () => {
  const { cluster, write } = await start(1);
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const [watch, kv] = [createClient(Watch, transport), createClient(KV, transport)];
  const headers = { token: made.app.token };
  const open = (...keys: string[]) => {
    const requests = async function* () {
      for (const key of keys) {
        const value = { key: bytes(key) };
        yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
      }
    };
    const responses = watch.watch(requests(), { headers })[Symbol.asyncIterator]();
    return async () => (await responses.next()).value;
  };
  const refused = {
    watchId: -1n,
    created: true,
    canceled: true,
    cancelReason: "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
  };
  const next = open("app/a", "other", "shared/a");
  expect(await next()).toMatchObject({ watchId: 0n, created: true, canceled: false });
  expect(await next()).toMatchObject(refused);
  expect(await next()).toMatchObject({ watchId: 1n, created: true, canceled: false });
  await kv.put({ key: bytes("other") }, { headers: { token: made.all.token } });
  await kv.put({ key: bytes("app/a") }, { headers });
  expect(await next()).toMatchObject({ watchId: 0n, events: [{ kv: { key: bytes("app/a") } }] });
  await write(textOf({ ...made, app: { ...made.app, prefixes: ["shared/"] } }));
  expect(await codeOf(next())).toBe("Unavailable");
  const again = open("app/a", "shared/a");
  expect(await again()).toMatchObject(refused);
  expect(await again()).toMatchObject({ watchId: 0n, created: true, canceled: false });
});

test("a stream with only forbidden watches ends when its requests do", async () => {
  const { cluster } = await start(1);
  const watch = createClient(Watch, createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }));
  const requests = async function* () {
    const value = { key: bytes("other") };
    yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
  };
  const received: boolean[] = [];
  for await (const { canceled } of watch.watch(requests(), { headers: { token: made.app.token } }))
    received.push(canceled);
  expect(received).toEqual([true]);
});

test("the JSON gateway accepts a token with or without the Bearer prefix", async () => {
  const { http } = await start(1);
  const status = async (authorization: string, key: string) => {
    const body = JSON.stringify({ key: Buffer.from(key).toString("base64") });
    const headers = { authorization };
    return (await fetch(`http://${http}/v3/kv/range`, { method: "POST", headers, body })).status;
  };
  expect(await status(made.app.token, "app/a")).toBe(200);
  expect(await status(`Bearer ${made.app.token}`, "app/a")).toBe(200);
  expect(await status(made.app.token, "other")).toBe(403);
  expect(await status("nonsense", "app/a")).toBe(401);
});

describe("key checks for store requests", () => {
  const uses = kvKeyUses({ get: () => undefined });
  const methods = [KvService, KV, Watch, Lease, Lock, Election].flatMap((service) =>
    service.methods.map((method) => [`${service.typeName}/${method.name}`, method] as const),
  );

  test.each(methods.filter(([, { name }]) => name !== "Compact"))("%s has its keys checked", (_, method) => {
    expect(uses(method, create(method.input))).toBeDefined();
  });

  test("requests that bypass keys are denied to limited tokens", () => {
    for (const method of [KV.method.compact, RaftClientService.method.write]) {
      expect(uses(method, create(method.input))).toBeUndefined();
    }
  });
});
