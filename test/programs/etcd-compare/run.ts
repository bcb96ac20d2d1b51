// Sends the same requests to both servers and compares the responses field by field, then compares the watch events.

import { create, type DescMessage, type DescMethodUnary, type Message, toJson } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { KV, Lease, Watch, WatchRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { Random } from "../../../src/testing/time/random.js";
import { Requests } from "./requests.js";
import type { Servers } from "./servers.js";

export interface Difference {
  readonly request: string;
  readonly etcd: string;
  readonly ours: string;
}

const METHODS: Readonly<Record<ReturnType<Requests["next"]>["method"], DescMethodUnary>> = {
  put: KV.method.put,
  range: KV.method.range,
  deleteRange: KV.method.deleteRange,
  txn: KV.method.txn,
  compact: KV.method.compact,
  leaseGrant: Lease.method.leaseGrant,
  leaseRevoke: Lease.method.leaseRevoke,
  leaseTimeToLive: Lease.method.leaseTimeToLive,
  leaseLeases: Lease.method.leaseLeases,
};
/** Fields that identify the server or depend on timing. */
const PRIVATE = new Set(["clusterId", "memberId", "raftTerm"]);
/** If both the key and the lease are missing, the error may name either. */
const MISSING = /^\w+: etcdserver: (key|requested lease) not found$/;
const EVERYTHING = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };
const CALL_MS = 10_000;

export async function compareRandomRequests(
  { etcd, ours }: Servers,
  { seed, count }: { readonly seed: number; readonly count: number },
): Promise<readonly Difference[]> {
  const sides = [etcd, ours].map((address) => createGrpcTransport({ baseUrl: `http://${address}` }));
  const theirs = createClient(KV, createGrpcTransport({ baseUrl: `http://${etcd}` }));
  const requests = new Requests(new Random(seed));
  const differences: Difference[] = [];
  for (let sent = 0; sent < count; sent += 1) {
    const { header } = await theirs.range({ key: Buffer.from("a") });
    requests.revision = header?.revision ?? 0n;
    const { method, request } = requests.next();
    const responses = await Promise.all(
      sides.map(async (transport) => {
        try {
          const { message } = await transport.unary(METHODS[method], undefined, CALL_MS, undefined, request);
          return shown(METHODS[method].output, message);
        } catch (error) {
          return shownError(error);
        }
      }),
    );
    const [expected = "", actual = ""] = responses;
    if (request.$typeName === "etcdserverpb.CompactionRequest" && expected.startsWith("{")) {
      requests.compacted = request.revision;
    }
    if (expected === actual || (MISSING.test(expected) && MISSING.test(actual))) continue;
    differences.push({
      request: `${method} ${shown(METHODS[method].input, request)}`,
      etcd: expected,
      ours: actual,
    });
  }
  const { header } = await theirs.range({ key: Buffer.from("a") });
  const { compacted } = requests;
  const until = header?.revision ?? 0n;
  const [fromEtcd = "", fromUs = ""] = await Promise.all(
    sides.map((transport) => changesOf(createClient(Watch, transport), compacted + 1n, until)),
  );
  if (fromEtcd !== fromUs) {
    differences.push({ request: `watch from ${compacted + 1n}`, etcd: fromEtcd, ours: fromUs });
  }
  return differences;
}

export function shownError(error: unknown): string {
  const { code, rawMessage } = ConnectError.from(error);
  return `${Code[code]}: ${rawMessage}`;
}

function shown(schema: DescMessage, message: Message): string {
  return JSON.stringify(toJson(schema, message), (name, value: unknown) => {
    if (PRIVATE.has(name)) return undefined;
    // The headers of a transaction's nested responses hold intermediate values.
    if (name === "responses" && Array.isArray(value)) return value.map(withoutHeader);
    // With `keys_only`, etcd 3.7 omits the lease, which its earlier versions and this store return.
    if (name === "kvs" && Array.isArray(value)) {
      return value.map((kv) => ("value" in kv ? kv : { ...kv, lease: undefined }));
    }
    // These lists are unordered.
    if ((name === "leases" || name === "keys") && Array.isArray(value)) {
      return value.map((part) => JSON.stringify(part)).sort();
    }
    // The remaining TTL depends on timing.
    return name === "TTL" && value !== "-1" ? "some" : value;
  });
}

function withoutHeader(response: Readonly<Record<string, object>>): unknown {
  return Object.entries(response).map(([name, value]) => [name, { ...value, header: undefined }]);
}

/** Returns one line per event, because servers may batch events into responses differently. */
async function changesOf(
  watch: ReturnType<typeof createClient<typeof Watch>>,
  from: bigint,
  until: bigint,
): Promise<string> {
  const value = { ...EVERYTHING, startRevision: from, prevKv: true };
  const gone = new AbortController();
  const lines: string[] = [];
  if (from > until) return "";
  const requests = async function* () {
    yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
    await new Promise((resolve) => gone.signal.addEventListener("abort", resolve, { once: true }));
  };
  try {
    for await (const { events, canceled, cancelReason } of watch.watch(requests(), { timeoutMs: CALL_MS })) {
      if (canceled) return `canceled: ${cancelReason}`;
      for (const { type, kv, prevKv } of events) {
        const text = ({
          key,
          value = NOTHING,
          modRevision = 0n,
          version = 0n,
        }: Partial<NonNullable<typeof kv>>) =>
          `${Buffer.from(key ?? NOTHING).toString("base64")}=${Buffer.from(value)} ${modRevision} ${version}`;
        lines.push(`${type} ${text(kv ?? {})} before: ${text(prevKv ?? {})}`);
      }
      if ((events.at(-1)?.kv?.modRevision ?? 0n) >= until) break;
    }
  } catch (error) {
    lines.push(ConnectError.from(error).message);
  } finally {
    gone.abort();
  }
  return lines.join("\n");
}

const NOTHING = Buffer.alloc(0);
