// Tests users and roles of etcd's Auth service: permissions in every API and on every node, and how passwords are stored.

import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { Code, createClient, createRouterTransport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Etcd3 } from "etcd3";
import { expect, onTestFinished, test, vi } from "vitest";
import { restoreBackup } from "../../../src/admin/backup/backups.js";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import { Auth, KV, Maintenance, Watch, WatchRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { RulesChanged } from "../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { AccessOptions } from "../../../src/server/security/access-options.js";
import { createToken, TokenTable, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { etcdAuth } from "../../../src/store/etcd/etcd-auth.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { MAX_LOGIN_KEYS } from "../../../src/store/kv/kv-limits.js";
import { KvWriter } from "../../../src/store/kv/kv-writer.js";
import { Logins } from "../../../src/store/users/logins.js";
import { Passwords } from "../../../src/store/users/passwords.js";
import { storeUsers } from "../../../src/store/users/store-users.js";
import { clientOf } from "../../support/client.js";
import { gate } from "../../support/gate.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TestCluster } from "../cluster.js";
import { startMemoryNode } from "../memory-node.js";
import { cheapHash } from "../users/cheap-hash.js";

const { READ, WRITE, READWRITE } = Permission_Type;
const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const denied = { rawMessage: "etcdserver: permission denied", code: Code.PermissionDenied };

function clientsOf(address: string, token?: string, header = "token") {
  const transport = createGrpcTransport({
    baseUrl: `http://${address}`,
    interceptors: [
      (next) => (request) => {
        if (token !== undefined) request.header.set(header, token);
        return next(request);
      },
    ],
  });
  return {
    auth: createClient(Auth, transport),
    kv: createClient(KV, transport),
    maintenance: createClient(Maintenance, transport),
    watch: createClient(Watch, transport),
  };
}

/** Starts a cluster with the users `root` and `app`. The latter can read and write `app/`, read `shared/` and write `inbox/`. */
async function start(
  nodes: number,
  options: {
    access?: AccessOptions;
    token?: string;
    realHashes?: boolean;
    perNode?: (id: bigint) => { readonly access?: AccessOptions };
  } = {},
) {
  const { access, token, realHashes = false, perNode } = options;
  if (!realHashes) {
    const hash = vi.spyOn(Passwords.prototype, "hash").mockImplementation(async (text) => cheapHash(text));
    onTestFinished(() => hash.mockRestore());
  }
  const cluster = await TestCluster.start(onTestFinished, nodes, {
    overrides: { access },
    ...(perNode && { perNode }),
  });
  await cluster.leader();
  const { auth, kv } = clientsOf(cluster.address(1n), token);
  await kv.put({ key: bytes("other"), value: bytes("secret") });
  await auth.userAdd({ name: "root", password: "for root" });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.userAdd({ name: "app", password: "for app" });
  await auth.roleAdd({ name: "apps" });
  const grants = [
    ["app/", "app0", READWRITE],
    ["shared/", "shared0", READ],
    ["inbox/", "inbox0", WRITE],
  ] as const;
  for (const [key, rangeEnd, permType] of grants) {
    const perm = { key: bytes(key), rangeEnd: bytes(rangeEnd), permType };
    await auth.roleGrantPermission({ name: "apps", perm });
  }
  await auth.userGrantRole({ user: "app", role: "apps" });
  await auth.authEnable({});
  const login = async (name: string, id = 1n) => {
    const address = cluster.address(id);
    const { token } = await clientsOf(address).auth.authenticate({ name, password: `for ${name}` });
    return { token, ...clientsOf(address, token) };
  };
  return { cluster, login };
}

test("a token is accepted in both headers that etcd's clients use", async () => {
  const { cluster, login } = await start(1);
  const { token } = await login("app");
  for (const header of ["token", "authorization"]) {
    const { kv } = clientsOf(cluster.address(1n), token, header);
    await kv.put({ key: bytes(`app/${header}`) });
    expect((await kv.range({ key: bytes(`app/${header}`) })).count).toBe(1n);
  }
});

test("role permissions apply to etcd and native clients on any node", async () => {
  const { cluster, login } = await start(3);
  const { id } = (await cluster.follower()).node;
  const app = await login("app", id);
  const put = (key: string, prevKv = false) => app.kv.put({ key: bytes(key), value: bytes("1"), prevKv });
  const get = (key: string, end = "") => app.kv.range({ key: bytes(key), rangeEnd: bytes(end) });
  await put("app/a", true);
  await put("inbox/a");
  expect((await get("app/", "app0")).count).toBe(1n);
  await get("shared/a");
  for (const call of [
    () => get("other"),
    () => get("app/", "b"),
    () => get("inbox/a"),
    () => put("inbox/a", true),
    () => put("shared/a"),
    () => app.auth.userList({}),
    () => app.auth.userGet({ name: "root" }),
    () => app.maintenance.defragment({}),
  ]) {
    await expect(call()).rejects.toMatchObject(denied);
  }
  expect((await app.auth.userGet({ name: "app" })).roles).toEqual(["apps"]);
  expect((await app.auth.roleGet({ role: "apps" })).perm).toHaveLength(3);

  const ours = clientOf(cluster.endpoints, { token: app.token });
  expect((await ours.get("app/a"))?.version).toBe(1n);
  await expect(ours.get("other")).rejects.toMatchObject({ reason: "permissionDenied" });
  await expect(ours.compact(cluster.address(1n))).rejects.toMatchObject({ reason: "permissionDenied" });

  const auth = { username: "app", password: "for app" };
  const theirs = new Etcd3({ hosts: cluster.endpoints.map((address) => `http://${address}`), auth });
  onTestFinished(() => theirs.close());
  expect(await theirs.getAll().prefix("app/").strings()).toEqual({ "app/a": "1" });
  await expect(Promise.resolve(theirs.get("other"))).rejects.toThrow("etcdserver: permission denied");
});

test("missing or wrong credentials are rejected once authentication is enabled", async () => {
  const { cluster, login } = await start(1);
  const address = cluster.address(1n);
  const nobody = clientsOf(address);
  const range = { key: bytes("other") };
  await expect(nobody.kv.range(range)).rejects.toMatchObject({
    rawMessage: "etcdserver: user name is empty",
    code: Code.InvalidArgument,
  });
  await expect(clientsOf(address, "nonsense").kv.range(range)).rejects.toMatchObject({
    rawMessage: "etcdserver: invalid auth token",
    code: Code.Unauthenticated,
  });
  const ours = clientOf(cluster.endpoints);
  await expect(ours.get("other")).rejects.toMatchObject({ reason: "unauthenticated" });
  for (const [name, password] of [
    ["app", "for root"],
    ["app", ""],
    ["nobody", "for app"],
  ] as const) {
    await expect(nobody.auth.authenticate({ name, password })).rejects.toMatchObject({
      rawMessage: "etcdserver: authentication failed, invalid user ID or password",
      code: Code.InvalidArgument,
    });
  }
  const root = await login("root");
  expect((await root.kv.range(range)).count).toBe(1n);
  await root.auth.authDisable({});
  expect((await nobody.kv.range(range)).count).toBe(1n);
  // The watch's client may have credentials to log in with.
  const watched = await watching(nobody);
  await nobody.auth.authEnable({});
  await expect(watched.next()).rejects.toMatchObject(loginAgain);
  await expect(watching(nobody)).rejects.toMatchObject({ code: Code.InvalidArgument });
});

/** etcd's clients retry only after this code. The Java clients first log in again if the message has this prefix. */
const loginAgain = {
  rawMessage: expect.stringMatching(/^etcdserver: permission denied/),
  code: Code.Unavailable,
};

/** Starts a watch on `app/a` and waits until it is created. */
async function watching({ watch }: ReturnType<typeof clientsOf>) {
  const value = { key: bytes("app/a") };
  const requests = async function* () {
    yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
  };
  const responses = watch.watch(requests())[Symbol.asyncIterator]();
  expect((await responses.next()).value).toMatchObject({ created: true });
  return responses;
}

test("a watch outlives its token as long as the user is unchanged", async () => {
  const { login } = await start(1);
  const app = await login("app");
  const watched = await watching(app);
  vi.setSystemTime(Date.now() + 13 * 60 * 60 * 1_000);
  onTestFinished(() => void vi.useRealTimers());
  // This login creates a new login key, and the new role changes the auth state.
  const root = await login("root");
  await root.auth.roleAdd({ name: "others" });
  await expect(app.kv.range({ key: bytes("app/a") })).rejects.toThrow("invalid auth token");
  await root.kv.put({ key: bytes("app/a") });
  expect((await watched.next()).value?.events).toHaveLength(1);
  await root.auth.userChangePassword({ name: "app", password: "another" });
  await expect(watched.next()).rejects.toMatchObject(loginAgain);
  await expect(watching(app)).rejects.toMatchObject(loginAgain);
});

test("changing a user revokes its old permissions, watches and tokens", async () => {
  const { login } = await start(1);
  const [root, app] = [await login("root"), await login("app")];
  const get = () => app.kv.range({ key: bytes("app/a") });
  await get();
  const watched = await watching(app);
  await root.auth.roleRevokePermission({ role: "apps", key: bytes("app/"), rangeEnd: bytes("app0") });
  await expect(get()).rejects.toMatchObject(denied);
  await expect(watched.next()).rejects.toMatchObject({ code: Code.Unavailable });
  await root.auth.userChangePassword({ name: "app", password: "another" });
  const invalid = { rawMessage: "etcdserver: invalid auth token" };
  await expect(get()).rejects.toMatchObject(invalid);
  await expect(login("app")).rejects.toThrow("authentication failed");
  await root.auth.userDelete({ name: "app" });
  await root.auth.userAdd({ name: "app", password: "for app" });
  await expect(get()).rejects.toMatchObject(invalid);
  await expect((await login("app")).kv.range({ key: bytes("app/a") })).rejects.toMatchObject(denied);
});

test("a read that waits for a new store's first revision is authorized again afterwards", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const { auth, kv } = clientsOf(cluster.address(1n));
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  const { propose } = KvWriter.prototype;
  const first = vi.spyOn(KvWriter.prototype, "propose").mockImplementationOnce(async function (
    this: KvWriter,
    ...args
  ) {
    await auth.authEnable({});
    return propose.apply(this, args);
  });
  onTestFinished(() => first.mockRestore());
  await expect(kv.range({ key: bytes("a") })).rejects.toMatchObject({ code: Code.Unauthenticated });
});

test("a login in flight while its user is replaced yields an invalid token", async () => {
  const { cluster, login } = await start(1);
  const { auth } = await login("root");
  await auth.userAdd({ name: "late", password: "for late" });
  const verify = vi.spyOn(Passwords.prototype, "verify").mockImplementationOnce(async () => {
    await auth.userDelete({ name: "late" });
    await auth.userAdd({ name: "late", options: { noPassword: true } });
    return true;
  });
  onTestFinished(() => verify.mockRestore());
  const { token } = await login("late");
  await expect(clientsOf(cluster.address(1n), token).auth.userGet({ name: "late" })).rejects.toMatchObject({
    rawMessage: "etcdserver: invalid auth token",
  });
});

test("a user deleted during password hashing changes nothing, and other changes succeed", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const { auth } = clientsOf(cluster.address(1n));
  const verify = vi.spyOn(Passwords.prototype, "verify").mockResolvedValue(true);
  onTestFinished(() => verify.mockRestore());
  for (const name of ["root", "mallory"]) {
    await auth.userAdd({ name, password: "secret" });
    await auth.userGrantRole({ user: name, role: "root" });
  }
  await auth.authEnable({});
  const login = async (name: string) =>
    clientsOf(cluster.address(1n), (await auth.authenticate({ name, password: "any" })).token).auth;
  const [root, mallory] = [await login("root"), await login("mallory")];

  const waiting: (() => void)[] = [];
  const hash = vi
    .spyOn(Passwords.prototype, "hash")
    .mockImplementation(() => new Promise((resolve) => waiting.push(() => resolve("a hash"))));
  onTestFinished(() => hash.mockRestore());
  const password = "new";
  const outcomes = Promise.allSettled([
    mallory.userChangePassword({ name: "root", password }),
    mallory.userAdd({ name: "friend", password }),
    root.userAdd({ name: "ann", password }),
    root.userAdd({ name: "bob", password }),
  ]);
  await expect.poll(() => waiting).toHaveLength(4);
  await root.userDelete({ name: "mallory" });
  for (const finish of waiting) finish();
  const refused = { reason: { rawMessage: "etcdserver: invalid auth token", code: Code.Unauthenticated } };
  const done = { status: "fulfilled" };
  expect(await outcomes).toMatchObject([refused, refused, done, done]);
  // A new password for root would have invalidated this login.
  expect((await root.userList({})).users).toEqual(["ann", "bob", "root"]);
});

test("a user who is deleted while a new member's address is checked does not add the member", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, { spare: 1 });
  await cluster.leader();
  const { auth } = clientsOf(cluster.address(1n));
  for (const name of ["root", "mallory"]) {
    await auth.userAdd({ name, password: "secret" });
    await auth.userGrantRole({ user: name, role: "root" });
  }
  await auth.authEnable({});
  const login = async (name: string) => (await auth.authenticate({ name, password: "secret" })).token;
  const root = clientsOf(cluster.address(1n), await login("root"));
  const headers = { token: await login("mallory") };
  const dial = vi.spyOn(ConnectDialer.prototype, "dialAnew").mockReturnValueOnce(
    createRouterTransport(({ service }) =>
      service(RaftMetricsService, {
        metrics: async () => {
          await root.auth.userDelete({ name: "mallory" });
          return { id: 2n, clusterId: "test", commandFormat: NEWEST_COMMAND_FORMAT };
        },
      }),
    ),
  );
  onTestFinished(() => dial.mockRestore());
  const admin = createClient(
    RaftAdminService,
    createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }),
  );
  const added = admin.addLearner({ nodeId: 2n, address: cluster.address(2n) }, { headers });
  await expect(added).rejects.toThrow(RulesChanged.sentence);
  expect(cluster.node(1n).node.membership.learners).toEqual([]);
});

test("a write overtaken by an auth change is applied unless its caller is affected", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const { auth } = clientsOf(cluster.address(1n));
  const verify = vi.spyOn(Passwords.prototype, "verify").mockResolvedValue(true);
  onTestFinished(() => verify.mockRestore());
  for (const name of ["root", "ann", "bob"]) {
    await auth.userAdd({ name, password: "secret" });
    await auth.userGrantRole({ user: name, role: "root" });
  }
  await auth.authEnable({});
  const login = async (name: string) =>
    clientsOf(cluster.address(1n), (await auth.authenticate({ name, password: "any" })).token);
  const [root, ann, bob] = [await login("root"), await login("ann"), await login("bob")];
  const { node } = cluster.node(1n);
  const propose = node.propose.bind(node);
  const proposed = vi.spyOn(node, "propose");
  const key = Buffer.from("key");
  const putAfter = (change: () => Promise<unknown>, { kv }: typeof root) => {
    proposed.mockImplementationOnce((...given) => change().then(() => propose(...given)));
    return kv.put({ key });
  };

  await putAfter(() => root.auth.roleAdd({ name: "unrelated" }), ann);
  const outdated = { rawMessage: "etcdserver: revision of auth store is old" };
  await expect(
    putAfter(() => root.auth.userRevokeRole({ name: "ann", role: "root" }), ann),
  ).rejects.toMatchObject(outdated);
  await expect(putAfter(() => root.auth.userDelete({ name: "bob" }), bob)).rejects.toMatchObject(outdated);
  expect((await root.kv.range({ key })).kvs).toMatchObject([{ version: 1n }]);
});

test("every auth change is reauthorized after a read index and before it is proposed", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const { node, writer } = parts;
  const steps: string[] = [];
  const readIndex = node.readIndex.bind(node);
  vi.spyOn(node, "readIndex").mockImplementation(async (...given) => {
    const index = await readIndex(...given);
    steps.push("up to date");
    return index;
  });
  const propose = writer.propose.bind(writer);
  vi.spyOn(writer, "propose").mockImplementation((...given) => {
    steps.push("proposed");
    return propose(...given);
  });
  const hash = vi.spyOn(Passwords.prototype, "hash").mockResolvedValue("a hash");
  onTestFinished(() => hash.mockRestore());
  const service = etcdAuth({ ...parts, reauthorize: () => void steps.push("authorized") });
  const auth = createClient(
    Auth,
    createRouterTransport((router) => router.service(Auth, service)),
  );
  const perm = { key: bytes("a") };
  const changes: Readonly<Record<string, () => Promise<unknown>>> = {
    userAdd: () => auth.userAdd({ name: "root", password: "any" }),
    roleAdd: () => auth.roleAdd({ name: "r" }),
    roleGrantPermission: () => auth.roleGrantPermission({ name: "r", perm }),
    userGrantRole: () => auth.userGrantRole({ user: "root", role: "root" }),
    userChangePassword: () => auth.userChangePassword({ name: "root", password: "any" }),
    authEnable: () => auth.authEnable({}),
    authDisable: () => auth.authDisable({}),
    userRevokeRole: () => auth.userRevokeRole({ name: "root", role: "root" }),
    roleRevokePermission: () => auth.roleRevokePermission({ role: "r", ...perm }),
    roleDelete: () => auth.roleDelete({ role: "r" }),
    userDelete: () => auth.userDelete({ name: "root" }),
  };
  for (const [name, change] of Object.entries(changes)) {
    steps.length = 0;
    await change();
    expect([name, ...steps]).toEqual([name, "up to date", "authorized", "proposed"]);
  }
});

test("only node-made password hashes reach the log, and empty passwords are rejected", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const auth = createClient(Auth, transport);
  const hash = vi.spyOn(Passwords.prototype, "hash").mockResolvedValue("a hash");
  onTestFinished(() => hash.mockRestore());
  const proposed = vi.spyOn(parts.writer, "propose");
  const given = { password: "given password", hashedPassword: "given hash" };
  await auth.userAdd({ name: "ann", ...given });
  await auth.userAdd({ name: "bob", ...given, options: { noPassword: true } });
  await auth.userChangePassword({ name: "ann", ...given });
  const commands = proposed.mock.calls.map(([command]) => Buffer.from(command).toString());
  expect.soft(commands.filter((command) => command.includes("given"))).toEqual([]);
  expect.soft(parts.machine.auth.state.users.map(({ passwordHash }) => passwordHash)).toEqual(["a hash", ""]);
  await expect.soft(auth.userAdd({ name: "eve" })).rejects.toThrow("the password is empty");
  await expect.soft(auth.userChangePassword({ name: "ann" })).rejects.toThrow("the password is empty");
});

test("concurrent logins share one login key, and wrong passwords create none", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const { machine, writer } = parts;
  const auth = createClient(Auth, transport);
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.authEnable({});
  const verify = vi
    .spyOn(Passwords.prototype, "verify")
    .mockImplementation(async (password) => password === "right");
  onTestFinished(() => verify.mockRestore());
  const login = (password: string) => auth.authenticate({ name: "root", password });
  const together = () => Array.from({ length: MAX_LOGIN_KEYS + 1 }, () => login("right"));

  await expect(login("wrong")).rejects.toThrow("authentication failed");
  expect(machine.auth.state.loginKeys).toHaveLength(0);
  vi.spyOn(writer, "propose").mockRejectedValueOnce(new RaftNodeError("noSpace", "the disk is full"));
  const [refused] = await Promise.allSettled(together());
  expect(refused).toMatchObject({ status: "rejected" });
  const logins = await Promise.all(together());
  expect(machine.auth.state.loginKeys).toHaveLength(1);
  const users = storeUsers(machine);
  expect(new Set(logins.map(({ token }) => users.find(token)?.name))).toEqual(new Set(["root"]));
});

test("users survive a restart, and no plaintext password is on disk", async () => {
  const { cluster, login } = await start(1, { realHashes: true });
  const { token } = await login("app");
  await cluster.stopNode(1n);
  const files = readdirSync(cluster.dataDir(1n), { recursive: true, encoding: "utf8" })
    .map((name) => join(cluster.dataDir(1n), name))
    .filter((path) => statSync(path).isFile());
  expect(files.length).toBeGreaterThan(1);
  expect(files.filter((path) => readFileSync(path).includes("for app"))).toEqual([]);
  expect(files.filter((path) => readFileSync(path).includes("scrypt$")).length).toBeGreaterThan(0);
  await cluster.startNode(1n);
  await cluster.leader();
  const { kv } = clientsOf(cluster.address(1n), token);
  await expect(kv.range({ key: bytes("other") })).rejects.toMatchObject(denied);
  await kv.range({ key: bytes("app/a") });
  await login("root");
});

test("a backup includes the users", async () => {
  const { cluster, login } = await start(1);
  const root = await login("root");
  const blobs: Uint8Array[] = [];
  for await (const { blob } of root.maintenance.snapshot({})) blobs.push(blob);
  const file = join(temporaryFolder(), "backup");
  writeFileSync(file, Buffer.concat(blobs));
  await cluster.stopNode(1n);
  rmSync(cluster.dataDir(1n), { recursive: true });
  const members = new Map([[1n, cluster.address(1n)]]);
  const started = { dataDir: cluster.dataDir(1n), id: 1n, clusterId: "test", members };
  await restoreBackup(file, { ...started, reuseClusterId: true });
  await cluster.startNode(1n);
  await cluster.leader();
  const app = await login("app");
  await expect(app.kv.range({ key: bytes("other") })).rejects.toMatchObject(denied);
});

test("node tokens work alongside users, and can reset a lost password", async () => {
  const token = createToken("operator", ["admin"]);
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, tokenLines(token).join("\n"));
  const { cluster, login } = await start(1, { access: { tokensFile }, token: token.token });
  const { auth } = clientsOf(cluster.address(1n));
  const operator = clientsOf(
    cluster.address(1n),
    (await auth.authenticate({ name: "operator", password: token.token })).token,
  );
  await operator.auth.userChangePassword({ name: "app", password: "new" });
  await expect(login("app")).rejects.toThrow("authentication failed");
  await operator.auth.userChangePassword({ name: "app", password: "for app" });
  await expect((await login("app")).kv.range({ key: bytes("other") })).rejects.toMatchObject(denied);
});

test("an unknown user or role is reported as not found", async () => {
  const auth = createClient(Auth, (await startMemoryNode(onTestFinished)).transport);
  await auth.userAdd({ name: "ann", options: { noPassword: true } });
  await auth.roleAdd({ name: "readers" });
  const notFound = (what: string) => ({
    code: Code.FailedPrecondition,
    rawMessage: `etcdserver: ${what} name not found`,
  });
  await expect(auth.userGet({ name: "readers" })).rejects.toMatchObject(notFound("user"));
  await expect(auth.roleGet({ role: "ann" })).rejects.toMatchObject(notFound("role"));
  await expect(auth.userDelete({ name: "bob" })).rejects.toMatchObject(notFound("user"));
});

test("a node with tokens reports authentication as enabled, even without users", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const tokens = new TokenTable([createToken("operator", ["admin"])]);
  const service = etcdAuth({ ...parts, tokens: () => tokens });
  const withTokens = createRouterTransport((router) => router.service(Auth, service));
  expect(await createClient(Auth, withTokens).authStatus({})).toMatchObject({ enabled: true });
});

test("with users enabled, peer tokens can be rolled out one node at a time", async () => {
  const [operator, nodes] = [createToken("operator", ["admin"]), createToken("nodes", ["peer"])];
  const folder = temporaryFolder();
  const [tokensFile, peerTokenFile] = [join(folder, "tokens.toml"), join(folder, "peer.token")];
  writeFileSync(tokensFile, [operator, nodes].flatMap(tokenLines).join("\n"));
  writeFileSync(peerTokenFile, nodes.token);
  const introduced = new Set<bigint>();
  const access = { tokensFile, peerTokenFile, anonymous: true };
  const { cluster, login } = await start(3, { perNode: (id) => (introduced.has(id) ? { access } : {}) });
  for (const id of [1n, 2n, 3n]) {
    introduced.add(id);
    await cluster.stopNode(id);
    await cluster.startNode(id);
    await cluster.leader();
    const read = async () => (await login("root", id)).kv.range({ key: bytes("other") });
    await expect.poll(read).toMatchObject({ count: 1n });
  }
});

test("a lagging node admits a user that it has not applied yet, in every API", async () => {
  const { cluster, login } = await start(3);
  const root = await login("root", await cluster.leader());
  const { node, store } = await cluster.follower();
  const apply = store.apply.bind(store);
  const { open: catchUp, opened: caughtUp } = gate();
  onTestFinished(() => catchUp());
  vi.spyOn(store, "apply").mockImplementation(async (commands, index) => {
    await caughtUp;
    return apply(commands, index);
  });
  await root.auth.userAdd({ name: "late", password: "for late" });
  await root.auth.userGrantRole({ user: "late", role: "apps" });
  const { token } = await login("late", await cluster.leader());
  let requests = 0;
  const late = clientsOf(cluster.address(node.id), token);
  const ours = clientOf(cluster.address(node.id), { token });
  const calls = [
    late.kv.range({ key: bytes("app/a") }),
    ours.get("app/a", { deadlineMs: 20_000 }),
    watching(late),
  ];
  const { mayBeNewUser } = Logins.prototype;
  const allRequested = new Promise<void>((resolve) => {
    const spy = vi.spyOn(Logins.prototype, "mayBeNewUser").mockImplementation(function (
      this: Logins,
      ...shown
    ) {
      requests += 1;
      if (requests === calls.length) resolve();
      return mayBeNewUser.apply(this, shown);
    });
    onTestFinished(() => spy.mockRestore());
  });
  await Promise.race([allRequested, Promise.all(calls)]);
  catchUp();
  await Promise.all(calls);
});
