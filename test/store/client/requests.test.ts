// Checks that each client call sends everything that the caller specified, and nothing else.

import type { JsonObject } from "@bufbuild/protobuf";
import { describe, expect, test, vi } from "vitest";
import { GROUP_HEADER } from "../../../src/raft/transport/headers.js";
import { PlacementClient, type RequestOptions } from "../../../src/store/client/client.js";
import type { TxnCompare, TxnStep } from "../../../src/store/client/kv.js";
import { endOf, inOrder, LOST, type Script, scriptedClient } from "../../client/scripted-nodes.js";

const base64 = (text: string) => Buffer.from(text).toString("base64");
const NODE = "z:1";
const MEMBERS = [{ id: 2n, address: "h:2", learner: true }];
const SENT_MEMBERS = [{ id: "2", address: "h:2", learner: true }];

interface Call {
  readonly method: string;
  /** A `read` can be retried as is, a `write` under its write id, and a `change` not at all. */
  readonly kind: "read" | "write" | "change";
  readonly send: (client: PlacementClient, options: RequestOptions) => Promise<unknown>;
  /** The expected request in the namespace `n/`. */
  readonly request: JsonObject;
  /** All options specific to the call, and the fields that they add to the request. */
  readonly full?: readonly [object, JsonObject];
  /** The endpoint, if the call targets one node. */
  readonly at?: string;
}

const FORCED = [{ force: true }, { force: true }] as const;
const STALE = [
  { consistency: "serializable", maxStalenessMs: 7 },
  { consistency: "READ_CONSISTENCY_SERIALIZABLE", maxStalenessMs: 7 },
] as const;
const RANGE: Pick<Call, "method" | "kind" | "request" | "full"> = {
  method: "Range",
  kind: "read",
  request: { range: { prefix: "n/p" } },
  full: [
    { ...STALE[0], limit: 3, keysOnly: true, pageToken: Buffer.from("t"), revision: 4n },
    { ...STALE[1], limit: 3, keysOnly: true, pageToken: base64("t"), revision: "4" },
  ],
};

const CALLS: Readonly<Record<string, Call>> = {
  set: {
    method: "Set",
    kind: "write",
    request: { key: "n/k", value: base64("v") },
    send: (client, options) => client.set("k", "v", options),
    full: [
      { leaseId: 3n, ifModRevision: 0n },
      { leaseId: "3", ifModRevision: "0" },
    ],
  },
  delete: {
    method: "Delete",
    kind: "write",
    request: { key: "n/k" },
    send: (client, options) => client.delete("k", options),
    full: [{ ifModRevision: 0n }, { ifModRevision: "0" }],
  },
  deleteRange: {
    method: "DeleteRange",
    kind: "write",
    request: { range: { prefix: "n/p" } },
    send: (client, options) => client.deleteRange({ prefix: "p" }, options),
    full: [
      { ifUnchangedSince: 0n, previousEntries: true, limit: 1 },
      { ifUnchangedSince: "0", previousEntries: true, limit: 1 },
    ],
  },
  txn: { method: "Txn", kind: "write", request: {}, send: (client, options) => client.txn({}, options) },
  get: {
    method: "Get",
    kind: "read",
    request: { key: "n/k" },
    full: STALE,
    send: (client, options) => client.get("k", options),
  },
  exists: {
    method: "Exists",
    kind: "read",
    request: { key: "n/k" },
    full: STALE,
    send: (client, options) => client.exists("k", options),
  },
  range: { ...RANGE, send: (client, options) => client.range({ prefix: "p" }, options) },
  entries: { ...RANGE, send: (client, options) => client.entries({ prefix: "p" }, options).next() },
  grantLease: {
    method: "GrantLease",
    kind: "write",
    request: { ttlMs: 60_000 },
    send: (client, options) => client.grantLease({ ttlMs: 60_000, ...options }),
    full: [{ id: 3n }, { leaseId: "3" }],
  },
  keepLease: {
    method: "KeepLease",
    kind: "read",
    request: { leaseId: "3" },
    send: (client, options) => client.keepLease(3n, options),
  },
  revokeLease: {
    method: "RevokeLease",
    kind: "write",
    request: { leaseId: "3" },
    send: (client, options) => client.revokeLease(3n, options),
  },
  leases: {
    method: "Leases",
    kind: "read",
    request: { limit: 10_000 },
    send: (client, options) => client.leases(options),
  },
  login: {
    method: "Authenticate",
    kind: "read",
    request: { name: "ann", password: "secret" },
    send: (client, options) => client.login("ann", "secret", options),
  },
  members: {
    method: "Members",
    kind: "read",
    request: {},
    send: (client, options) => client.members(options),
  },
  leader: { method: "Leader", kind: "read", request: {}, send: (client, options) => client.leader(options) },
  metrics: {
    method: "Metrics",
    kind: "read",
    at: NODE,
    request: {},
    send: (client, options) => client.metrics(NODE, options),
  },
  initialize: {
    method: "Initialize",
    kind: "change",
    at: NODE,
    request: { members: SENT_MEMBERS },
    send: (client, options) => client.initialize(NODE, MEMBERS, options),
  },
  addLearner: {
    method: "AddLearner",
    kind: "change",
    request: { nodeId: "2", address: "h:2" },
    full: FORCED,
    send: (client, options) => client.addLearner(2n, "h:2", options),
  },
  updateAddress: {
    method: "UpdateAddress",
    kind: "change",
    request: { nodeId: "2", address: "h:2" },
    full: FORCED,
    send: (client, options) => client.updateAddress(2n, "h:2", options),
  },
  changeMembership: {
    method: "ChangeMembership",
    kind: "change",
    request: { members: SENT_MEMBERS },
    full: FORCED,
    send: (client, options) => client.changeMembership(MEMBERS, options),
  },
  promote: {
    method: "PromoteLearner",
    kind: "change",
    request: { nodeId: "2" },
    full: FORCED,
    send: (client, options) => client.promote(2n, options),
  },
  remove: {
    method: "RemoveNode",
    kind: "change",
    request: { nodeId: "2" },
    full: FORCED,
    send: (client, options) => client.remove(2n, options),
  },
  transfer: {
    method: "TransferLeader",
    kind: "change",
    request: { nodeId: "2" },
    send: (client, options) => client.transfer(2n, options),
  },
  skipEntry: {
    method: "SkipEntry",
    kind: "change",
    request: { index: "9" },
    send: (client, options) => client.skipEntry(9n, options),
    full: [
      { reason: "why", dryRun: true },
      { index: "9", reason: "why", dryRun: true },
    ],
  },
  takeSnapshot: {
    method: "TakeSnapshot",
    kind: "change",
    at: NODE,
    request: {},
    send: (client, options) => client.takeSnapshot(NODE, options),
  },
  compact: {
    method: "Compact",
    kind: "change",
    at: NODE,
    request: {},
    send: (client, options) => client.compact(NODE, options),
    full: [
      { upToIndex: 3n, file: true },
      { upToIndex: "3", file: true },
    ],
  },
};

interface Stream {
  readonly method: string;
  readonly at: string;
  readonly open: (client: PlacementClient, options: object) => AsyncGenerator<unknown>;
  readonly request: JsonObject;
  readonly full: readonly [object, JsonObject];
}

const STREAMS: Readonly<Record<string, Stream>> = {
  watch: {
    method: "Watch",
    at: "a:1",
    request: { range: { key: "n/k" } },
    open: (client, options) => client.watch({ key: "k" }, options),
    full: [
      { fromRevision: 3n, previousValues: true, progressIntervalMs: 400 },
      { fromRevision: "3", previousValues: true, progressIntervalMs: 400 },
    ],
  },
  watchMetrics: {
    method: "WatchMetrics",
    at: NODE,
    request: {},
    full: [{ intervalMs: 3 }, { intervalMs: 3 }],
    open: (client, options) => client.watchMetrics(NODE, options),
  },
  downloadSnapshot: {
    method: "DownloadSnapshot",
    at: NODE,
    request: {},
    full: [{ take: true }, { take: true }],
    open: (client, options) => client.downloadSnapshot(NODE, options),
  },
};

/** These members make no call, or make several and have their own tests. */
const OTHERS = ["constructor", "endpoints", "namespace", "close", "lock", "campaign", "observe"];

test("every client method is listed", () => {
  const methods = Object.getOwnPropertyNames(PlacementClient.prototype);
  expect([...Object.keys(CALLS), ...Object.keys(STREAMS), ...OTHERS].sort()).toEqual(methods.sort());
});

const REPEATED = { read: "retried", write: "retried only with retryUnknown", change: "never retried" };
/** The client's option, the call's option, and whether a write is retried as a result. */
const RETRY_UNKNOWN = [
  { usually: undefined, here: undefined, repeats: true },
  { usually: true, here: false, repeats: false },
  { usually: false, here: undefined, repeats: false },
  { usually: false, here: true, repeats: true },
];

const succeed: Script = ({ method }) => (method === "KeepLease" ? { ttlMs: 60_000 } : {});

describe.each(Object.entries(CALLS))("%s", (_, { method, kind, send, request, full, at = "a:1" }) => {
  test("sends its arguments with the namespace prefix and the group header", async () => {
    const { client, callsOf } = scriptedClient(succeed, { group: 7n });
    const [options, added] = full ?? [{}, {}];
    await send(client.namespace("n/"), {});
    await send(client.namespace("n/"), options);
    const number = kind === "write" && { writeId: expect.any(Object) };
    const sent = callsOf(method).map((call) => [call.endpoint, call.headers.get(GROUP_HEADER), call.request]);
    // The client also asks for the members by itself.
    expect(sent.slice(method === "Members" ? 1 : 0)).toEqual([
      [at, "7", { ...request, ...number }],
      [at, "7", { ...request, ...added, ...number }],
    ]);
  });

  test("honours its signal, its own deadline and the client's default deadline", async () => {
    const { client, nowMs } = scriptedClient(inOrder(method, "silence"), { deadlineMs: 2_000 });
    const outcome = kind === "read" ? "notApplied" : "unknown";
    const leaving = new AbortController();
    setTimeout(() => leaving.abort(), 100);
    for (const [options, reason, limitMs] of [
      [{ signal: leaving.signal }, "aborted", 100],
      [{ deadlineMs: 300 }, "deadlineExceeded", 300],
      [{}, "deadlineExceeded", 2_000],
    ] as const) {
      const startedMs = nowMs();
      expect(await endOf(send(client, options))).toMatchObject({ reason, outcome, endpoint: at });
      expect(nowMs() - startedMs).toBe(limitMs);
    }
  });

  test(`is ${REPEATED[kind]} when its response is lost`, async () => {
    for (const { usually, here, repeats } of RETRY_UNKNOWN) {
      const script = inOrder(method, LOST, method === "KeepLease" ? { ttlMs: 60_000 } : {});
      const { client, callsOf } = scriptedClient(script, { retryUnknown: usually });
      const outcome = await endOf(send(client, { retryUnknown: here }).then(() => "done"));
      const [first, second] = callsOf(method).map((call) => call.request);
      const isRepeated = kind === "read" || (kind === "write" && repeats);
      expect({ outcome, second }, `retryUnknown is ${usually}, and ${here} for the call`).toMatchObject(
        isRepeated
          ? { outcome: "done", second: first }
          : { outcome: { outcome: "unknown" }, second: undefined },
      );
    }
  });
});

test.each(Object.entries(STREAMS))(
  "%s sends its arguments with the group header and no deadline",
  async (_, { method, at, open, request, full: [options, added] }) => {
    const { client, callsOf } = scriptedClient(inOrder(method, "silence"), { group: 7n });
    for (const given of [{}, options]) {
      const steps = open(client.namespace("n/"), given);
      void steps.next();
      await vi.advanceTimersByTimeAsync(0);
      await steps.return(undefined);
    }
    const sent = callsOf(method).map((call) => [
      call.endpoint,
      call.headers.get(GROUP_HEADER),
      call.timeoutMs,
      call.request,
    ]);
    expect(sent).toEqual([
      [at, "7", 0, request],
      [at, "7", 0, { ...request, ...added }],
    ]);
  },
);

test("entries requests each page with the same options and the previous page's token", async () => {
  const page = (key: string, next: string) => ({ entries: [{ key }], nextPageToken: base64(next) });
  const { client, callsOf } = scriptedClient(inOrder("Range", page("a", "2"), page("b", "3"), page("c", "")));
  const keys: string[] = [];
  const options = { ...STALE[0], limit: 1, keysOnly: true, deadlineMs: 300 };
  for await (const { key } of client.entries({ prefix: "" }, options)) keys.push(key);
  expect(keys).toEqual(["a", "b", "c"]);
  const first = { range: { prefix: "" }, ...STALE[1], limit: 1, keysOnly: true };
  expect(callsOf("Range").map(({ request, timeoutMs }) => [request, timeoutMs])).toEqual([
    [first, 300],
    [{ ...first, pageToken: base64("2") }, 300],
    [{ ...first, pageToken: base64("3") }, 300],
  ]);
});

const COMPARISONS: readonly (readonly [TxnCompare, JsonObject])[] = [
  [{ key: "k", version: 0n }, { version: "0" }],
  [
    { key: "k", relation: "less", createRevision: 2n },
    { relation: "RELATION_LESS", createRevision: "2" },
  ],
  [
    { key: "k", relation: "greater", modRevision: 3n },
    { relation: "RELATION_GREATER", modRevision: "3" },
  ],
  [
    { key: "k", relation: "notEqual", value: "" },
    { relation: "RELATION_NOT_EQUAL", value: "" },
  ],
  [{ key: "k", relation: "equal", value: [1] }, { value: base64("[1]") }],
  [{ key: "k", exists: true }, { exists: true }],
  [{ key: "k", exists: false }, { exists: false }],
];

const keys = { start: "a", end: "b" };
const range = { interval: { start: "n/a", end: "n/b" } };
const STEPS: readonly (readonly [TxnStep, JsonObject])[] = [
  [{ kind: "set", key: "k", value: 1 }, { set: { key: "n/k", value: base64("1") } }],
  [{ kind: "set", key: "k", value: "", leaseId: 3n }, { set: { key: "n/k", leaseId: "3" } }],
  [{ kind: "delete", key: "k" }, { delete: { key: "n/k" } }],
  [{ kind: "deleteRange", keys }, { deleteRange: { range } }],
  [{ kind: "deleteRange", keys, previousEntries: true }, { deleteRange: { range, previousEntries: true } }],
  [{ kind: "get", key: "k" }, { get: { key: "n/k" } }],
  [{ kind: "range", keys }, { range: { range } }],
  [{ kind: "range", keys, limit: 2, keysOnly: true }, { range: { range, limit: 2, keysOnly: true } }],
];

test("a transaction sends every comparison and both branches in its namespace", async () => {
  const { client, callsOf } = scriptedClient(succeed);
  const [steps, sentSteps] = [STEPS.map(([step]) => step), STEPS.map(([, sent]) => sent)];
  const compare = COMPARISONS.map(([comparison]) => comparison);
  await client.namespace("n/").txn({ compare, success: steps, failure: steps.toReversed() });
  expect(callsOf("Txn")[0]?.request).toEqual({
    compare: COMPARISONS.map(([, sent]) => ({ key: "n/k", ...sent })),
    success: sentSteps,
    failure: sentSteps.toReversed(),
    writeId: expect.any(Object),
  });
});

test.each([
  ['{ "key": "k" }', "not nothing"],
  ['{ "key": "k", "exists": true, "relation": "toString" }', 'not "toString"'],
])("the comparison %s is rejected without sending anything", async (comparison, problem) => {
  const { client, sent } = scriptedClient(succeed);
  await expect(client.txn({ compare: [JSON.parse(comparison)] })).rejects.toMatchObject({
    reason: "invalidArgument",
    outcome: "notApplied",
    message: expect.stringContaining(problem),
  });
  expect(sent).toEqual([]);
});

describe("the known revision sent with each write", () => {
  const ofStore = [
    "get",
    "exists",
    "range",
    "set",
    "delete",
    "deleteRange",
    "txn",
    "grantLease",
    "revokeLease",
  ];

  test.each(ofStore)("the client learns it from the response to %s", async (name) => {
    const { method, send } = CALLS[name] ?? expect.unreachable();
    const { client, sent } = scriptedClient(inOrder(method, { revision: "9" }));
    await send(client, {});
    sent.length = 0;
    await client.namespace("n/").set("k", "v");
    expect(sent).toMatchObject([{ method: "Set", request: { writeId: { knownRevision: "9" } } }]);
  });

  test.each([
    { reply: "silence", deadlineMs: 5_000, writtenMs: 500 },
    { reply: "silence", deadlineMs: 400, writtenMs: 200 },
    { reply: LOST, deadlineMs: 5_000, writtenMs: 0 },
  ] as const)(
    "a failed lookup is not retried, and uses $writtenMs ms of a $deadlineMs ms deadline",
    async ({ reply, deadlineMs, writtenMs }) => {
      const { client, sent } = scriptedClient(inOrder("Exists", reply), { endpoints: "a:1,b:1" });
      await endOf(client.set("k", "v", { deadlineMs }));
      const request = { revisionOnly: true, consistency: "READ_CONSISTENCY_SERIALIZABLE" };
      expect(sent).toMatchObject([
        { method: "Exists", request },
        { method: "Set", atMs: writtenMs },
        { method: "Members" },
      ]);
    },
  );

  test("the lookup takes at most half of the client's default deadline", async () => {
    const { client, callsOf } = scriptedClient(inOrder("Exists", "silence"), { deadlineMs: 400 });
    await endOf(client.set("k", "v"));
    expect(callsOf("Set")).toMatchObject([{ atMs: 200 }]);
  });

  test("an aborted write does not wait for the lookup", async () => {
    const { client, sent, nowMs } = scriptedClient(inOrder("Exists", "silence"));
    const leaving = new AbortController();
    setTimeout(() => leaving.abort(), 100);
    const error = await endOf(client.set("k", "v", { signal: leaving.signal }));
    expect(error).toMatchObject({ reason: "aborted", outcome: "notApplied" });
    expect([sent.map(({ method }) => method), nowMs()]).toEqual([["Exists"], 100]);
  });
});
