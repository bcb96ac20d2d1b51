// Measures how long the largest requests block the event loop of any node, and how memory grows with the history.

import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { findFreePorts } from "../src/cli/processes/ports.js";
import {
  KV,
  Lease,
  type RangeRequest,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  Watch,
} from "../src/gen/etcd/rpc_pb.js";
import { KvService } from "../src/gen/raftnode/kv_pb.js";
import { messageOf } from "../src/util/thrown.js";
import { BenchProcess } from "./bench-process.js";
import type { Benchmark, Report } from "./report.js";
import { keyAt, type StoreCalls } from "./store/child.js";

const HOST = "127.0.0.1";
const MIB = 1024 * 1024;
const LEASE = 1;
const TIMEOUT_MS = 60_000;
const ALL = { key: Buffer.from("key/"), rangeEnd: Buffer.from("key0") };
/** The keys that are overwritten while the history grows. */
const HOT_KEYS = 10_000;

interface StoreNode {
  readonly process: BenchProcess<StoreCalls>;
  readonly httpPort: number;
  readonly transport: ReturnType<typeof createGrpcTransport>;
}

export const store: Benchmark = {
  title: "the longest turn of the event loop during the largest requests, and memory as the history grows",
  options: {
    "large-keys": { text: "number of keys that the requests cover; 0 skips them", default: 1_000_000 },
    "cluster-size": { text: "number of nodes for these requests, at least 2", default: 3 },
    revisions: { text: "length of the history; 0 skips it", default: 1_000_000 },
  },
  async run(report, _, { "large-keys": keys = 0, "cluster-size": size = 0, revisions = 0 }) {
    if (keys > 0) await withNodes(size, (nodes) => measureRequests(nodes, keys, report));
    if (revisions > 0) await withNodes(1, async ([node]) => node && measureMemory(node, revisions, report));
  },
};

async function measureRequests(nodes: readonly StoreNode[], keys: number, report: Report): Promise<void> {
  const settle = () => Promise.all(nodes.map(({ process }) => process.call("settle", {})));
  const leads = await Promise.all(nodes.map(({ process }) => process.call("isLeader", {})));
  const [leader, follower] = [nodes[leads.indexOf(true)], nodes[leads.indexOf(false)]];
  if (leader === undefined || follower === undefined) throw new Error("a leader and a follower are needed");
  const [kv, viaFollower] = [createClient(KV, leader.transport), createClient(KV, follower.transport)];
  const leases = createClient(Lease, leader.transport);
  const measure = async (name: string, request: () => Promise<unknown>): Promise<void> => {
    const before = await settle();
    const startedMs = performance.now();
    const failure = await request().then(() => undefined, messageOf);
    const tookMs = Math.round(performance.now() - startedMs);
    const after = await settle();
    report(`${name}-turn`, Math.max(...after.map(({ cpuMs }) => cpuMs)), "CPU ms", {
      wallMs: Math.round(Math.max(...after.map(({ wallMs }) => wallMs))),
      tookMs,
      keys,
      ...(failure !== undefined && { failure }),
      undisturbed: after.every(({ term, wasImpaired }, at) => term === before[at]?.term && !wasImpaired),
    });
  };
  const fill = (lease: number) =>
    leader.process.call("write", { from: 0, to: keys, keys, perRevision: 128, lease });
  const first = (count: number) => ({ ...ALL, rangeEnd: keyAt(Math.min(count, keys / 4)) });
  const byValue = { ...ALL, sortTarget: RangeRequest_SortTarget.VALUE };
  const txnOf = (...ranges: readonly Partial<Pick<RangeRequest, "key" | "rangeEnd" | "limit">>[]) => ({
    compare: [ALL],
    failure: [
      { request: { case: "requestPut", value: { key: Buffer.from("other") } } } as const,
      ...ranges.map((value) => ({ request: { case: "requestRange", value } }) as const),
    ],
  });

  await leases.leaseGrant({ ID: BigInt(LEASE), TTL: 86_400n });
  await fill(LEASE);
  await measure("count", () => kv.range({ ...ALL, countOnly: true }));
  await measure("last-key", () => kv.range({ ...ALL, limit: 1n, sortOrder: RangeRequest_SortOrder.DESCEND }));
  await measure("sort-by-value", () => kv.range({ ...byValue, limit: 100_000n }));
  await measure("list-all-keys", () => kv.range({ ...ALL, keysOnly: true }));
  await measure("list-64-mib", () => kv.range({ ...ALL, limit: BigInt(keys) }));
  await measure("stream-all", async () => {
    for await (const _ of kv.rangeStream(ALL));
  });
  await measure("json-64-mib", () => postRange(leader, keys));
  await measure("txn-with-ranges", () => kv.txn(txnOf({ ...byValue, limit: 1n }, first(30_000))));
  await measure("follower-list", () => viaFollower.range({ ...ALL, limit: BigInt(keys) }));
  await measure("follower-txn", () => viaFollower.txn(txnOf(first(30_000))));
  await measure("follower-delete-prev-kv", () => viaFollower.deleteRange({ ...first(30_000), prevKv: true }));
  await measure("follower-delete-entries", () =>
    createClient(KvService, follower.transport).deleteRange({
      range: { range: { case: "prefix", value: "key/" } },
      previousEntries: true,
      limit: 10_000,
    }),
  );
  await measure("lease-keys", () => leases.leaseTimeToLive({ ID: BigInt(LEASE), keys: true }));
  await measure("lease-revocation", () => leases.leaseRevoke({ ID: BigInt(LEASE) }));
  await fill(0);
  await measure("delete-all", () => kv.deleteRange(ALL));
  const { header } = await kv.put({ key: Buffer.from("other") });
  const revision = header?.revision ?? 0n;
  await measure("watch-the-deletion", () => watchOnce(leader, revision - 1n));
  await measure("compaction", () => kv.compact({ revision }));
}

async function watchOnce({ transport }: StoreNode, startRevision: bigint): Promise<void> {
  const ending = new AbortController();
  async function* requests() {
    yield { requestUnion: { case: "createRequest", value: { ...ALL, startRevision } } } as const;
    await once(ending.signal, "abort");
  }
  try {
    for await (const { events } of createClient(Watch, transport).watch(requests(), ending))
      if (events.length > 0) return;
  } finally {
    ending.abort();
  }
}

async function postRange({ httpPort }: StoreNode, limit: number): Promise<void> {
  const request = { key: ALL.key.toString("base64"), range_end: ALL.rangeEnd.toString("base64"), limit };
  const response = await fetch(`http://${HOST}:${httpPort}/v3/kv/range`, {
    method: "POST",
    headers: { "grpc-timeout": `${TIMEOUT_MS}m` },
    body: JSON.stringify(request),
  });
  const body = await response.text();
  if (!response.ok) throw new Error(body);
}

/** Reports after a tenth of the revisions, after half of them, and at the end. */
async function measureMemory({ process }: StoreNode, total: number, report: Report): Promise<void> {
  await process.call("isLeader", {});
  let from = 0;
  for (const revisions of [total / 10, total / 2, total].map(Math.ceil)) {
    await process.call("write", { from, to: revisions, keys: HOT_KEYS, perRevision: 1, lease: 0 });
    await process.call("settle", {});
    const { heap, anonymous, history } = await process.call("memory", {});
    const params = { revisions, historyMiB: Math.round(history / MIB) };
    report("heap-and-buffers", heap / MIB, "MiB", params);
    report("anonymous-memory", anonymous / MIB, "MiB", params);
    from = revisions;
  }
}

async function withNodes(size: number, work: (nodes: readonly StoreNode[]) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "store-bench-"));
  const ports = await findFreePorts(HOST, 2 * size);
  const members = ports.slice(0, size).map((port, at) => ({ id: at + 1, port, address: `${HOST}:${port}` }));
  const nodes: (StoreNode & { readonly sessionManager: Http2SessionManager })[] = [];
  try {
    for (const [at, { id, port, address }] of members.entries()) {
      const [httpPort = 0, baseUrl] = [ports[size + at], `http://${address}`];
      const settings = { id, port, httpPort, members, dataDir: join(dir, `node-${id}`) };
      const process = await BenchProcess.start<StoreCalls>("runStoreNode", settings);
      const sessionManager = new Http2SessionManager(baseUrl);
      const transport = createGrpcTransport({ baseUrl, sessionManager, defaultTimeoutMs: TIMEOUT_MS });
      nodes.push({ process, httpPort, sessionManager, transport });
    }
    await work(nodes);
  } finally {
    for (const { sessionManager } of nodes) sessionManager.abort();
    await Promise.all(nodes.map(({ process }) => process.kill()));
    await rm(dir, { recursive: true, force: true });
  }
}
