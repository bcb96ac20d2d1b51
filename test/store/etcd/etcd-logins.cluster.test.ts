// Tests concurrent logins and token checks, including password guessing and forged tokens.

import { connect } from "node:net";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, createRouterTransport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { failureOf } from "../../../src/client/error.js";
import { Auth, KV } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { KvLoginSchema } from "../../../src/gen/records/store_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { createToken, TokenTable } from "../../../src/server/services/access/access-tokens.js";
import { FORWARDED_HEADER } from "../../../src/server/services/leader/forwarding.js";
import { etcdAuth } from "../../../src/store/etcd/etcd-auth.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { Passwords } from "../../../src/store/users/passwords.js";
import { storeUsers } from "../../../src/store/users/store-users.js";
import { TestCluster } from "../cluster.js";
import { soon, startMemoryNode, turnsUntil } from "../memory-node.js";
import { directContext } from "./direct-call.js";

const GUESSES = 16;

function madeUpLogin(): string {
  const login = create(KvLoginSchema, { user: "root", since: 1_000n, endsAtMs: 2n ** 62n });
  return `${Buffer.from(toBinary(KvLoginSchema, login)).toString("base64url")}.AA`;
}

/** Only Linux has more than one loopback address by default. */
test.skipIf(process.platform !== "linux")(
  "password guessing through a follower does not block other clients' logins",
  async () => {
    const cluster = await TestCluster.start(onTestFinished, 3);
    const { id } = (await cluster.follower()).node;
    const authFrom = (localAddress: string) => {
      const [host = "", port] = cluster.address(id).split(":");
      const createConnection = () => connect({ host, port: Number(port), localAddress });
      const baseUrl = `http://${cluster.address(id)}`;
      return createClient(Auth, createGrpcTransport({ baseUrl, nodeOptions: { createConnection } }));
    };
    const [guesser, ann] = [authFrom("127.0.0.2"), authFrom("127.0.0.3")];
    await ann.userAdd({ name: "root", password: "for root" });
    await ann.userGrantRole({ user: "root", role: "root" });
    await ann.authEnable({});
    let guessed = 0;
    const guesses = Array.from({ length: GUESSES }, (_, at) =>
      guesser.authenticate({ name: "root", password: `${at}` }).catch(() => {
        guessed += 1;
      }),
    );
    await guesses[0];
    await ann.authenticate({ name: "root", password: "for root" });
    // Without fair queuing, nearly all guesses would finish first. The exact number depends on the machine.
    expect(guessed).toBeLessThan(GUESSES - 2);
    await Promise.all(guesses);
  },
);

test("requests with forged tokens use bounded memory while they await verification", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides: { http: "127.0.0.1:0" } });
  await cluster.leader();
  const newConnection = () => createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const auth = createClient(Auth, newConnection());
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.authEnable({});
  let catchUp = (): void => {};
  const caughtUp = new Promise<bigint>((resolve) => {
    catchUp = () => resolve(0n);
  });
  onTestFinished(() => catchUp());
  vi.spyOn(cluster.node(1n).node, "readIndex").mockReturnValue(caughtUp);
  const headers = { token: madeUpLogin() };
  const value = new Uint8Array(1_000_000);
  const errors: ConnectError[] = [];
  // Flow control limits each connection. Together they exceed the 64 MiB that unauthenticated callers share.
  const clients = Array.from({ length: 8 }, () => createClient(KV, newConnection()));
  const calls = clients.flatMap((kv) =>
    Array.from({ length: 9 }, () =>
      kv
        .put({ key: value.subarray(0, 1), value }, { headers })
        .catch((error) => errors.push(ConnectError.from(error))),
    ),
  );
  await Promise.race(calls);
  const [evicted] = errors;
  expect(evicted?.code).toBe(Code.Unavailable);
  // An evicted write may be applied, so neither a client nor a forwarding node may conclude that it was not.
  const dialer = new ConnectDialer();
  expect(dialer.neverSent(evicted)).toBe(false);
  const failure = failureOf(evicted, "node", true, (error) => dialer.neverSent(error));
  expect(failure).toMatchObject({ outcome: "unknown", isTransient: true });
  const page = await fetch(`http://127.0.0.1:${cluster.node(1n).httpAddress?.port}/metrics`);
  expect(await page.text()).toMatch(/^raftnode_rpc_evictions_total\{share="unauthenticated"\} [1-9]/m);
  catchUp();
  await Promise.all(calls);
  expect(errors).toHaveLength(calls.length);
  expect(
    new Set(errors.filter(({ code }) => code !== Code.Unavailable).map(({ message }) => message)),
  ).toEqual(new Set(["[unauthenticated] etcdserver: invalid auth token"]));
});

test("a node that is not a member yet rejects users at once with notMember", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, { spare: 1 });
  const { node } = await cluster.startNode(2n, { join: true });
  vi.spyOn(node, "readIndex").mockReturnValue(new Promise(() => {}));
  const kv = createClient(KvService, createGrpcTransport({ baseUrl: `http://${cluster.address(2n)}` }));
  // Simulates a call from another machine.
  const headers = { host: "node-2.example", authorization: `Bearer ${madeUpLogin()}` };
  const error = await kv.get({ key: "a" }, { headers }).catch((thrown: unknown) => thrown);
  expect(errorDetail(error)?.reason).toBe("notMember");
});

/** Starts a node with users and two ports. Password checks block until `letIn` is called, and then all succeed. */
async function startWithTwoPorts() {
  const { parts } = await startMemoryNode(onTestFinished);
  const routes = etcdRoutes(parts);
  const ports = [
    createClient(Auth, createRouterTransport(routes)),
    createClient(Auth, createRouterTransport(routes)),
  ] as const;
  await ports[0].userAdd({ name: "root", password: "secret" });
  await ports[0].userGrantRole({ user: "root", role: "root" });
  await ports[0].authEnable({});
  let letIn = (): void => {};
  const checked = new Promise<boolean>((resolve) => {
    letIn = () => resolve(true);
  });
  const verify = vi.spyOn(Passwords.prototype, "verify").mockReturnValue(checked);
  onTestFinished(() => verify.mockRestore());
  return { parts, ports, verify, letIn };
}

test("all ports of a node share the login limit, the password queue and one login key", async () => {
  const { parts, ports, verify, letIn } = await startWithTwoPorts();
  const logins = ports.flatMap((port) => [1, 2, 3].map(() => port.authenticate({ name: "root" })));
  await turnsUntil(() => verify.mock.calls.length === logins.length);
  expect.soft(verify.mock.calls.length, "password checks in flight for one address").toBe(4);
  letIn();
  await Promise.all(logins);
  expect.soft(new Set(verify.mock.contexts).size, "password check queues").toBe(1);
  expect(parts.machine.auth.state.loginKeys.length, "keys").toBe(1);
});

test("forwarded logins do not share a per-address limit, as they come from many clients", async () => {
  const { ports, verify, letIn } = await startWithTwoPorts();
  const headers = { [FORWARDED_HEADER]: "2" };
  const logins = Array.from({ length: 6 }, () => ports[0].authenticate({ name: "root" }, { headers }));
  await turnsUntil(() => verify.mock.calls.length === logins.length);
  expect.soft(verify).toHaveBeenCalledTimes(logins.length);
  letIn();
  await Promise.all(logins);
});

test("a login succeeds only once the called node has caught up with the leader", async () => {
  const { parts, ports, letIn } = await startWithTwoPorts();
  letIn();
  // The first login creates the key.
  await ports[0].authenticate({ name: "root" });
  vi.spyOn(parts.node, "readIndex").mockRejectedValue(new RaftNodeError("noLeader", "the node is lagging"));
  await expect(ports[0].authenticate({ name: "root" })).rejects.toMatchObject({ code: Code.Unavailable });
});

const WRONG = {
  code: Code.InvalidArgument,
  rawMessage: "etcdserver: authentication failed, invalid user ID or password",
};

test("without users, a login succeeds only with a node token and its own name", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  await expect(createClient(Auth, transport).authenticate({ name: "ann" })).rejects.toMatchObject({
    code: Code.FailedPrecondition,
    rawMessage: "etcdserver: authentication is not enabled",
  });
  const [ann, bob] = [createToken("ann", ["admin"]), createToken("bob", ["admin"])];
  let tokens = new TokenTable([ann, bob]);
  const auth = createClient(Auth, createRouterTransport(etcdRoutes({ ...parts, tokens: () => tokens })));
  expect(await auth.authenticate({ name: "ann", password: ann.token })).toMatchObject({ token: ann.token });
  for (const password of [bob.token, "", "wrong"]) {
    await expect(auth.authenticate({ name: "ann", password })).rejects.toMatchObject(WRONG);
  }
  tokens = new TokenTable([bob]);
  await expect(
    auth.authenticate({ name: "ann", password: ann.token }),
    "after it is revoked",
  ).rejects.toMatchObject(WRONG);
});

test("password hashing is queued by caller address, even for an unknown user", async () => {
  const { parts, verify, letIn } = await startWithTwoPorts();
  const hash = vi.spyOn(Passwords.prototype, "hash").mockResolvedValue("a hash");
  onTestFinished(() => hash.mockRestore());
  letIn();
  const { userAdd, userChangePassword, authenticate } = Auth.method;
  const context = directContext(authenticate, "192.0.2.1");
  const service = etcdAuth(parts);
  await service.userAdd(create(userAdd.input, { name: "ann", password: "one" }), context);
  await service.userChangePassword(
    create(userChangePassword.input, { name: "ann", password: "two" }),
    context,
  );
  const login = (name: string) =>
    service.authenticate(create(authenticate.input, { name, password: "two" }), context);
  await login("ann");
  await expect(login("nobody")).rejects.toMatchObject(WRONG);
  expect(hash.mock.calls).toEqual([
    ["one", "192.0.2.1"],
    ["two", "192.0.2.1"],
  ]);
  expect(verify.mock.calls).toEqual([
    ["two", "a hash", "ann", "192.0.2.1"],
    ["two", undefined, "nobody", "192.0.2.1"],
  ]);
});

test("logins ended by disabling authentication stay invalid after it is enabled again", async () => {
  const { parts, ports, letIn } = await startWithTwoPorts();
  const [auth] = ports;
  letIn();
  const before = await auth.authenticate({ name: "root" });
  await auth.authDisable({});
  await auth.authEnable({});
  const after = await auth.authenticate({ name: "root" });
  const users = storeUsers(parts.machine);
  expect({ before: users.find(before.token), after: users.find(after.token)?.name }).toEqual({
    before: undefined,
    after: "root",
  });
});

test("a login waits for a login key that is in flight, so its token is valid at once", async () => {
  const { parts, ports, letIn } = await startWithTwoPorts();
  letIn();
  const propose = parts.writer.propose.bind(parts.writer);
  const users = storeUsers(parts.machine);
  const login = async () => users.find((await ports[0].authenticate({ name: "root" })).token)?.name;
  const logins: Promise<string | undefined>[] = [];
  vi.spyOn(parts.writer, "propose").mockImplementationOnce(async (...given) => {
    logins.push(login());
    let turns = 0;
    await turnsUntil(() => turns++ === 20);
    return propose(...given);
  });
  expect([await login(), ...(await Promise.all(logins))]).toEqual(["root", "root"]);
});

test("an address may queue 1,000 logins, and does not delay other addresses", async () => {
  const { parts, verify } = await startWithTwoPorts();
  const { authenticate } = etcdAuth(parts);
  const method = Auth.method.authenticate;
  const [request, guesser] = [create(method.input, { name: "root" }), directContext(method, "192.0.2.1")];
  for (let logins = 0; logins < 4 + 1_000; logins += 1) void authenticate(request, guesser);
  await expect(soon(Promise.resolve(authenticate(request, guesser)))).rejects.toMatchObject({
    code: Code.ResourceExhausted,
    rawMessage: "etcdserver: too many requests",
  });
  verify.mockResolvedValue(true);
  expect(
    await soon(Promise.resolve(authenticate(request, directContext(method, "192.0.2.2")))),
  ).toBeDefined();
});

test("a login key is written even when space is low, so that users can free space", async () => {
  const { parts, ports, letIn } = await startWithTwoPorts();
  letIn();
  const proposed = vi.spyOn(parts.node, "propose");
  await ports[0].authenticate({ name: "root" });
  expect(proposed.mock.calls.map(([, options]) => options?.essential)).toEqual([true]);
});
