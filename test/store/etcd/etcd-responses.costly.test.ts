// Makes every call of etcd's API once, successfully, and checks the response and its header.

import {
  type DescMessage,
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
} from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import {
  Auth,
  Cluster,
  Compare_CompareTarget,
  KV,
  Lease,
  Maintenance,
  Watch,
} from "../../../src/gen/etcd/rpc_pb.js";
import { KvCommandSchema } from "../../../src/gen/records/store_pb.js";
import { callUnary } from "../../../src/rpc/dialing/unary.js";
import { Passwords } from "../../../src/store/users/passwords.js";
import { startMemoryNode } from "../memory-node.js";
import { followerOf } from "./follower.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));

interface Step {
  readonly method: DescMethod;
  /** Resolves with the response, or with the first one of a stream. */
  readonly send: (transport: Transport) => Promise<unknown>;
  /** The expected response, without the header. */
  readonly expected: object;
}

function call<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  expected: object = {},
): Step {
  return { method, send: (transport) => callUnary(transport, method, request, {}), expected };
}

function stream<I extends DescMessage, O extends DescMessage>(
  method: DescMethodStreaming<I, O>,
  request: MessageInitShape<I>,
  expected: object,
): Step {
  const send = async (transport: Transport) => {
    const leaving = new AbortController();
    async function* requests() {
      yield request;
    }
    const { message } = await transport.stream(method, leaving.signal, undefined, {}, requests());
    try {
      return (await message[Symbol.asyncIterator]().next()).value;
    } finally {
      leaving.abort();
    }
  };
  return { method, send, expected };
}

const [a, b, job, boss] = [bytes("a"), bytes("b"), bytes("job"), bytes("boss")];
const LEASE = 7n;
const leader = { name: boss, key: bytes("boss/7"), rev: 10n, lease: LEASE };
const perm = { key: a, rangeEnd: b, permType: Permission_Type.READ };
const auth = Auth.method;

/** Run in this order: each step depends on the state that earlier ones leave. */
const STEPS: readonly Step[] = [
  call(KV.method.put, { key: a, value: bytes("1") }),
  call(KV.method.put, { key: a, value: bytes("2"), prevKv: true }, { prevKv: { value: bytes("1") } }),
  call(
    KV.method.range,
    { key: a },
    {
      count: 1n,
      more: false,
      kvs: [{ key: a, value: bytes("2"), createRevision: 3n, modRevision: 4n, version: 2n }],
    },
  ),
  stream(
    KV.method.rangeStream,
    { key: a },
    { rangeResponse: { count: 1n, kvs: [{ key: a, value: bytes("2") }] } },
  ),
  call(
    KV.method.txn,
    {
      compare: [
        { key: a, target: Compare_CompareTarget.MOD, targetUnion: { case: "modRevision", value: 4n } },
      ],
      success: [{ request: { case: "requestPut", value: { key: b, value: bytes("3") } } }],
    },
    { succeeded: true, responses: [{ response: { case: "responsePut" } }] },
  ),
  call(
    KV.method.deleteRange,
    { key: b, prevKv: true },
    { deleted: 1n, prevKvs: [{ key: b, modRevision: 5n }] },
  ),
  call(Maintenance.method.hashKV, { revision: 4n }, { hashRevision: 4n, compactRevision: -1n }),
  call(KV.method.compact, { revision: 5n }),
  call(Maintenance.method.hashKV, {}, { hashRevision: 6n, compactRevision: 5n }),
  call(Maintenance.method.hash, {}, { hash: expect.any(Number) }),
  stream(
    Watch.method.watch,
    { requestUnion: { case: "createRequest", value: { key: a } } },
    { watchId: 0n, created: true, canceled: false },
  ),

  call(Lease.method.leaseGrant, { ID: LEASE, TTL: 60n }, { ID: LEASE, TTL: 60n, error: "" }),
  call(KV.method.put, { key: a, lease: LEASE }),
  stream(Lease.method.leaseKeepAlive, { ID: LEASE }, { ID: LEASE, TTL: 60n }),
  call(
    Lease.method.leaseTimeToLive,
    { ID: LEASE, keys: true },
    { ID: LEASE, TTL: 60n, grantedTTL: 60n, keys: [a] },
  ),
  call(Lease.method.leaseLeases, {}, { leases: [{ ID: LEASE }] }),

  call(Lock.method.lock, { name: job, lease: LEASE }, { key: bytes("job/7") }),
  call(Lock.method.unlock, { key: bytes("job/7") }),
  call(Election.method.campaign, { name: boss, lease: LEASE, value: bytes("me") }, { leader }),
  call(Election.method.leader, { name: boss }, { kv: { key: leader.key, value: bytes("me") } }),
  call(Election.method.proclaim, { leader, value: bytes("still me") }),
  stream(Election.method.observe, { name: boss }, { kv: { key: leader.key, value: bytes("still me") } }),
  call(Election.method.resign, { leader }),
  call(Lease.method.leaseRevoke, { ID: LEASE }),

  call(auth.authStatus, {}, { enabled: false, authRevision: 0n }),
  call(auth.userAdd, { name: "root", password: "any" }),
  call(auth.userAdd, { name: "ann", options: { noPassword: true } }),
  call(auth.roleAdd, { name: "reader" }),
  call(auth.roleGrantPermission, { name: "reader", perm }),
  call(auth.roleGet, { role: "reader" }, { perm: [perm] }),
  call(auth.roleList, {}, { roles: ["reader"] }),
  call(auth.userGrantRole, { user: "ann", role: "reader" }),
  call(auth.userGet, { name: "ann" }, { roles: ["reader"] }),
  call(auth.userList, {}, { users: ["ann", "root"] }),
  call(auth.userChangePassword, { name: "ann", password: "any" }),
  call(auth.userGrantRole, { user: "root", role: "root" }),
  call(auth.authEnable, {}),
  call(auth.authStatus, {}, { enabled: true, authRevision: 8n }),
  call(
    auth.authenticate,
    { name: "ann", password: "any" },
    { token: expect.stringMatching(/^[\w-]+\.[\w-]+$/) },
  ),
  call(auth.roleRevokePermission, { role: "reader", key: a, rangeEnd: b }),
  call(auth.roleGet, { role: "reader" }, { perm: [] }),
  call(auth.userRevokeRole, { name: "ann", role: "reader" }),
  call(auth.userGet, { name: "ann" }, { roles: [] }),
  call(auth.roleDelete, { role: "reader" }),
  call(auth.roleList, {}, { roles: [] }),
  call(auth.userDelete, { name: "ann" }),
  call(auth.userList, {}, { users: ["root"] }),
  call(auth.authDisable, {}),

  call(Maintenance.method.alarm, {}, { alarms: [] }),
  call(Maintenance.method.status, {}, { leader: 1n, isLearner: false }),
  call(Maintenance.method.moveLeader, { targetID: 1n }),
  call(Maintenance.method.defragment, {}),
  stream(Maintenance.method.snapshot, {}, { blob: expect.any(Uint8Array) }),
  call(
    Cluster.method.memberList,
    { linearizable: true },
    { members: [{ ID: 1n, name: "node-1", isLearner: false, peerURLs: [expect.stringMatching(/^http:/)] }] },
  ),
];

/** The id of clusters named `test`. It must never change, because programs use it to detect a different cluster. */
const CLUSTER_ID = 0x9f86d081884c7d65n;
/** These responses have no header, as in etcd. */
const HEADLESS: readonly DescMethod[] = [
  KV.method.rangeStream,
  Maintenance.method.moveLeader,
  Maintenance.method.defragment,
];
/** These calls need more than one node, or are not implemented. */
const ELSEWHERE: readonly DescMethod[] = [
  Cluster.method.memberAdd,
  Cluster.method.memberPromote,
  Cluster.method.memberUpdate,
  Cluster.method.memberRemove,
  Maintenance.method.downgrade,
];

test("every etcd method is listed", () => {
  const services = [KV, Watch, Lease, Lock, Election, Auth, Maintenance, Cluster];
  const all = services.flatMap(({ methods }): readonly DescMethod[] => methods);
  const known = [...STEPS.map(({ method }) => method), ...ELSEWHERE];
  expect(all.filter((method) => !known.includes(method)).map(String)).toEqual([]);
});

/** Mocks password hashing, which is deliberately slow. */
function startNode() {
  const verify = vi.spyOn(Passwords.prototype, "verify").mockResolvedValue(true);
  const hash = vi.spyOn(Passwords.prototype, "hash").mockResolvedValue("a hash");
  onTestFinished(() => {
    verify.mockRestore();
    hash.mockRestore();
  });
  return startMemoryNode(onTestFinished);
}

test("every response has the expected body, member id, term and revision", async () => {
  const { transport, parts } = await startNode();
  const { machine, node } = parts;
  for (const { method, send, expected } of STEPS) {
    const actual = await send(transport);
    const revision = method.parent === Cluster ? 0n : machine.revision;
    const header = { memberId: 1n, raftTerm: node.term, revision, clusterId: CLUSTER_ID };
    const isHeadless = HEADLESS.includes(method);
    expect([method.name, actual]).toMatchObject([
      method.name,
      isHeadless ? expected : { ...expected, header },
    ]);
    if (isHeadless) expect([method.name, actual]).not.toHaveProperty("[1].header");
  }
});

/** The command format that introduced each command. Members on an older format would ignore a command that the others apply. */
const KNOWN_SINCE: Readonly<Record<string, number>> = {
  set: 1,
  delete: 1,
  grantLease: 1,
  revokeLease: 1,
  etcdTxn: 3,
  compact: 3,
  auth: 3,
};

test("every write requires the command format that introduced its command", async () => {
  const { transport, parts } = await startNode();
  const proposed = vi.spyOn(parts.writer, "propose");
  for (const { send } of STEPS) await send(transport);
  const proposals = proposed.mock.calls.map(([command, , format = 1]) => {
    const { case: kind = "" } = fromBinary(KvCommandSchema, command).command;
    return [kind, format] as const;
  });
  expect(proposals).toEqual(proposals.map(([kind]) => [kind, KNOWN_SINCE[kind]]));
  expect(Object.fromEntries(proposals)).toEqual(KNOWN_SINCE);
});

test("every proposal and read index carries the call's deadline", async () => {
  const { transport, parts } = await startNode();
  const [proposed, confirmed] = [vi.spyOn(parts.node, "propose"), vi.spyOn(parts.node, "readIndex")];
  for (const { method, send } of STEPS) {
    proposed.mockClear();
    confirmed.mockClear();
    await send(transport);
    // A login key is created for all callers that wait for it, not for one call.
    const proposals = method === auth.authenticate ? [] : proposed.mock.calls.map(([, options]) => options);
    for (const options of [...proposals, ...confirmed.mock.calls.map(([options]) => options)]) {
      expect(options?.deadlineMs, `the deadline of ${method.name}`).toBeDefined();
    }
  }
});

/** These calls are forwarded to the leader unchanged. */
const WRITES: readonly DescMethod[] = [
  KV.method.put,
  KV.method.txn,
  KV.method.deleteRange,
  KV.method.compact,
  Lock.method.unlock,
  Lease.method.leaseGrant,
  Lease.method.leaseRevoke,
  Maintenance.method.moveLeader,
  Election.method.proclaim,
  Election.method.resign,
  ...Auth.methods.filter(({ name }) => /Add|Delete|Grant|Revoke|Change|able$/.test(name)),
];

test("a write's response has its own revision, even from a lagging follower", async () => {
  const { transport: leader, parts } = await startNode();
  const follower = followerOf(leader, (await startMemoryNode(onTestFinished)).parts);
  for (const { method, send } of STEPS) {
    const changesKeys = WRITES.includes(method) && method.parent !== Auth && method.parent !== Maintenance;
    const actual = await send(changesKeys ? follower : leader);
    const header = { revision: parts.machine.revision };
    if (changesKeys) expect.soft(actual, method.name).toMatchObject({ header });
  }
});

test("writes applied in one batch each report their own revision", async () => {
  const kv = createClient(KV, (await startMemoryNode(onTestFinished)).transport);
  await kv.put({ key: job });
  const keys = ["a", "b", "c", "d"].map(bytes);
  // With `prevKv`, a put is a transaction.
  const responses = await Promise.all(keys.map((key, at) => kv.put({ key, prevKv: at % 2 === 1 })));
  const { kvs } = await kv.range({ key: a, rangeEnd: job });
  expect(responses.map(({ header }) => header?.revision)).toEqual(kvs.map(({ modRevision }) => modRevision));
});

test("a forwarded write is not retried after a lost response, as it has no write id", async () => {
  const { transport: leader, parts } = await startNode();
  let sent = 0;
  const unary: Transport["unary"] = async (...actual) => {
    sent += 1;
    await leader.unary(...actual);
    throw new ConnectError("the connection broke", Code.Unavailable);
  };
  const follower = followerOf({ ...leader, unary }, parts);
  const tried = new Set<DescMethod>();
  for (const { method, send } of STEPS) {
    if (!WRITES.includes(method)) {
      await send(leader);
      continue;
    }
    sent = 0;
    const problem = await send(follower).then(() => "done", ConnectError.from);
    expect([method.name, problem, sent]).toMatchObject([method.name, { code: Code.Unavailable }, 1]);
    tried.add(method);
  }
  expect([...tried]).toHaveLength(new Set(WRITES).size);
});

/** Only the leader tracks lease times and checks passwords. */
const LEADER_ONLY: readonly DescMethod[] = [
  Lease.method.leaseKeepAlive,
  Lease.method.leaseTimeToLive,
  Auth.method.authenticate,
];

test("a follower forwards lease renewals, TTL queries and logins to the leader", async () => {
  const { transport: leader } = await startNode();
  const follower = followerOf(leader, (await startMemoryNode(onTestFinished)).parts);
  for (const { method, send, expected } of STEPS) {
    const actual = await send(LEADER_ONLY.includes(method) ? follower : leader);
    expect(actual, method.name).toMatchObject(expected);
  }
});

/** These calls report on the node itself, so they need no other node. */
const NODE_LOCAL: readonly DescMethod[] = [Maintenance.method.status, Maintenance.method.alarm];

test("reads of users, leases, elections and members are linearizable, but status is local", async () => {
  const { transport, parts } = await startNode();
  const { authStatus, userGet, userList, roleGet, roleList } = auth;
  const confirmed: readonly DescMethod[] = [
    authStatus,
    userGet,
    userList,
    roleGet,
    roleList,
    Election.method.leader,
    Election.method.observe,
    Cluster.method.memberList,
    Lease.method.leaseLeases,
    KV.method.rangeStream,
  ];
  const confirmations = vi.spyOn(parts.node, "readIndex");
  for (const { method, send } of STEPS) {
    confirmations.mockClear();
    await send(transport);
    if (confirmed.includes(method)) expect(confirmations, method.name).toHaveBeenCalled();
    if (NODE_LOCAL.includes(method)) expect(confirmations, method.name).not.toHaveBeenCalled();
  }
});

test("a stopping node rejects calls with etcd's error, so that clients fail over", async () => {
  const { transport, parts } = await startNode();
  await parts.calls.drain(0);
  const { memberAdd, memberPromote, memberUpdate, memberRemove } = Cluster.method;
  const peerURLs = ["http://h:2"];
  const changes = [
    call(memberAdd, { peerURLs, isLearner: true }),
    call(memberPromote, { ID: 2n }),
    call(memberUpdate, { ID: 2n, peerURLs }),
    call(memberRemove, { ID: 2n }),
  ];
  for (const { method, send } of [...STEPS, ...changes]) {
    if (NODE_LOCAL.includes(method)) continue;
    await expect(send(transport), method.name).rejects.toMatchObject({
      code: Code.Unavailable,
      rawMessage: "etcdserver: server stopped",
    });
  }
});

test("writes that free space or manage users are accepted when space is low", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const { compact, deleteRange, put, txn } = KV.method;
  const { leaseGrant, leaseRevoke } = Lease.method;
  const writing = { request: { case: "requestPut", value: { key: a } } } as const;
  const removal = { request: { case: "requestDeleteRange", value: { key: a } } } as const;
  const proposed = vi.spyOn(parts.node, "propose");
  /** Each write, and whether it is essential. */
  const writes: readonly (readonly [Step, boolean])[] = [
    [call(put, { key: a }), false],
    [call(put, { key: a, prevKv: true }), false],
    [call(txn, { success: [removal], failure: [writing] }), false],
    [call(txn, { success: [{ request: { case: "requestTxn", value: { success: [writing] } } }] }), false],
    [call(put, { key: a }), false],
    [call(deleteRange, { key: a }), true],
    [call(txn, { success: [removal] }), true],
    [call(compact, { revision: 3n }), true],
    [call(leaseGrant, { ID: LEASE, TTL: 60n }), false],
    [call(leaseRevoke, { ID: LEASE }), true],
    [call(auth.userAdd, { name: "root", options: { noPassword: true } }), true],
  ];
  // A new store first writes a key of its own.
  await call(put, { key: b }).send(transport);
  for (const [at, [{ method, send }, isEssential]] of writes.entries()) {
    proposed.mockClear();
    await send(transport);
    const essentials = proposed.mock.calls.map(([, options]) => options?.essential === true);
    expect([at, method.name, essentials]).toEqual([at, method.name, [isEssential]]);
  }
});
