// A node in a container of 512 MiB, with crowds of clients that together request many times as much. Those that read get
// everything, those that do not are evicted, and the process stays below the limit.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request as requestHttp1 } from "node:http";
import { type ClientHttp2Stream, connect, constants } from "node:http2";
import type { Readable } from "node:stream";
import {
  create,
  type DescMessage,
  type DescMethod,
  type MessageInitShape,
  toBinary,
  toJsonString,
} from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  KV,
  Maintenance,
  RangeRequest_SortTarget,
  Watch,
  type WatchCreateRequestSchema,
  WatchRequestSchema,
} from "../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { framed } from "../../src/rpc/wire/message-frames.js";
import type { PlacementClient } from "../../src/store/client/client.js";
import { clientOf } from "../support/client.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { MAIN } from "./support.js";

const MIB = 1024 * 1024;
const LIMIT_MIB = 512;
/** The size of the values of `KEYS` keys, and of the hot one. */
const VALUE_BYTES = 400_000;
const KEYS = 100;
const HOT_BYTES = 1_400_000;
/** The number of keys in a small range. */
const FEW_KEYS = 10;
const DEADLINE_MS = 60_000;

/** Tests cannot create a cgroup, so the node is told the limit as Node.js would tell it, and gets the heap that Node.js would choose. */
const IN_CONTAINER = [
  `--max-old-space-size=${LIMIT_MIB / 2}`,
  // As in the image. Otherwise the size would follow from the memory of this machine.
  "--max-semi-space-size=16",
  `--import=data:text/javascript,process.constrainedMemory=()=>${LIMIT_MIB * MIB}`,
];

const bytes = (text: string): Buffer => Buffer.from(text);
const ALL = { key: bytes("k/"), rangeEnd: bytes("k0") };
/** The first ten keys. */
const FEW = { key: bytes("k/00"), rangeEnd: bytes("k/01") };
const OWN_ALL = { range: { case: "prefix", value: "k/" } } as const;

interface Node {
  readonly address: string;
  readonly gateway: string;
  /** Writes the hot key. */
  readonly put: () => Promise<unknown>;
  /** Returns the largest size so far, without the mapped files that the kernel can reclaim. */
  readonly peakMib: () => number;
}

async function startNode(): Promise<Node> {
  const [address = "", gateway = ""] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const flags = [
    "--id=1",
    "--cluster-id=t",
    `--data=${temporaryFolder()}`,
    `--listen=${address}`,
    `--etcd=${gateway}`,
    `--members=1=${address}`,
  ];
  const args = [...IN_CONTAINER, MAIN, "start", ...flags, `--default-deadline-ms=${DEADLINE_MS}`];
  const node = new TestProcess(process.execPath, args);
  let peakMib = 0;
  const timer = setInterval(() => {
    if (node.child.exitCode !== null || node.child.signalCode !== null) return;
    const [, kib = 0] = /RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${node.child.pid}/status`, "utf8")) ?? [];
    peakMib = Math.max(peakMib, Number(kib) / 1024);
    if (peakMib > LIMIT_MIB) node.signal("SIGKILL");
  }, 10);
  onTestFinished(() => {
    clearInterval(timer);
    return node.kill();
  });
  await node.says(/"msg":"listening"/);
  const kv = createClient(KV, createGrpcTransport({ baseUrl: `http://${address}` }));
  const put = (): Promise<unknown> => kv.put({ key: bytes("hot"), value: Buffer.alloc(HOT_BYTES, "h") });
  await put();
  const value = Buffer.alloc(VALUE_BYTES, "v");
  const keys = times(KEYS, (at) => bytes(`k/${String(at).padStart(3, "0")}`));
  // All values at once would be four times the 10 MB that Node.js allows a client's session.
  for (let at = 0; at < KEYS; at += FEW_KEYS)
    await Promise.all(keys.slice(at, at + FEW_KEYS).map((key) => kv.put({ key, value })));
  return {
    address,
    gateway,
    put,
    peakMib: () => peakMib,
  };
}

function times<T>(count: number, make: (at: number) => T): readonly T[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

interface Call {
  /** Resolves when the response has begun. */
  readonly begun: Promise<unknown>;
  /** Resolves with the reason if the response ended before it had the expected size. */
  readonly outcome: Promise<string>;
}

type Open = (node: Node, expectedBytes: number) => Call;

function read(body: Readable, expectedBytes: number, failure: () => string): Promise<string> {
  let received = 0;
  return new Promise((resolve) => {
    body.on("data", ({ length }: Buffer) => {
      received += length;
      if (received >= expectedBytes) resolve("complete");
    });
    body.on("close", () => resolve(`${failure()} after ${received} bytes`));
  });
}

type Method<I extends DescMessage> = DescMethod & { readonly input: I };

/** Opens a stream on a connection of its own. */
function openGrpc(
  { address }: Node,
  method: DescMethod,
  body: Buffer,
  initialWindowSize: number,
): ClientHttp2Stream {
  const session = connect(`http://${address}`, { settings: { initialWindowSize } }).on("error", () => {});
  onTestFinished(() => session.destroy());
  const path = `/${method.parent.typeName}/${method.name}`;
  const stream = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc" });
  return stream.on("error", () => {}).end(body);
}

function bodyOf<I extends DescMessage>(input: I, requests: readonly MessageInitShape<I>[]): Buffer {
  return Buffer.concat(requests.map((request) => framed(toBinary(input, create(input, request)))));
}

function grpc<I extends DescMessage>(method: Method<I>, ...requests: readonly MessageInitShape<I>[]): Open {
  const body = bodyOf<I>(method.input, requests);
  return (node, expectedBytes) => {
    const stream = openGrpc(node, method, body, MIB);
    let status: unknown;
    for (const event of ["response", "trailers"])
      stream.on(event, (headers) => {
        status = headers["grpc-message"] ?? headers[":status"];
      });
    const outcome = read(stream, expectedBytes, () => `${status}, reset code ${stream.rstCode}`);
    return { begun: Promise.race([new Promise((begun) => stream.once("data", begun)), outcome]), outcome };
  };
}

function json<I extends DescMessage>(path: string, schema: I, request: MessageInitShape<I>): Open {
  return ({ gateway }, expectedBytes) => {
    const headers = { "content-type": "application/json" };
    const call = requestHttp1(`http://${gateway}${path}`, { method: "POST", headers, agent: false });
    onTestFinished(() => void call.destroy());
    const begun = once(call.end(toJsonString(schema, create(schema, request))), "response");
    call.on("error", () => {});
    const outcome = begun.then(
      ([response]) => read(response, (expectedBytes * 4) / 3, () => `HTTP ${response.statusCode}`),
      String,
    );
    return { begun: begun.catch(() => {}), outcome };
  };
}

/** Makes calls that share a stream. `run` resolves with the size of the values that it got. */
function exchange(run: (client: PlacementClient) => Promise<number>): Open {
  return ({ address }, expectedBytes) => {
    const client = clientOf([address], { deadlineMs: DEADLINE_MS });
    const outcome = run(client).then(
      (size) => (size >= expectedBytes ? "complete" : `${size} bytes`),
      String,
    );
    return { begun: outcome, outcome };
  };
}

function creation(
  value: MessageInitShape<typeof WatchCreateRequestSchema>,
): MessageInitShape<typeof WatchRequestSchema> {
  return { requestUnion: { case: "createRequest", value } };
}

interface Crowd {
  readonly clients: number;
  readonly open: Open;
  /** The size of the values that each client must get. */
  readonly bytes: number;
  /** The hot key is written once all clients have got their first response. */
  readonly isLive?: boolean;
}

const { range, rangeStream, txn } = KV.method;
const { watch } = Watch.method;
const HOT = { key: bytes("hot") };
const OWN_HOT = { range: { case: "key", value: "hot" } } as const;
const ALL_BYTES = KEYS * VALUE_BYTES;
const FEW_BYTES = FEW_KEYS * VALUE_BYTES;
const READ_ALL = { request: { case: "requestRange", value: ALL } } as const;
const READ_FEW = { request: { case: "requestRange", value: FEW } } as const;
const PUT = { request: { case: "requestPut", value: { key: bytes("other") } } } as const;

const CROWDS: Readonly<Record<string, Readonly<Record<string, Crowd>>>> = {
  "etcd's watches": {
    "live watches": { clients: 300, open: grpc(watch, creation(HOT)), bytes: HOT_BYTES, isLive: true },
    "live watches on one stream, with previous values": {
      clients: 1,
      open: grpc(watch, ...times(100, () => creation({ ...HOT, prevKv: true, startRevision: 1n }))),
      bytes: 100 * 3 * HOT_BYTES,
      isLive: true,
    },
    "watches that catch up": {
      clients: 150,
      open: grpc(watch, creation({ ...FEW, startRevision: 1n })),
      bytes: FEW_BYTES,
    },
    "watches that catch up in fragments": {
      clients: 10,
      open: grpc(watch, creation({ ...ALL, startRevision: 1n, fragment: true })),
      bytes: ALL_BYTES,
    },
  },
  "etcd's reads": {
    gets: { clients: 300, open: grpc(range, HOT), bytes: HOT_BYTES },
    ranges: { clients: 12, open: grpc(range, ALL), bytes: ALL_BYTES },
    "sorted ranges": {
      clients: 10,
      open: grpc(range, { ...ALL, sortTarget: RangeRequest_SortTarget.MOD }),
      bytes: ALL_BYTES,
    },
    "range streams": { clients: 100, open: grpc(rangeStream, FEW), bytes: FEW_BYTES },
    "transactions that read": { clients: 10, open: grpc(txn, { success: [READ_ALL] }), bytes: ALL_BYTES },
    "transactions that write": {
      clients: 100,
      open: grpc(txn, { success: [PUT, READ_FEW] }),
      bytes: FEW_BYTES,
    },
    snapshots: { clients: 4, open: grpc(Maintenance.method.snapshot, {}), bytes: ALL_BYTES },
  },
  "the store's own API": {
    "live watches, with previous values": {
      clients: 150,
      open: grpc(KvService.method.watch, { range: OWN_HOT, previousValues: true }),
      bytes: 2 * HOT_BYTES,
      isLive: true,
    },
    "watches that catch up": {
      clients: 150,
      open: grpc(KvService.method.watch, {
        range: { range: { case: "prefix", value: "k/00" } },
        fromRevision: 1n,
      }),
      bytes: FEW_BYTES,
    },
    ranges: { clients: 100, open: grpc(KvService.method.range, { range: OWN_ALL }), bytes: FEW_BYTES },
    transactions: {
      clients: 100,
      open: grpc(KvService.method.txn, {
        success: [{ operation: { case: "range", value: { range: OWN_ALL } } }],
      }),
      bytes: FEW_BYTES,
    },
    "gets that share a stream": {
      clients: 2,
      open: exchange(async (client) => {
        const values = await Promise.all(
          times(150, async () => (await client.get("hot"))?.value.length ?? 0),
        );
        return values.reduce((sum, length) => sum + length);
      }),
      bytes: 150 * HOT_BYTES,
    },
    snapshots: {
      clients: 4,
      open: grpc(RaftAdminService.method.downloadSnapshot, { take: true }),
      bytes: ALL_BYTES,
    },
  },
  "JSON over HTTP/1.1": {
    "live watches": {
      clients: 20,
      open: json("/v3/watch", WatchRequestSchema, creation(HOT)),
      bytes: HOT_BYTES,
      isLive: true,
    },
    ranges: { clients: 3, open: json("/v3/kv/range", range.input, ALL), bytes: ALL_BYTES },
    transactions: {
      clients: 10,
      open: json("/v3/kv/txn", txn.input, { success: [PUT, READ_FEW] }),
      bytes: FEW_BYTES,
    },
  },
};

describe.runIf(process.platform === "linux")(`a node with ${LIMIT_MIB} MiB`, () => {
  test.each(Object.entries(CROWDS))("serves every client of %s", async (_, crowds) => {
    const node = await startNode();
    for (const [name, { clients, open, bytes, isLive }] of Object.entries(crowds)) {
      const calls = times(clients, () => open(node, bytes));
      await Promise.all(calls.map(({ begun }) => begun));
      if (isLive === true) await node.put();
      const outcomes = new Set(await Promise.all(calls.map(({ outcome }) => outcome)));
      expect(node.peakMib(), name).toBeLessThan(LIMIT_MIB);
      expect([...outcomes], name).toEqual(["complete"]);
    }
  });

  test("survives a burst of large writes, and responds to each of them", async () => {
    const node = await startNode();
    const open = grpc(KV.method.put, { ...HOT, value: Buffer.alloc(HOT_BYTES) });
    const outcomes = await Promise.all(times(250, () => open(node, 1).outcome));
    expect(node.peakMib()).toBeLessThan(LIMIT_MIB);
    expect(outcomes).toContain("complete");
    // If the disk of this machine stalls, some are refused.
    expect(outcomes.filter((outcome) => !/^complete|^503|^etcdserver: /.test(outcome))).toEqual([]);
    await node.put();
  });

  test("tells clients that do not read to retry, and serves one that waits behind them", async () => {
    const node = await startNode();
    const stalled = openGrpc(node, range, bodyOf(range.input, [ALL]), 0);
    await once(stalled, "response");
    const evicted = new Promise((resolve) => stalled.once("close", resolve));
    expect(await grpc(range, ALL)(node, ALL_BYTES).outcome).toBe("complete");
    await evicted;
    expect(stalled.rstCode).toBe(constants.NGHTTP2_REFUSED_STREAM);
  });
});
