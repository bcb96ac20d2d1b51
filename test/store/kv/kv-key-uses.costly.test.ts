// The keys that each call reads and writes, by which restricted tokens and users are authorized. Revealing anything about a key
// is a read, and controlling it is a write, both alone and in a transaction. Also makes each call with overlong keys.

import {
  create,
  type DescMessage,
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  type Message,
  type MessageInitShape,
} from "@bufbuild/protobuf";
import {
  Code,
  ConnectError,
  createClient,
  createRouterTransport,
  type Interceptor,
  type Transport,
} from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { Election } from "../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../src/gen/etcd/lock_pb.js";
import {
  Cluster,
  Compare_CompareTarget,
  KV,
  Lease,
  Maintenance,
  type RequestOp,
  RequestOpSchema,
  Watch,
} from "../../../src/gen/etcd/rpc_pb.js";
import { KvService, type TxnOperation, TxnOperationSchema } from "../../../src/gen/raftnode/kv_pb.js";
import type { RoutedNode } from "../../../src/raft/routing/leader-router.js";
import { callUnary } from "../../../src/rpc/dialing/unary.js";
import { tokenLimits } from "../../../src/server/services/access/key-limits.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import type { EtcdParts } from "../../../src/store/etcd/etcd-parts.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { kvKeyUses, type SpanUse } from "../../../src/store/kv/kv-key-uses.js";
import { LeaseKeys } from "../../../src/store/kv/metadata/lease-keys.js";
import { kvRoutes } from "../../../src/store/kv/service/kv-service.js";
import { propertyRuns } from "../../support/property.js";
import { soon, startMemoryNode } from "../memory-node.js";

const LEASE = 7n;
const lease = {
  id: LEASE,
  ttlMs: 1_000,
  keys: new LeaseKeys().add("held/1").add("held/2"),
  isRestored: false,
  grantedIndex: 0n,
  checkpointMs: undefined,
};
const usesOf = kvKeyUses({ get: (id) => (id === LEASE ? lease : undefined) });
/** The uses of a call that revokes a lease, renews it or attaches a key to it. */
const HOLDS = ["write", "write held/1", "write held/2"];
const bytes = (text: string) => Buffer.from(text);

type Case = readonly [request: Record<string, unknown>, uses: readonly string[]];

const make = (schema: DescMessage, init: Record<string, unknown>): Message => create(schema, init);

function shown(method: DescMethod, request: Message): readonly string[] | undefined {
  return usesOf(method, request)
    ?.flatMap(({ isWrite, span, leasedKeys }) =>
      [...(leasedKeys ?? [span?.key ?? (span && `${span.start}..${span.end ?? ""}`)])].map((keys) =>
        [isWrite ? "write" : "read", ...(keys === undefined ? [] : [keys])].join(" "),
      ),
    )
    .sort();
}

/** Types the rows of a table as arguments of `create`. */
const of = <D extends DescMessage>(_: D, ...cases: readonly (readonly [MessageInitShape<D>, string[]])[]) =>
  cases;

const own = KvService.method;
const prefix = { range: { case: "prefix", value: "a/" } } as const;
const interval = { range: { case: "interval", value: { start: "a", end: "c" } } } as const;
const etcdRange = { key: bytes("a"), rangeEnd: bytes("c") };
const place = { name: bytes("n"), key: bytes("n/1") };

/** Operations that have the same uses as a request and as a step of a transaction. */
const OWN_OPERATIONS = {
  set: of(
    own.set.input,
    [{ key: "k" }, ["write k"]],
    [{ key: "k", leaseId: LEASE }, ["write k", ...HOLDS]],
    [{ key: "k", leaseId: 8n }, ["write k", "write"]],
  ),
  delete: of(own.delete.input, [{ key: "k" }, ["write k"]]),
  get: of(own.get.input, [{ key: "k" }, ["read k"]]),
  range: of(
    own.range.input,
    [{ range: prefix }, ["read a/..a0"]],
    [{ range: interval }, ["read a..c"]],
    [{ range: prefix, keysOnly: true }, ["read a/..a0"]],
  ),
  deleteRange: of(
    own.deleteRange.input,
    [{ range: prefix }, ["write a/..a0"]],
    [{ range: interval, previousEntries: true }, ["write a..c", "read a..c"]],
  ),
} satisfies Record<NonNullable<TxnOperation["operation"]["case"]>, readonly Case[]>;

const ETCD_OPERATIONS = {
  requestRange: of(
    KV.method.range.input,
    [{ key: bytes("k") }, ["read k"]],
    [etcdRange, ["read a..c"]],
    [{ key: bytes("a"), rangeEnd: Buffer.of(0) }, ["read a.."]],
    [{ ...etcdRange, countOnly: true }, ["read a..c"]],
  ),
  requestPut: of(
    KV.method.put.input,
    [{ key: bytes("k") }, ["write k"]],
    [{ key: bytes("k"), prevKv: true }, ["write k", "read k"]],
    [{ key: bytes("k"), lease: LEASE }, ["write k", ...HOLDS]],
  ),
  requestDeleteRange: of(
    KV.method.deleteRange.input,
    [{ key: bytes("k") }, ["write k"]],
    [{ ...etcdRange, prevKv: true }, ["write a..c", "read a..c"]],
  ),
  requestTxn: of(
    KV.method.txn.input,
    [{ compare: [{ key: bytes("k"), target: Compare_CompareTarget.LEASE }] }, ["read k"]],
    [{ compare: [etcdRange, { key: bytes("k") }] }, ["read a..c", "read k"]],
  ),
} satisfies Record<NonNullable<RequestOp["request"]["case"]>, readonly Case[]>;

/** Every call that reads or changes keys, by name. */
const CALLS: Readonly<Record<string, readonly Case[]>> = {
  "KvService/Get": OWN_OPERATIONS.get,
  "KvService/Exists": of(
    own.exists.input,
    [{ key: "k" }, ["read k"]],
    [{ key: "k", revisionOnly: true }, []],
  ),
  "KvService/Range": OWN_OPERATIONS.range,
  "KvService/Watch": of(own.watch.input, [{ range: prefix }, ["read a/..a0"]]),
  "KvService/Set": [
    ...OWN_OPERATIONS.set,
    // The outcome of a condition reveals the key's state.
    ...of(
      own.set.input,
      [{ key: "k", condition: { case: "ifAbsent", value: true } }, ["write k", "read k"]],
      [{ key: "k", condition: { case: "ifModRevision", value: 0n } }, ["write k", "read k"]],
    ),
  ],
  "KvService/Delete": [
    ...OWN_OPERATIONS.delete,
    ...of(own.delete.input, [{ key: "k", ifModRevision: 0n }, ["write k", "read k"]]),
  ],
  "KvService/DeleteRange": [
    ...OWN_OPERATIONS.deleteRange,
    ...of(own.deleteRange.input, [{ range: prefix, ifUnchangedSince: 0n }, ["write a/..a0", "read a/..a0"]]),
  ],
  "KvService/Txn": of(own.txn.input, [{ compare: [{ key: "j" }, { key: "k" }] }, ["read j", "read k"]]),
  "KvService/GrantLease": of(own.grantLease.input, [{ ttlMs: 1_000 }, ["write"]]),
  "KvService/KeepLease": of(own.keepLease.input, [{ leaseId: LEASE }, HOLDS]),
  "KvService/RevokeLease": of(own.revokeLease.input, [{ leaseId: LEASE }, HOLDS]),
  "KvService/Leases": of(own.leases.input, [{}, ["read .."]]),

  "KV/Range": ETCD_OPERATIONS.requestRange,
  "KV/RangeStream": ETCD_OPERATIONS.requestRange,
  "KV/Put": ETCD_OPERATIONS.requestPut,
  "KV/DeleteRange": ETCD_OPERATIONS.requestDeleteRange,
  "KV/Txn": ETCD_OPERATIONS.requestTxn,
  "Watch/Watch": of(
    Watch.method.watch.input,
    [{ requestUnion: { case: "createRequest", value: etcdRange } }, ["read a..c"]],
    [{ requestUnion: { case: "cancelRequest", value: { watchId: 1n } } }, []],
    [{ requestUnion: { case: "progressRequest", value: {} } }, []],
  ),
  "Lease/LeaseGrant": of(Lease.method.leaseGrant.input, [{ TTL: 1n }, ["write"]]),
  "Lease/LeaseRevoke": of(Lease.method.leaseRevoke.input, [{ ID: LEASE }, HOLDS]),
  "Lease/LeaseKeepAlive": of(Lease.method.leaseKeepAlive.input, [{ ID: LEASE }, HOLDS]),
  "Lease/LeaseTimeToLive": of(
    Lease.method.leaseTimeToLive.input,
    [{ ID: LEASE, keys: true }, ["read held/1", "read held/2"]],
    [{ ID: LEASE }, []],
  ),
  "Lease/LeaseLeases": of(Lease.method.leaseLeases.input, [{}, []]),
  "Lock/Lock": of(
    Lock.method.lock.input,
    [{ name: bytes("n") }, ["read n/..n0", "write n/..n0"]],
    [{ name: bytes("n"), lease: LEASE }, ["read n/..n0", "write n/..n0", ...HOLDS]],
  ),
  "Lock/Unlock": of(Lock.method.unlock.input, [{ key: bytes("n/1") }, ["write n/1"]]),
  "Election/Campaign": of(Election.method.campaign.input, [
    { name: bytes("n"), lease: LEASE },
    ["read n/..n0", "write n/..n0", ...HOLDS],
  ]),
  "Election/Proclaim": of(Election.method.proclaim.input, [
    { leader: { ...place, lease: LEASE } },
    ["read n/1", "write n/1", ...HOLDS],
  ]),
  "Election/Leader": of(Election.method.leader.input, [{ name: bytes("n") }, ["read n/..n0"]]),
  "Election/Observe": of(Election.method.observe.input, [{ name: bytes("n") }, ["read n/..n0"]]),
  "Election/Resign": of(Election.method.resign.input, [
    { leader: { ...place, lease: LEASE } },
    ["read n/1", "write n/1", ...HOLDS],
  ]),
};

/** Each operation, as part of a transaction. */
const ETCD_TXNS = Object.entries(ETCD_OPERATIONS).flatMap(([kind, cases]) =>
  cases.map(([value]): Case => [{ success: [{ request: { case: kind, value } }] }, []]),
);

/** Pads every key, bound and name. The cases contain no other strings or bytes. */
function lengthened<T>(part: T, length: number, filling: Buffer): T;
function lengthened(part: unknown, length: number, filling: Buffer): unknown {
  if (typeof part === "string") return part.padEnd(length, filling.toString());
  if (part instanceof Uint8Array) {
    const isOpen = part.length === 1 && part[0] === 0;
    return isOpen ? part : Buffer.concat([part, Buffer.alloc(length - part.length, filling)]);
  }
  if (Array.isArray(part)) return part.map((one) => lengthened(one, length, filling));
  if (typeof part !== "object" || part === null) return part;
  return Object.fromEntries(
    Object.entries(part).map(([name, one]) => [
      name,
      name === "case" || name.startsWith("$") ? one : lengthened(one, length, filling),
    ]),
  );
}

const METHODS = new Map(
  [KvService, KV, Watch, Lease, Lock, Election]
    .flatMap((service): readonly DescMethod[] => service.methods)
    // Compaction removes the history of all keys, so restricted callers may not use it.
    .filter((method) => method !== KV.method.compact)
    .map((method) => [`${method.parent.name}/${method.name}`, method]),
);

test("the table covers every call", () => {
  expect(Object.keys(CALLS).sort()).toEqual([...METHODS.keys()].sort());
});

test.each([...METHODS])("%s is authorized by all keys that it reads or writes", (name, method) => {
  for (const [request, uses] of CALLS[name] ?? []) {
    expect([request, shown(method, make(method.input, request))]).toEqual([request, [...uses].sort()]);
  }
});

test("a call's permissions cover every step that is forwarded to the leader", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  const { clock, machine, node } = parts;
  const usesInStore = kvKeyUses(machine.leases);
  let given: readonly SpanUse[] = [];
  const refused: string[] = [];
  const steps = new Set<string>();
  const recordUses: Interceptor = (next) => (request) => {
    const { name } = request.method;
    steps.add(name);
    const uses = request.stream ? [] : (usesInStore(request.method, request.message) ?? []);
    if (!uses.every((use) => given.some((open) => covers(open, use)))) refused.push(name);
    return next(request);
  };
  const serve = (served: EtcdParts, interceptors: Interceptor[] = []) =>
    createRouterTransport(
      (router) => {
        for (const mount of [kvRoutes(served), etcdRoutes(served)]) mount(router);
      },
      { transport: { interceptors } },
    );
  const leader = serve(parts, [recordUses]);
  const follower: RoutedNode = {
    id: 2n,
    isLeader: false,
    leaderId: 1n,
    leaderAddress: "leader",
    readIndex: (options) => node.readIndex(options),
    on: () => () => {},
  };
  const dialer = { dial: () => leader, neverSent: () => false };
  const forwarding = serve({ ...parts, calls: new LeaderCalls({ node: follower, dialer, clock }) });

  for (const [name, method] of METHODS) {
    if (!isUnary(method)) continue;
    for (const [init] of CALLS[name] ?? []) {
      if (method.parent === Lock || method.parent === Election) {
        // Removes other holders, so that the call does not block, and grants the lease again in case an earlier call revoked it.
        await callUnary(transport, KV.method.deleteRange, { key: bytes("n/"), rangeEnd: bytes("n0") }, {});
        await callUnary(transport, Lease.method.leaseGrant, { ID: LEASE, TTL: 60n }, {}).catch(
          () => undefined,
        );
      }
      const request = make(method.input, init);
      given = usesInStore(method, request) ?? [];
      refused.length = 0;
      // Some calls are rejected because of the store's contents, but only after their steps have been recorded.
      await callUnary(forwarding, method, request, {}).catch(() => undefined);
      expect([name, init, refused]).toEqual([name, init, []]);
    }
  }
  expect([...steps]).toEqual(expect.arrayContaining(["Set", "Put", "Txn", "GrantLease", "DeleteRange"]));
});

test("long or binary keys and bounds never cause a crash or an internal error", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const [kv, leases] = [createClient(KV, transport), createClient(Lease, transport)];
  const failures: unknown[] = [];
  for (const [name, method] of METHODS) {
    const cases = [...(CALLS[name] ?? []), ...(method === KV.method.txn ? ETCD_TXNS : [])];
    for (const [init] of cases) {
      for (const [length, filling] of [
        [1_024, bytes("k")],
        [1_978, Buffer.of(0xff)],
        [4_097, bytes("\u{1f600}")],
      ] as const) {
        // Removes all holders, so that the call does not block, and grants the lease again in case an earlier call revoked it.
        await soon(kv.deleteRange({ key: Buffer.of(0), rangeEnd: Buffer.of(0) }));
        await soon(leases.leaseGrant({ ID: LEASE, TTL: 60n }).catch(() => {}));
        const request = make(method.input, lengthened(init, length, filling));
        const code = await codeOf(transport, method, request);
        if (code !== undefined && !REFUSALS.includes(code)) failures.push([name, init, length, Code[code]]);
      }
    }
  }
  expect(failures).toEqual([]);
});

const REFUSALS: readonly Code[] = [Code.InvalidArgument, Code.NotFound, Code.FailedPrecondition];

/** Returns the call's error code, or undefined if it succeeds or is still running. */
async function codeOf(transport: Transport, method: DescMethod, request: Message): Promise<Code | undefined> {
  const leaving = new AbortController();
  const requests = async function* () {
    yield request;
  };
  try {
    if (isUnary(method)) await soon(callUnary(transport, method, request, {}));
    if (!isStreaming(method)) return undefined;
    const responses = transport.stream(method, leaving.signal, undefined, {}, requests());
    await soon(responses.then(({ message }) => message[Symbol.asyncIterator]().next()));
    return undefined;
  } catch (error) {
    return ConnectError.from(error).code;
  } finally {
    leaving.abort();
  }
}

function isUnary(method: DescMethod): method is DescMethodUnary {
  return method.methodKind === "unary";
}

function isStreaming(method: DescMethod): method is DescMethodStreaming {
  return !isUnary(method);
}

/** Returns whether permission for the first use implies permission for the second. */
function covers(open: SpanUse, { span, leasedKeys, isWrite }: SpanUse): boolean {
  if (open.isWrite !== isWrite) return false;
  if (leasedKeys !== undefined)
    return open.leasedKeys === leasedKeys || leasedKeys.areWithin(open.span ? [open.span] : []);
  if (span === undefined) return true;
  if (open.span === undefined || Buffer.compare(open.span.start, span.start) > 0) return false;
  const { end } = open.span;
  return end === undefined || (span.end !== undefined && Buffer.compare(span.end, end) <= 0);
}

test("an operation needs the same permissions in any branch of any nested transaction", () => {
  const branches = (operation: Message) => [{ success: [operation] }, { failure: [operation] }];
  for (const [name, cases] of Object.entries(OWN_OPERATIONS)) {
    for (const [value, uses] of cases) {
      const operation = make(TxnOperationSchema, { operation: { case: name, value } });
      for (const txn of branches(operation)) {
        expect([name, shown(own.txn, make(own.txn.input, txn))]).toEqual([name, [...uses].sort()]);
      }
    }
  }
  const { txn } = KV.method;
  for (const [name, cases] of Object.entries(ETCD_OPERATIONS)) {
    for (const [value, uses] of cases) {
      const operation = make(RequestOpSchema, { request: { case: name, value } });
      for (const inner of branches(operation)) {
        const nested = make(RequestOpSchema, { request: { case: "requestTxn", value: inner } });
        for (const whole of [inner, ...branches(nested)]) {
          expect([name, shown(txn, make(txn.input, whole))]).toEqual([name, [...uses].sort()]);
        }
      }
    }
  }
});

test("a lease with a negative etcd id is authorized by its keys too", () => {
  const uses = kvKeyUses({ get: (id) => (id === 2n ** 64n - 1n ? lease : undefined) });
  const { leaseRevoke } = Lease.method;
  const keys = uses(leaseRevoke, create(leaseRevoke.input, { ID: -1n }))?.flatMap(({ leasedKeys = [] }) => [
    ...leasedKeys,
  ]);
  expect(keys).toEqual([...lease.keys]);
});

test("a token may use a lease whose keys are spread over its prefixes", () => {
  const request = create(own.keepLease.input, { leaseId: LEASE });
  const isAllowed = (...prefixes: string[]): boolean =>
    tokenLimits({ name: "t", sha256: "", roles: [], prefixes }, usesOf)?.refusal(own.keepLease, request) ===
    undefined;
  expect([isAllowed("held/"), isAllowed("held/2", "held/1"), isAllowed("held/1", "x")]).toEqual([
    true,
    true,
    false,
  ]);
});

test("of etcd's other calls, restricted callers may use only MemberList, Status, Alarm", () => {
  const others = [KV.method.compact, ...Cluster.methods, ...Maintenance.methods];
  const open = others.flatMap((method) => {
    const uses = shown(method, create(method.input));
    return uses === undefined ? [] : [[method.name, uses]];
  });
  expect(Object.fromEntries(open)).toEqual({ MemberList: [], Status: [], Alarm: [] });
});

test("a lock name is checked by its bytes, even if it is not UTF-8", () => {
  const [use] = usesOf(Lock.method.lock, create(Lock.method.lock.input, { name: Buffer.of(0xff) })) ?? [];
  expect(use?.span).toMatchObject({ start: Buffer.of(0xff, 0x2f), end: Buffer.of(0xff, 0x30) });
  expect(use?.isWithin("\ufffd")).toBe(false);
});

test("an etcd key is checked by its bytes in every call that names one", () => {
  const key = Buffer.of(0xff);
  for (const [method, init] of [
    [KV.method.put, { key }],
    [KV.method.range, { key }],
    [KV.method.deleteRange, { key }],
    [Lock.method.unlock, { key }],
    [Election.method.resign, { leader: { key } }],
  ] as const) {
    expect(usesOf(method, make(method.input, init))?.[0]?.span?.start, method.name).toEqual(key);
  }
});

test("a write that touches no key is within every prefix", () => {
  const [use] = usesOf(own.grantLease, create(own.grantLease.input)) ?? [];
  expect(use?.isWithin("mine/")).toBe(true);
});

test("a call is within a prefix only if every key that it may touch has that prefix", async () => {
  const letters = ["a", "b", "c", "d"];
  const keys = letters.flatMap((a) => [
    a,
    ...letters.flatMap((b) => [a + b, ...letters.map((c) => a + b + c)]),
  ]);
  const key = fc.constantFrom(...keys.filter((each) => each.length < 3 && !each.includes("d")));
  const end = fc.oneof(key, fc.constantFrom("", "\0"));
  await fc.assert(
    fc.property(key, end, fc.oneof(key, fc.constant("")), (from, to, within) => {
      fc.pre(to === "" || to === "\0" || from < to);
      const request = create(KV.method.range.input, { key: bytes(from), rangeEnd: bytes(to) });
      const concerned = keys.filter((each) =>
        to === "" ? each === from : each >= from && (to === "\0" || each < to),
      );
      const [use] = usesOf(KV.method.range, request) ?? [];
      expect(use?.isWithin(within)).toBe(concerned.every((each) => each.startsWith(within)));
    }),
    propertyRuns(150),
  );
});
