// Checks that the client maps every field of a response to the right field of its result.

import { create } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { Auth } from "../../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { KvService, TxnResponseSchema, WatchEvent_Kind } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { toJson } from "../../../src/raft/core/json-view.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { Lease } from "../../../src/store/client/lease.js";
import { inOrder, scriptedClient } from "../../client/scripted-nodes.js";
import { words } from "../../support/words.js";
import { FaultyNetwork } from "./faulty-network.js";

const REVISION = 90n;
/** An entry as it is sent. `SEEN` is the same entry as callers receive it. */
const SENT = {
  key: "k",
  value: Buffer.from("v"),
  createRevision: 1n,
  modRevision: 2n,
  version: 3n,
  leaseId: 4n,
};
const SEEN = { text: "v", createRevision: 1n, modRevision: 2n, version: 3n, leaseId: 4n };
const KEYED = { key: "k", ...SEEN };
/** An entry without a lease or a value. */
const BARE = { key: "bare", createRevision: 5n, modRevision: 6n, version: 7n };
const MEMBERS = [
  { id: 1n, address: "h:1", learner: false },
  { id: 2n, address: "h:2", learner: true },
];
const MEMBERSHIP = { members: MEMBERS, index: 8n, joint: true };
const DELETION = { deleted: 9n, revision: REVISION, refused: true, more: true, entries: [SENT] };

function node() {
  const membership = () => ({ membership: MEMBERSHIP });
  return createRouterTransport((router) => {
    router.service(KvService, {
      set: () => ({ revision: REVISION, refused: true, modRevision: 10n }),
      delete: () => ({ deleted: true, revision: REVISION, refused: true }),
      deleteRange: () => DELETION,
      txn: () =>
        create(TxnResponseSchema, {
          succeeded: true,
          revision: REVISION,
          results: [
            { result: { case: "set", value: { existed: true } } },
            { result: { case: "delete", value: { deleted: true } } },
            { result: { case: "deleteRange", value: { deleted: 11n, entries: [SENT] } } },
            { result: { case: "get", value: { entry: SENT } } },
            { result: { case: "get", value: {} } },
            { result: { case: "range", value: { entries: [SENT], more: true } } },
          ],
        }),
      get: () => ({ found: true, revision: REVISION, ...SENT }),
      exists: () => ({ exists: true, revision: REVISION }),
      range: () => ({ entries: [SENT, BARE], revision: REVISION, nextPageToken: Buffer.from("next") }),
      watch: async function* () {
        const events = [
          { kind: WatchEvent_Kind.SET, entry: SENT, previous: BARE },
          { kind: WatchEvent_Kind.DELETE, entry: { key: "k", modRevision: 12n }, previousOmitted: true },
        ];
        yield { revision: REVISION, events };
      },
      grantLease: () => ({ leaseId: 13n, revision: REVISION }),
      keepLease: () => ({ ttlMs: 14_000 }),
      revokeLease: () => ({ revoked: true, revision: REVISION }),
      leases: () => ({ leases: [{ leaseId: 15n, ttlMs: 16, remainingMs: 17, keys: 18 }] }),
    });
    router.service(Auth, { authenticate: () => ({ token: "a token" }) });
    router.service(RaftMetricsService, {
      members: () => ({ ...membership(), clusterId: "a cluster" }),
      leader: () => ({ leaderId: 19n, leaderAddress: "h:19", term: 20n }),
      metrics: () => ({ id: 21n }),
      watchMetrics: async function* () {
        yield { id: 28n };
      },
    });
    router.service(RaftAdminService, {
      initialize: membership,
      addLearner: membership,
      promoteLearner: membership,
      removeNode: membership,
      changeMembership: membership,
      updateAddress: membership,
      transferLeader: () => ({ leaderId: 22n }),
      skipEntry: () => ({ skipped: true, command: "set", nodeIds: [1n] }),
      takeSnapshot: () => ({ snapshot: { index: 23n, term: 24n } }),
      compact: () => ({ firstIndex: 25n, fileBytes: 26n, freeBytes: 27n, fileKept: true }),
    });
  });
}

type Send = (client: PlacementClient) => Promise<unknown>;

const keys = { prefix: "" };
const at = "node:1";

const CALLS: Readonly<Record<string, readonly [send: Send, expected: unknown]>> = {
  set: [(client) => client.set("k", "v"), { revision: REVISION, refused: true, modRevision: 10n }],
  delete: [(client) => client.delete("k"), { deleted: true, revision: REVISION, refused: true }],
  deleteRange: [(client) => client.deleteRange(keys), { ...DELETION, deleted: 9, entries: [KEYED] }],
  txn: [
    (client) => client.txn({}),
    {
      succeeded: true,
      revision: REVISION,
      results: [
        { kind: "set", existed: true },
        { kind: "delete", deleted: true },
        { kind: "deleteRange", deleted: 11, entries: [KEYED] },
        { kind: "get", entry: KEYED },
        { kind: "get", entry: undefined },
        { kind: "range", entries: [KEYED], more: true },
      ],
    },
  ],
  get: [(client) => client.get("k"), SEEN],
  exists: [(client) => client.exists("k"), true],
  range: [
    (client) => client.range(keys),
    {
      entries: [KEYED, { ...BARE, text: "", leaseId: undefined }],
      revision: REVISION,
      nextPageToken: Uint8Array.from(Buffer.from("next")),
    },
  ],
  watch: [
    async (client) => {
      for await (const update of client.watch(keys)) return update;
      return undefined;
    },
    {
      revision: REVISION,
      changes: [
        { kind: "set", entry: KEYED, previous: BARE, previousOmitted: false },
        { kind: "delete", key: "k", modRevision: 12n, previous: undefined, previousOmitted: true },
      ],
    },
  ],
  grantLease: [(client) => client.grantLease({ ttlMs: 60_000 }), { id: 13n, ttlMs: 60_000 }],
  keepLease: [(client) => client.keepLease(13n), { id: 13n, ttlMs: 14_000 }],
  revokeLease: [(client) => client.revokeLease(13n), true],
  leases: [(client) => client.leases(), [{ id: 15n, ttlMs: 16, remainingMs: 17, keys: 18 }]],
  login: [(client) => client.login("ann", "secret"), "a token"],
  members: [(client) => client.members(), { ...MEMBERSHIP, clusterId: "a cluster" }],
  leader: [(client) => client.leader(), { id: 19n, address: "h:19", term: 20n }],
  metrics: [(client) => client.metrics(at), { id: 21n }],
  watchMetrics: [
    async (client) => {
      for await (const metrics of client.watchMetrics(at)) return metrics;
      return undefined;
    },
    { id: 28n },
  ],
  initialize: [(client) => client.initialize(at, MEMBERS), MEMBERSHIP],
  addLearner: [(client) => client.addLearner(2n, "h:2"), MEMBERSHIP],
  updateAddress: [(client) => client.updateAddress(2n, "h:2"), MEMBERSHIP],
  changeMembership: [(client) => client.changeMembership(MEMBERS), MEMBERSHIP],
  promote: [(client) => client.promote(2n), MEMBERSHIP],
  remove: [(client) => client.remove(2n), MEMBERSHIP],
  transfer: [(client) => client.transfer(), 22n],
  skipEntry: [(client) => client.skipEntry(9n), { skipped: true, command: "set", nodeIds: [1n] }],
  takeSnapshot: [(client) => client.takeSnapshot(at), { index: 23n, term: 24n }],
  compact: [
    (client) => client.compact(at),
    { firstIndex: 25n, fileBytes: 26n, freeBytes: 27n, fileKept: true },
  ],
};

/** These members make no call, or make several and have their own tests. */
const OTHERS = words`constructor endpoints namespace close entries lock campaign observe
  downloadSnapshot`;

test("every client method is listed", () => {
  const methods = Object.getOwnPropertyNames(PlacementClient.prototype);
  expect([...Object.keys(CALLS), ...OTHERS].sort()).toEqual(methods.sort());
});

test.each(Object.entries(CALLS))("%s maps its response", async (_, [send, expected]) => {
  const client = new PlacementClient({ endpoints: at, dialer: new FaultyNetwork(node()) });
  onTestFinished(() => client.close());
  const got = await send(client);
  expect({ result: got }).toMatchObject({ result: expected });
  for (const view of viewsIn(got)) expect(JSON.parse(JSON.stringify(view))).toEqual(toJson(view));
});

/** The expected results when a node leaves out every field. */
const EMPTY: Readonly<Record<string, unknown>> = {
  set: { revision: 0n, refused: false, modRevision: 0n },
  delete: { deleted: false, revision: 0n, refused: false },
  deleteRange: { deleted: 0, revision: 0n, refused: false, more: false, entries: [] },
  txn: { succeeded: false, revision: 0n, results: [] },
  get: undefined,
  exists: false,
  range: { entries: [], revision: 0n, nextPageToken: undefined },
  revokeLease: false,
  members: { members: [], index: 0n, joint: false, clusterId: "" },
  leader: { id: undefined, address: "", term: 0n },
  takeSnapshot: undefined,
  compact: { firstIndex: 0n, fileBytes: 0n, freeBytes: 0n, fileKept: false },
};

test.each(Object.entries(EMPTY))("%s maps an empty response", async (name, expected) => {
  const [send] = CALLS[name] ?? expect.unreachable();
  expect(await send(scriptedClient(() => ({})).client)).toEqual(expected);
});

test("a namespaced transaction strips key prefixes and skips unknown results", async () => {
  const entries = [{ key: "n/k" }];
  const results = [
    { set: {} },
    { delete: {} },
    {},
    { deleteRange: { entries } },
    { get: { entry: { key: "n/k" } } },
    { range: { entries } },
  ];
  const { client } = scriptedClient(inOrder("Txn", { results }));
  expect((await client.namespace("n/").txn({})).results).toMatchObject([
    { kind: "set", existed: false },
    { kind: "delete", deleted: false },
    { kind: "deleteRange", entries: [{ key: "k" }] },
    { kind: "get", entry: { key: "k" } },
    { kind: "range", entries: [{ key: "k" }], more: false },
  ]);
});

/** Returns the objects that callers may log: the result, and every change and entry in it. */
function viewsIn(value: unknown): object[] {
  const isView = typeof value === "object" && value !== null;
  if (!isView || value instanceof Uint8Array || value instanceof Lease) return [];
  return [value, ...Object.values(value).flatMap(viewsIn)];
}
