// A gRPC client with default settings accepts messages of up to 4 MiB. These tests request the largest possible response of every
// client call, from a store of large, incompressible values.

import { randomBytes } from "node:crypto";
import type { DescMessage, DescMethod, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { create } from "@bufbuild/protobuf";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Health } from "../../src/gen/grpc/health/v1/health_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import {
  type KeyRangeSchema,
  KvService,
  type TxnRequestSchema,
  TxnResponseSchema,
  type WatchEvent,
} from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { limitTxnResponse } from "../../src/store/kv/service/kv-response-limits.js";
import { TestCluster } from "./cluster.js";
import type { ForeignClient } from "./foreign/foreign-client.js";
import { grpcJsClient } from "./foreign/grpc-js-client.js";

const MIB = 1024 * 1024;
const kv = KvService.method;
const held = { deadlineMs: 60_000 };
const KEYS = ["big/1", "big/2", "big/3", "big/4", "big/5"];
const big: MessageInitShape<typeof KeyRangeSchema> = { range: { case: "prefix", value: "big/" } };
const long: MessageInitShape<typeof KeyRangeSchema> = { range: { case: "prefix", value: "long/" } };

const cleanups: (() => Promise<void>)[] = [];
let cluster: TestCluster;
let client: ForeignClient;

async function fill(): Promise<void> {
  for (const key of KEYS) await client.unary(kv.set, { key, value: randomBytes(MIB) }, held);
}

/** Sets the keys to empty values at one revision. */
function empty(keys: readonly string[]) {
  const success = keys.map((key) => ({ operation: { case: "set" as const, value: { key } } }));
  return client.unary(kv.txn, { success }, held);
}

const getAll = (keys: readonly string[]) =>
  keys.map((key) => ({ operation: { case: "get" as const, value: { key } } }));

beforeAll(async () => {
  cluster = await TestCluster.start((run) => void cleanups.push(run), 1);
  await cluster.leader();
  client = grpcJsClient({ address: cluster.address(1n), http: "" });
  cleanups.push(() => client.close());
  await fill();
  const names = Array.from({ length: 4_480 }, (_, at) => `long/${String(at).padStart(1_000, "-")}`);
  for (let from = 0; from < names.length; from += 128) await empty(names.slice(from, from + 128));
});

afterAll(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

const unary =
  <I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
  ) =>
  () =>
    client.unary(method, request, held);

async function everyPage(range: typeof big, keysOnly: boolean): Promise<number> {
  let pageToken: Uint8Array = new Uint8Array();
  let count = 0;
  do {
    const page = await client.unary(kv.range, { range, keysOnly, pageToken, limit: 10_000 }, held);
    count += page.entries.length;
    pageToken = page.nextPageToken;
  } while (pageToken.length > 0);
  return count;
}

async function watchedRevisions(): Promise<void> {
  const { revision } = await empty(KEYS);
  const events: WatchEvent[] = [];
  const partial: boolean[] = [];
  for await (const response of client.stream(kv.watch, {
    range: big,
    fromRevision: revision,
    previousValues: true,
  })) {
    events.push(...response.events);
    if (response.events.length > 0) partial.push(response.partial);
    // A client that resumes from here gets the revision again, until all of it has arrived.
    expect(response.revision).toBe(events.length < KEYS.length ? revision - 1n : revision);
    if (events.length === KEYS.length) break;
  }
  expect(events.map(({ entry }) => entry?.key)).toEqual(KEYS);
  expect(events.map(({ previous }) => previous?.value.length)).toEqual(KEYS.map(() => MIB));
  expect(partial).toEqual([...partial.slice(1).map(() => true), false]);
  expect(partial.length).toBeGreaterThan(1);
  await fill();
}

async function downloaded(): Promise<void> {
  for await (const _part of client.stream(RaftAdminService.method.downloadSnapshot, { take: true }));
}

/** Marks responses of a few numbers and names, whatever the store's size. */
const SMALL = "small";

const LARGEST: Readonly<Record<string, (() => Promise<unknown>) | typeof SMALL>> = {
  "KvService/Set": SMALL,
  "KvService/Get": unary(kv.get, { key: "big/1" }),
  "KvService/Delete": SMALL,
  "KvService/DeleteRange": unary(kv.deleteRange, { range: long, previousEntries: true, limit: 10_000 }),
  "KvService/Exists": SMALL,
  "KvService/Range": async () => {
    expect(await everyPage(big, false)).toBe(KEYS.length);
    expect(await everyPage(long, true)).toBe(4_480);
  },
  "KvService/Txn": async () => {
    // The two gets return 1 MiB each, which leaves space for one more value.
    const range = { operation: { case: "range" as const, value: { range: big } } };
    const { results } = await client.unary(
      kv.txn,
      { success: [...getAll(KEYS.slice(0, 2)), range, range] },
      held,
    );
    const pages = results.flatMap(({ result }) => (result.case === "range" ? [result.value] : []));
    expect(pages.map(({ entries, more }) => [entries.length, more])).toEqual([
      [1, true],
      [0, true],
    ]);
  },
  "KvService/Watch": watchedRevisions,
  "KvService/GrantLease": SMALL,
  "KvService/KeepLease": SMALL,
  "KvService/RevokeLease": SMALL,
  // At most 10,000 leases of four numbers each.
  "KvService/Leases": SMALL,
  "RaftAdminService/Initialize": SMALL,
  "RaftAdminService/AddLearner": SMALL,
  "RaftAdminService/PromoteLearner": SMALL,
  "RaftAdminService/RemoveNode": SMALL,
  "RaftAdminService/ChangeMembership": SMALL,
  "RaftAdminService/UpdateAddress": SMALL,
  "RaftAdminService/TransferLeader": SMALL,
  "RaftAdminService/TakeSnapshot": SMALL,
  "RaftAdminService/DownloadSnapshot": downloaded,
  "RaftAdminService/Compact": SMALL,
  "RaftAdminService/SkipEntry": SMALL,
  "RaftAdminService/SkipEntryStep": SMALL,
  "RaftAdminService/InspectState": SMALL,
  "RaftAdminService/RebuildState": SMALL,
  "RaftAdminService/ReadState": SMALL,
  "RaftMetricsService/CompareStates": SMALL,
  "RaftAdminService/LogLevel": SMALL,
  "RaftMetricsService/Cluster": SMALL,
  "RaftMetricsService/Metrics": SMALL,
  "RaftMetricsService/Leader": SMALL,
  "RaftMetricsService/Members": SMALL,
  "RaftMetricsService/WatchMetrics": SMALL,
  "Health/Check": SMALL,
  "Health/List": SMALL,
  "Health/Watch": SMALL,
};

const METHODS = [KvService, RaftAdminService, RaftMetricsService, Health].flatMap(
  ({ methods }): readonly DescMethod[] => methods,
);

test("every RPC has a known largest response", () => {
  const names = METHODS.map(({ parent, name }) => `${parent.name}/${name}`);
  expect(Object.keys(LARGEST).toSorted()).toEqual(names.toSorted());
});

// DeleteRange goes last, because it deletes keys that the others read.
const CALLS = Object.entries(LARGEST)
  .filter(([name]) => name !== "KvService/DeleteRange")
  .concat(Object.entries(LARGEST).filter(([name]) => name === "KvService/DeleteRange"))
  .flatMap(([name, send]) => (send === SMALL ? [] : [{ name, send }]));

test.each(CALLS)("$name responses fit gRPC's default message limit", async ({ send }) => {
  await send();
});

const middle = { case: "interval", value: { start: "big/2", end: "big/5" } } as const;
const deleteMiddle = {
  operation: { case: "deleteRange", value: { range: { range: middle }, previousEntries: true } },
} as const;

test.each([
  { reads: "every key", operations: getAll(KEYS) },
  { reads: "one key beside what it deletes", operations: [deleteMiddle, ...getAll(["big/1"])] },
])("a transaction that would read too much changes nothing: $reads", async ({ operations }) => {
  const request: MessageInitShape<typeof TxnRequestSchema> = {
    success: [{ operation: { case: "set", value: { key: "marker" } } }, ...operations],
  };
  await expect(client.unary(kv.txn, request, held)).rejects.toMatchObject({
    reason: "tooLarge",
    message: expect.stringContaining("read less in one transaction"),
  });
  expect(await client.unary(kv.exists, { key: "marker" }, held)).toMatchObject({ exists: false });
});

test("a response that outgrows the limit is reported as applied if the comparisons held", () => {
  const entry = { key: "k", value: randomBytes(2 * MIB) };
  const results = [1, 2, 3].map(() => ({ result: { case: "get" as const, value: { entry } } }));
  const reasons = [true, false].map((succeeded) => {
    const outgrown = create(TxnResponseSchema, { succeeded, results });
    return () => limitTxnResponse(outgrown);
  });
  expect(reasons[0]).toThrow(expect.objectContaining({ reason: "answerLost" }));
  expect(reasons[1]).toThrow(expect.objectContaining({ reason: "txnAnswerLost" }));
});

test("PlacementClient delivers a revision whole, even if it spans several messages", async () => {
  const ours = new PlacementClient({ endpoints: cluster.endpoints, deadlineMs: 60_000 });
  cleanups.push(() => ours.close());
  const { revision } = await empty(KEYS);
  const options = { fromRevision: revision, previousValues: true };
  for await (const update of ours.watch({ prefix: "big/" }, options)) {
    if (update.changes.length === 0) continue;
    expect(update.revision).toBe(revision);
    expect(update.changes).toHaveLength(KEYS.length);
    break;
  }
});
