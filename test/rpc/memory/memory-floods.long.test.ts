// Clients try every way to make a real server hold several times its memory budget. The server has a small heap, so it dies if it
// keeps their decoded requests. It must stay within the budget, serve peers meanwhile, and free everything afterwards.

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { type ClientHttp2Session, connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { create, type MessageInitShape, toBinary, toJsonString } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { TxnRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { smallHeap } from "../../support/small-heap.js";
import { END_HEADERS, END_STREAM, frame, PREFACE, SETTINGS, Type } from "../http2/raw-client.js";

const KiB = 1024;
const BUDGET_BYTES = 6 * KiB * KiB;
const MESSAGE_BYTES = 200 * KiB;
/** Three times the budget. */
const LARGE_CALLS = 90;
const LIMITS = { maxCallMemoryBytes: BUDGET_BYTES, maxMessageBytes: 300 * KiB, maxEnvelopeBytes: KiB };
const TXN = "/etcdserverpb.KV/Txn";

interface Protocol {
  readonly http: "1.1" | "2";
  readonly path: string;
  readonly type: string;
  /** The header that names the compression. Undefined if there is none. */
  readonly encoding?: string;
}

const stream = (kind: string): string => `/etcdserverpb.Watch/${kind}_streaming`;
const CONNECT = { path: TXN, type: "application/proto", encoding: "content-encoding" };
const GATEWAY = { path: "/json/txn", type: "application/json" };
const PROTOCOLS: Readonly<Record<string, Protocol>> = {
  gRPC: { http: "2", path: TXN, type: "application/grpc", encoding: "grpc-encoding" },
  "a gRPC stream": { http: "2", path: stream("bidi"), type: "application/grpc", encoding: "grpc-encoding" },
  "Connect in JSON": { ...CONNECT, http: "2", type: "application/json" },
  "an exchange": { http: "2", path: EXCHANGE_PATH, type: "application/connect+proto" },
  "the gateway on HTTP/2": { ...GATEWAY, http: "2" },
  "Connect on HTTP/1.1": { ...CONNECT, http: "1.1" },
  "a gRPC-Web stream on HTTP/1.1": {
    http: "1.1",
    path: stream("server"),
    type: "application/grpc-web",
    encoding: "grpc-encoding",
  },
  "the gateway on HTTP/1.1": { ...GATEWAY, http: "1.1" },
};

interface Flood {
  readonly calls: number;
  readonly request: MessageInitShape<typeof TxnRequestSchema>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly isIncomplete?: boolean;
  readonly isCompressed?: boolean;
  readonly isCancelled?: boolean;
  /** On HTTP/1.1, all requests share a connection. Otherwise the kernel would buffer their responses. */
  readonly isPipelined?: boolean;
}

const LARGE = { compare: [{ key: Buffer.alloc(MESSAGE_BYTES, 1) }] };
const PEER_MESSAGE = gzipSync(toBinary(TxnRequestSchema, create(TxnRequestSchema, LARGE)));
const FLOODS: Readonly<Record<string, Flood>> = {
  "large headers": { calls: 800, request: {}, headers: { "x-padding": "x".repeat(15 * KiB) } },
  "incomplete bodies": { calls: LARGE_CALLS, request: LARGE, isIncomplete: true },
  "requests that wait in their handlers": { calls: LARGE_CALLS, request: LARGE },
  "compressed requests": { calls: LARGE_CALLS, request: LARGE, isCompressed: true },
  "requests of many small fields": { calls: LARGE_CALLS, request: { compare: Array(1_500).fill({}) } },
  "cancelled calls whose handlers keep running": {
    calls: LARGE_CALLS,
    request: LARGE,
    headers: { "x-ignore-cancel": "1" },
    isCancelled: true,
  },
  "unread responses": {
    calls: LARGE_CALLS,
    request: {},
    headers: { "x-large-response": "1" },
    isPipelined: true,
  },
};

interface Report {
  readonly port: number;
  readonly usedBytes: number;
  readonly chargedBytes: number;
}

let server: ChildProcess;
let idle: Report;
let peer: ClientHttp2Session;

async function ask(command: "look" | "measure" | "release"): Promise<Report> {
  const done = new AbortController();
  const { signal } = done;
  server.send(command);
  const died = once(server, "exit", { signal }).then(() => Promise.reject(new Error("the server died")));
  const [report] = await Promise.race([once(server, "message", { signal }), died]).finally(() =>
    done.abort(),
  );
  return report;
}

beforeAll(async () => {
  const script = fileURLToPath(new URL("../support/flooded-server.mjs", import.meta.url));
  server = fork(script, [JSON.stringify({ limits: LIMITS, messageBytes: MESSAGE_BYTES })], {
    execArgv: [...smallHeap(64), "--expose-gc"],
  });
  idle = await ask("measure");
  peer = connectHttp2(`http://127.0.0.1:${idle.port}`);
});

afterAll(() => {
  peer.destroy();
  server.kill();
});

/** Sends a large Raft message, and returns the HTTP status. It is compressed, so it waits for all earlier compressed requests. */
async function sendAsPeer(): Promise<unknown> {
  const path = "/raftnode.v1.PlacementCenterService/SendRaftMessage";
  const type = { "content-type": "application/proto", "content-encoding": "gzip" };
  const call = peer.request({ ":method": "POST", ":path": path, ...type });
  call.end(PEER_MESSAGE);
  const [headers] = await once(call.resume(), "response");
  return headers[":status"];
}

function bodyOf({ path, type }: Protocol, { request, isCompressed }: Flood): Buffer {
  const message = create(TxnRequestSchema, request);
  const isJson = type.endsWith("json");
  const plain = Buffer.from(
    isJson ? toJsonString(TxnRequestSchema, message) : toBinary(TxnRequestSchema, message),
  );
  if (path === EXCHANGE_PATH) {
    return Buffer.concat(encodeRequest([{ id: 1, path: TXN, headers: {}, body: plain, timeoutMs: 0 }], []));
  }
  const body = isCompressed === true ? gzipSync(plain) : plain;
  return type.includes("grpc") ? framed(body, isCompressed === true ? 1 : 0) : body;
}

/** Sends the flood without reading anything, and resolves with a function that disconnects. */
async function flood(protocol: Protocol, kind: Flood): Promise<() => void> {
  const whole = bodyOf(protocol, kind);
  const body = kind.isIncomplete === true ? whole.subarray(0, -1) : whole;
  const encoding = kind.isCompressed === true ? { [protocol.encoding ?? ""]: "gzip" } : {};
  const headers = { "content-type": protocol.type, ...kind.headers, ...encoding };
  const clients: (Socket | ClientHttp2Session)[] = [];
  const session = connectHttp2(`http://127.0.0.1:${idle.port}`, {
    settings: { initialWindowSize: 0 },
    maxSessionMemory: 1_000,
  }).on("error", () => undefined);
  await once(session, "remoteSettings");
  const repeats = protocol.http === "1.1" && kind.isPipelined === true ? kind.calls : 1;
  for (let sent = 0; sent < kind.calls; sent += repeats) {
    // The server may end a flood by closing its connection.
    if (protocol.http === "2" && (session.closed || session.destroyed)) break;
    const call =
      protocol.http === "2"
        ? session.request({ ":method": "POST", ":path": protocol.path, ...headers })
        : connect(idle.port, "127.0.0.1").pause();
    call.on("error", () => undefined);
    if ("remotePort" in call) {
      clients.push(call);
      const lines = Object.entries({ ...headers, host: "localhost", "content-length": whole.length });
      const head = `POST ${protocol.path} HTTP/1.1\r\n${lines.map((line) => `${line.join(": ")}\r\n`).join("")}\r\n`;
      call.write(
        head + (repeats === 1 ? "" : `${body.toString("latin1")}${head}`.repeat(repeats - 1)),
        "latin1",
      );
    }
    await new Promise((resolve) => {
      call.once("close", resolve);
      // An evicted call gets a response, and then neither closes nor finishes its write while that is unread.
      call.once("response", resolve);
      if (protocol.http === "2" && kind.isIncomplete !== true) call.end(body, () => resolve(undefined));
      else call.write(body, resolve);
    });
    if (kind.isCancelled !== true) continue;
    await sendAsPeer();
    call.destroy();
  }
  return () => {
    for (const client of [...clients, session]) client.destroy();
  };
}

/** On HTTP/1.1, the server may still be discarding the bodies of refused calls, which no charge shows. */
async function measureAtRest(): Promise<Report> {
  let [before, now] = [await ask("measure"), await ask("measure")];
  while (now.usedBytes < before.usedBytes) [before, now] = [now, await ask("measure")];
  return before;
}

async function expectBounded(disconnect: () => void): Promise<void> {
  // The server has received everything once its charge stops changing.
  for (let before = -1, now = 0; before !== now; now = (await ask("look")).chargedBytes) {
    before = now;
    expect(await sendAsPeer()).toBe(200);
  }
  const { usedBytes, chargedBytes } = await measureAtRest();
  disconnect();
  await expect.poll(async () => (await ask("release")).chargedBytes, { interval: 5 }).toBe(0);
  const after = await ask("measure");
  expect(chargedBytes).toBeLessThanOrEqual(BUDGET_BYTES);
  expect(usedBytes - after.usedBytes, "memory held during the flood").toBeLessThan(BUDGET_BYTES);
  expect(after.usedBytes - idle.usedBytes, "memory kept after the flood").toBeLessThan(BUDGET_BYTES);
}

describe.each(Object.entries(PROTOCOLS))("floods over %s", (_, protocol) => {
  const possible = Object.entries(FLOODS).filter(
    ([, kind]) => !kind.isCompressed || protocol.encoding !== undefined,
  );
  test.each(possible)("the server stays within its budget under %s", async (_, kind) =>
    expectBounded(await flood(protocol, kind)),
  );
});

test("a client that reads none of its error responses is disconnected", async () => {
  const socket = connect(idle.port, "127.0.0.1").pause();
  socket.on("error", () => undefined).write(Buffer.concat([PREFACE, SETTINGS]));
  const path = Buffer.from(`/${"x".repeat(120)}`);
  // POST, http and a literal path in HPACK.
  const pseudo = Buffer.concat([Buffer.from([0x83, 0x86, 0x04, path.length]), path]);
  const block = Buffer.concat([pseudo, encodeTrailers([["content-type", "application/grpc"]])]);
  for (let id = 1; !socket.destroyed;) {
    const calls = Array.from({ length: 1_000 }, (_, nth) => id + 2 * nth);
    id += 2 * calls.length;
    const frames = calls.map((each) => frame(Type.headers, END_HEADERS | END_STREAM, each, block));
    await new Promise((resolve) => socket.write(Buffer.concat(frames), resolve));
  }
  await expectBounded(() => undefined);
});

test("the default limits allow a 1.5 MiB request and a 64 MiB response", async () => {
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    logger: new RecordingLogger(),
    shutdownGraceMs: 0,
    routes: (router) => router.rpc(KvService.method.get, () => ({ value: Buffer.alloc(64 * 1024 ** 2) })),
  });
  onTestFinished(() => listener.close());
  const baseUrl = `http://127.0.0.1:${listener.address.port}`;
  const { value } = await createClient(KvService, createGrpcTransport({ baseUrl })).get({
    key: "k".repeat(1.5 * 1024 ** 2),
  });
  expect(value.length).toBe(64 * 1024 ** 2);
});
