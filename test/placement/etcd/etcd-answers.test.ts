// Every call of etcd's API, once, as it succeeds: what is answered, who says so, and of which revision.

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
import { KvCommandSchema } from "../../../src/gen/records_pb.js";
import { Passwords } from "../../../src/placement/users/passwords.js";
import { callUnary } from "../../../src/services/unary.js";
import { startMemoryNode } from "../memory-node.js";
import { followerOf } from "./follower.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));

interface Step {
  readonly method: DescMethod;
  /** Resolves with the answer, or the first of them. */
  readonly ask: (transport: Transport) => Promise<unknown>;
  /** Beside the header. */
  readonly answer: object;
}

function call<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  answer: object = {},
): Step {
  return { method, ask: (transport) => callUnary(transport, method, request, {}), answer };
}

function stream<I extends DescMessage, O extends DescMessage>(
  method: DescMethodStreaming<I, O>,
  request: MessageInitShape<I>,
  answer: object,
): Step {
  const ask = async (transport: Transport) => {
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
  return { method, ask, answer };
}

const [a, b, job, boss] = [bytes("a"), bytes("b"), bytes("job"), bytes("boss")];
const LEASE = 7n;
const leader = { name: boss, key: bytes("boss/7"), rev: 10n, lease: LEASE };
const perm = { key: a, rangeEnd: b, permType: Permission_Type.READ };
const auth = Auth.method;

/** In this order: each finds what those before it have left. */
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

/** Of clusters that are called `test`, for ever: programs notice by it that they are at another one. */
const CLUSTER_ID = 0x9f86d081884c7d65n;
/** As in etcd. */
const HEADLESS: readonly DescMethod[] = [
  KV.method.rangeStream,
  Maintenance.method.moveLeader,
  Maintenance.method.defragment,
];
/** It takes more than one node, or is not there. */
const ELSEWHERE: readonly DescMethod[] = [
  ...[Cluster.method.memberAdd, Cluster.method.memberPromote, Cluster.method.memberUpdate],
  ...[Cluster.method.memberRemove, Maintenance.method.downgrade],
];

test("every call is among these", () => {
  const services = [KV, Watch, Lease, Lock, Election, Auth, Maintenance, Cluster];
  const all = services.flatMap(({ methods }): readonly DescMethod[] => methods);
  const known = [...STEPS.map(({ method }) => method), ...ELSEWHERE];
  expect(all.filter((method) => !known.includes(method)).map(String)).toEqual([]);
});

/** Passwords take their time on purpose, but not here. */
function startNode() {
  const isRight = vi.spyOn(Passwords.prototype, "isRight").mockResolvedValue(true);
  const hash = vi.spyOn(Passwords.prototype, "hash").mockResolvedValue("a hash");
  onTestFinished(() => {
    isRight.mockRestore();
    hash.mockRestore();
  });
  return startMemoryNode(onTestFinished);
}

test("each answers what was asked, and says which node speaks, in which term, and how far the store is", async () => {
  const { transport, parts } = await startNode();
  const { machine, node } = parts;
  for (const { method, ask, answer } of STEPS) {
    const given = await ask(transport);
    const revision = method.parent === Cluster ? 0n : machine.revision;
    const header = { memberId: 1n, raftTerm: node.term, revision, clusterId: CLUSTER_ID };
    const isHeadless = HEADLESS.includes(method);
    expect([method.name, given]).toMatchObject([method.name, isHeadless ? answer : { ...answer, header }]);
    if (isHeadless) expect([method.name, given]).not.toHaveProperty("[1].header");
  }
});

/** From which format of commands on members know one: those that do not would do nothing where others do something. */
const KNOWN_SINCE: Readonly<Record<string, number>> = {
  set: 1,
  delete: 1,
  grantLease: 1,
  revokeLease: 1,
  etcdTxn: 3,
  compact: 3,
  auth: 3,
};

test("nothing is written before all members can read it, whichever call does", async () => {
  const { transport, parts } = await startNode();
  const proposed = vi.spyOn(parts.writer, "propose");
  for (const { ask } of STEPS) await ask(transport);
  const asked = proposed.mock.calls.map(([command, , format = 1]) => {
    const { case: kind = "" } = fromBinary(KvCommandSchema, command).command;
    return [kind, format] as const;
  });
  expect(asked).toEqual(asked.map(([kind]) => [kind, KNOWN_SINCE[kind]]));
  expect(Object.fromEntries(asked)).toEqual(KNOWN_SINCE);
});

test("whatever a call has the node wait for ends with the call's deadline", async () => {
  const { transport, parts } = await startNode();
  const [proposed, confirmed] = [vi.spyOn(parts.node, "propose"), vi.spyOn(parts.node, "readIndex")];
  for (const { method, ask } of STEPS) {
    proposed.mockClear();
    confirmed.mockClear();
    await ask(transport);
    // A key for logins is made for all who wait for it.
    const proposals = method === auth.authenticate ? [] : proposed.mock.calls.map(([, options]) => options);
    for (const options of [...proposals, ...confirmed.mock.calls.map(([options]) => options)]) {
      expect(options?.deadlineMs, `the deadline of ${method.name}`).toBeDefined();
    }
  }
});

/** Each is sent on to the leader as it is. */
const WRITES: readonly DescMethod[] = [
  ...[KV.method.put, KV.method.txn, KV.method.deleteRange, KV.method.compact, Lock.method.unlock],
  ...[Lease.method.leaseGrant, Lease.method.leaseRevoke, Maintenance.method.moveLeader],
  ...[Election.method.proclaim, Election.method.resign],
  ...Auth.methods.filter(({ name }) => /Add|Delete|Grant|Revoke|Change|able$/.test(name)),
];

test("a write is answered with its own revision, also by a node that has not applied it yet", async () => {
  const { transport: leader, parts } = await startNode();
  const follower = followerOf(leader, (await startMemoryNode(onTestFinished)).parts);
  for (const { method, ask } of STEPS) {
    const changesKeys = WRITES.includes(method) && method.parent !== Auth && method.parent !== Maintenance;
    const given = await ask(changesKeys ? follower : leader);
    const header = { revision: parts.machine.revision };
    if (changesKeys) expect.soft(given, method.name).toMatchObject({ header });
  }
});

test("writes that are applied together are each answered with their own revision", async () => {
  const kv = createClient(KV, (await startMemoryNode(onTestFinished)).transport);
  await kv.put({ key: job });
  const keys = ["a", "b", "c", "d"].map(bytes);
  // With `prevKv`, a put is a transaction.
  const answers = await Promise.all(keys.map((key, at) => kv.put({ key, prevKv: at % 2 === 1 })));
  const { kvs } = await kv.range({ key: a, rangeEnd: job });
  expect(answers.map(({ header }) => header?.revision)).toEqual(kvs.map(({ modRevision }) => modRevision));
});

test("a write whose answer was lost is not sent again: etcd's clients give theirs no numbers", async () => {
  const { transport: leader, parts } = await startNode();
  let sent = 0;
  const unary: Transport["unary"] = async (...given) => {
    sent += 1;
    await leader.unary(...given);
    throw new ConnectError("the connection broke", Code.Unavailable);
  };
  const follower = followerOf({ ...leader, unary }, parts);
  const tried = new Set<DescMethod>();
  for (const { method, ask } of STEPS) {
    if (!WRITES.includes(method)) {
      await ask(leader);
      continue;
    }
    sent = 0;
    const problem = await ask(follower).then(() => "done", ConnectError.from);
    expect([method.name, problem, sent]).toMatchObject([method.name, { code: Code.Unavailable }, 1]);
    tried.add(method);
  }
  expect([...tried]).toHaveLength(new Set(WRITES).size);
});

/** Only the leader knows the time of leases, and checks passwords. */
const OF_THE_LEADER: readonly DescMethod[] = [
  ...[Lease.method.leaseKeepAlive, Lease.method.leaseTimeToLive],
  Auth.method.authenticate,
];

test("what only the leader knows is answered the same by a node that knows nothing", async () => {
  const { transport: leader } = await startNode();
  const follower = followerOf(leader, (await startMemoryNode(onTestFinished)).parts);
  for (const { method, ask, answer } of STEPS) {
    const given = await ask(OF_THE_LEADER.includes(method) ? follower : leader);
    expect(given, method.name).toMatchObject(answer);
  }
});

/** They tell how the asked node is, and so need no other. */
const OF_THE_NODE: readonly DescMethod[] = [Maintenance.method.status, Maintenance.method.alarm];

test("what is read of users, leases, leaders and members is read when the leader has confirmed it; how a node is, at once", async () => {
  const { transport, parts } = await startNode();
  const { authStatus, userGet, userList, roleGet, roleList } = auth;
  const confirmed: readonly DescMethod[] = [
    ...[authStatus, userGet, userList, roleGet, roleList],
    ...[Election.method.leader, Election.method.observe, Cluster.method.memberList],
    Lease.method.leaseLeases,
    KV.method.rangeStream,
  ];
  const confirmations = vi.spyOn(parts.node, "readIndex");
  for (const { method, ask } of STEPS) {
    confirmations.mockClear();
    await ask(transport);
    if (confirmed.includes(method)) expect(confirmations, method.name).toHaveBeenCalled();
    if (OF_THE_NODE.includes(method)) expect(confirmations, method.name).not.toHaveBeenCalled();
  }
});

test("a node that stops refuses every call in etcd's words, by which clients go on at another one", async () => {
  const { transport, parts } = await startNode();
  await parts.calls.drain(0);
  const { memberAdd, memberPromote, memberUpdate, memberRemove } = Cluster.method;
  const peerURLs = ["http://h:2"];
  const changes = [
    ...[call(memberAdd, { peerURLs, isLearner: true }), call(memberPromote, { ID: 2n })],
    ...[call(memberUpdate, { ID: 2n, peerURLs }), call(memberRemove, { ID: 2n })],
  ];
  for (const { method, ask } of [...STEPS, ...changes]) {
    if (OF_THE_NODE.includes(method)) continue;
    await expect(ask(transport), method.name).rejects.toMatchObject({
      code: Code.Unavailable,
      rawMessage: "etcdserver: server stopped",
    });
  }
});

test("what only makes room is taken while space is short, and so is whatever users need to get in", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const { compact, deleteRange, put, txn } = KV.method;
  const { leaseGrant, leaseRevoke } = Lease.method;
  const writing = { request: { case: "requestPut", value: { key: a } } } as const;
  const removal = { request: { case: "requestDeleteRange", value: { key: a } } } as const;
  const proposed = vi.spyOn(parts.node, "propose");
  /** Each with whether it is essential. */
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
  // A new store begins with a key of its own.
  await call(put, { key: b }).ask(transport);
  for (const [at, [{ method, ask }, isEssential]] of writes.entries()) {
    proposed.mockClear();
    await ask(transport);
    const told = proposed.mock.calls.map(([, options]) => options?.essential === true);
    expect([at, method.name, told]).toEqual([at, method.name, [isEssential]]);
  }
});
