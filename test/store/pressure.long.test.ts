// Tests every RPC that streams to clients with clients that request a lot and read nothing. The node's memory must stay bounded,
// other clients must be served, and a stream that ends midway must leave nothing behind.

import { once } from "node:events";
import { type ClientHttp2Session, connect } from "node:http2";
import {
  create,
  type DescMessage,
  type DescMethodStreaming,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { Election, file_etcd_election } from "../../src/gen/etcd/election_pb.js";
import { file_etcd_rpc, KV, Lease, Maintenance, Watch } from "../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { CallService } from "../../src/gen/raftnode/calls_pb.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { GetRequestSchema, KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { encodeRequest } from "../../src/rpc/exchange/exchange-codec.js";
import { clientOf } from "../support/client.js";
import { ownMethods } from "../support/every-method.js";
import { collectGarbage } from "../support/garbage.js";
import { TestCluster } from "./cluster.js";

const KIB = 1024;
const MIB = 1024 * KIB;
const VALUE = Buffer.alloc(128 * KIB, "v");
/** The number of writes while no client reads. They add up to 12 MiB for each of the `STREAMS` streams of each kind. */
const WRITES = 100;
const STREAMS = 8;
/** The limit per kind of stream, which allows a response or two per stream. Buffering all unread data would take 100 MiB or more. */
const BOUND_MIB = 60;
const KEY = "p/1";
/** The number of calls whose responses are never read. Larger numbers are limited by `maxCallMemoryBytes`. */
const CALLS = 5;

/** Encodes the requests, each as a gRPC or Connect message. */
function framed<D extends DescMessage>(schema: D, ...requests: readonly MessageInitShape<D>[]): Buffer {
  const frames = requests.flatMap((request) => {
    const body = toBinary(schema, create(schema, request));
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(body.length, 1);
    return [prefix, body];
  });
  return Buffer.concat(frames);
}

function times<T>(count: number, make: (at: number) => T): readonly T[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

interface Unread {
  readonly method: DescMethodStreaming;
  /** Everything that the client sends. */
  readonly requests: Buffer;
  /** Whether the client keeps its request stream open. */
  readonly staysOpen?: boolean;
}

const everyKey = { key: Buffer.alloc(1), rangeEnd: Buffer.alloc(1) };
const getCall = toBinary(GetRequestSchema, create(GetRequestSchema, { key: KEY }));

const UNREAD: readonly Unread[] = [
  {
    method: KvService.method.watch,
    requests: framed(KvService.method.watch.input, {
      range: { range: { case: "prefix", value: "" } },
      previousValues: true,
    }),
  },
  {
    method: Watch.method.watch,
    requests: framed(Watch.method.watch.input, {
      requestUnion: { case: "createRequest", value: { ...everyKey, prevKv: true } },
    }),
    staysOpen: true,
  },
  { method: KV.method.rangeStream, requests: framed(KV.method.rangeStream.input, everyKey) },
  {
    method: Election.method.observe,
    requests: framed(Election.method.observe.input, { name: Buffer.from("p") }),
  },
  {
    method: Lease.method.leaseKeepAlive,
    requests: framed(Lease.method.leaseKeepAlive.input, ...times(200 * WRITES, () => ({ ID: 1n }))),
    staysOpen: true,
  },
  {
    method: PlacementCenterService.method.streamRaftMessages,
    requests: framed(
      PlacementCenterService.method.streamRaftMessages.input,
      ...times(200 * WRITES, () => ({ confirm: true })),
    ),
    staysOpen: true,
  },
  {
    method: CallService.method.exchange,
    requests: Buffer.concat(
      times(CALLS, (id) => {
        const call = { id, path: "/raftnode.v1.KvService/Get", headers: {}, body: getCall, timeoutMs: 0 };
        return Buffer.concat(encodeRequest([call], []));
      }),
    ),
    staysOpen: true,
  },
  {
    method: RaftAdminService.method.downloadSnapshot,
    requests: framed(RaftAdminService.method.downloadSnapshot.input, {}),
  },
  {
    method: RaftAdminService.method.inspectState,
    requests: framed(RaftAdminService.method.inspectState.input, {}),
  },
  { method: Maintenance.method.snapshot, requests: framed(Maintenance.method.snapshot.input, {}) },
  {
    method: RaftMetricsService.method.watchMetrics,
    requests: framed(RaftMetricsService.method.watchMetrics.input, { intervalMs: 100 }),
  },
];

test("every RPC that streams responses is listed", async () => {
  const ofEtcd = [file_etcd_rpc, file_etcd_election].flatMap(({ services }) =>
    services.flatMap(({ methods }) => methods),
  );
  const all = [...(await ownMethods()), ...ofEtcd].filter(
    ({ methodKind }) => methodKind === "server_streaming" || methodKind === "bidi_streaming",
  );
  // The store does not serve these: see test/client/database.
  const listed = new Set<object>([
    ...UNREAD.map(({ method }) => method),
    DatabaseService.method.changes,
    DatabaseService.method.view,
  ]);
  expect(all.filter((method) => !listed.has(method)).map(String)).toEqual([]);
});

function usedBytes(): number {
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/** Opens a stream in its own session, waits for the response headers, and never reads the body. */
async function openUnread(address: string, { method, requests, staysOpen = false }: Unread) {
  const session = connect(`http://${address}`);
  session.on("error", () => undefined);
  onTestFinished(() => session.destroy());
  const protocol = method === CallService.method.exchange ? "connect" : "grpc";
  const stream = session.request({
    ":method": "POST",
    ":path": `/${method.parent.typeName}/${method.name}`,
    "content-type": `application/${protocol}+proto`,
    te: "trailers",
  });
  stream.on("error", () => undefined);
  const responded = once(stream, "response");
  stream.write(requests);
  if (!staysOpen) stream.end();
  const [headers] = await responded;
  expect(headers, `${method}`).toMatchObject({ ":status": 200 });
  return session;
}

test("clients that never read use bounded memory, and others are still served", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, {
    overrides: { limits: { historyBytes: MIB } },
  });
  const [address = ""] = cluster.endpoints;
  const client = clientOf([address]);
  for (let number = 0; number < WRITES; number += 1) await client.set(`full/${number}`, VALUE);
  await client.set(KEY, VALUE);
  const open = new Map<Unread, readonly ClientHttp2Session[]>();
  for (const kind of UNREAD) {
    open.set(kind, await Promise.all(times(STREAMS, () => openUnread(address, kind))));
  }
  for (let number = 0; number < WRITES; number += 1) await client.set(KEY, VALUE);
  await memoryAtRest();
  // The memory that is freed when streams close shows what they cost.
  const costs: Record<string, number> = {};
  for (const [{ method }, sessions] of open) {
    const before = usedBytes();
    await Promise.all(sessions.map((session) => closed(session)));
    await client.get(KEY);
    costs[`${method}`] = Math.round((before - usedBytes()) / MIB);
  }
  expect(
    Object.entries(costs).filter(([, mebibytes]) => mebibytes > BOUND_MIB),
    "MiB",
  ).toEqual([]);
});

/** Waits until the writes are on disk and their buffers are released. */
async function memoryAtRest(): Promise<void> {
  let before = Number.POSITIVE_INFINITY;
  const isAtRest = () => {
    const now = usedBytes();
    const freed = before - now;
    before = now;
    return freed < MIB;
  };
  await expect.poll(isAtRest, { interval: 100 }).toBe(true);
}

async function closed(session: ClientHttp2Session): Promise<void> {
  const gone = once(session, "close");
  session.destroy();
  await gone;
}
