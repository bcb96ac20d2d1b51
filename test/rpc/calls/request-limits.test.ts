// Limits on the cost of a request before and during decoding, for every protocol.

import { gzipSync } from "node:zlib";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { KV } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { type CallGuard, UNAUTHENTICATED } from "../../../src/rpc/calls/call-guard.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import { PROTOCOLS, type Protocol } from "../support/protocols.js";
import { inMemoryNode, settle, textOf } from "./in-memory-node.js";

const GET = "/raftnode.v1.KvService/Get";
const EXHAUSTED = /resource_exhausted|(grpc-status|code)\W+8|larger than configured|too many fields/;

function nodeWith(guard?: CallGuard, maxBytes = 100_000) {
  const served: string[] = [];
  const routes = (router: ConnectRouter): void => {
    router.service(KvService, {
      get: () => ({ found: served.push("get") > 0 }),
      async *watch() {
        yield { revision: BigInt(served.push("watch")) };
      },
    });
    router.rpc(KV.method.txn, () => ({ succeeded: served.push("txn") > 0 }));
  };
  return { ...inMemoryNode({ routes, guard, maxBytes }), served };
}

function bodyOf({ path, type }: Protocol, binary: Buffer, json: string): Buffer {
  if (path === EXCHANGE_PATH) {
    return Buffer.concat(encodeRequest([{ id: 1, path: GET, headers: {}, body: binary, timeoutMs: 0 }], []));
  }
  const message = type.endsWith("json") ? Buffer.from(json) : binary;
  return /grpc|connect/.test(type) ? framed(message) : message;
}

/** One unknown field of 16 KiB. */
const LARGE = [
  Buffer.concat([Buffer.from([0xfa, 0x07, 0x80, 0x80, 0x01]), Buffer.alloc(16_384)]),
  `{"unknown":"${"x".repeat(16_384)}"}`,
] as const;

describe.each(PROTOCOLS)("%s", (_, protocol) => {
  test("rejects an unknown caller without decoding its request", async () => {
    const { open } = nodeWith(() => {
      throw new ConnectError("unknown caller", Code.Unauthenticated);
    });
    const malformed = bodyOf(protocol, Buffer.from([0xff]), "{x}");
    expect(textOf(await open(protocol).finish(malformed))).toContain("unknown caller");
  });

  test("accepts only small requests for a method that needs no credentials", async () => {
    const [login, other] = [nodeWith(() => UNAUTHENTICATED), nodeWith()];
    await other.open(protocol).finish(bodyOf(protocol, ...LARGE));
    expect(textOf(await login.open(protocol).finish(bodyOf(protocol, ...LARGE)))).toMatch(EXHAUSTED);
    expect([login.served.length, other.served.length]).toEqual([0, 1]);
  });

  test("rejects a request with too many fields before decoding it", async () => {
    const { open, served } = nodeWith();
    const nested = `{"unknown":${"[".repeat(20_000)}${"]".repeat(20_000)}}`;
    const body = bodyOf(protocol, Buffer.alloc(60_000, Buffer.from([0xf8, 0x07, 0])), nested);
    expect(textOf(await open(protocol).finish(body))).toMatch(/too many fields.*Send fewer/);
    expect(served).toEqual([]);
  });
});

test.each([
  ["as messages", [0x0a, 0]],
  // protobuf-es follows the schema, so it also decodes these as messages.
  ["as numbers", [0x08, 0]],
])("rejects too many empty comparisons when they are tagged %s", async (_, field) => {
  const call = nodeWith().open({ path: "/etcdserverpb.KV/Txn", type: "application/proto" });
  expect(textOf(await call.finish(Buffer.alloc(8_000, Buffer.from(field))))).toContain("too many fields");
});

test.each([
  { type: "application/grpc", flags: 0x02 },
  { type: "application/grpc-web", flags: 0x80 },
])("a request's frame with the flag of an end is refused: %o", async ({ type, flags }) => {
  const { open, served } = nodeWith();
  const response = await open({ path: GET, type }).finish(Buffer.from([flags, 0, 0, 0, 0]));
  expect(decodeURIComponent(textOf(response))).toContain("unexpected end flag");
  expect(served).toEqual([]);
});

test("a compressed login may not expand beyond the small limit", async () => {
  const { open, served } = nodeWith(() => UNAUTHENTICATED);
  const call = open({ path: GET, type: "application/proto" }, { "content-encoding": "gzip" });
  expect(textOf(await call.finish(gzipSync(LARGE[0])))).toMatch(EXHAUSTED);
  expect(served).toEqual([]);
});

test("a large first call on an exchange is charged to the clients' budget", async () => {
  const { open, served } = nodeWith(() => undefined, 5_000_000);
  // One unknown field of 4 MiB, which is twice the budget of unauthenticated callers.
  const body = Buffer.concat([
    Buffer.from([0xfa, 0x07, 0x80, 0x80, 0x80, 0x02]),
    Buffer.alloc(4 * 1024 ** 2),
  ]);
  const { stream } = open({ path: EXCHANGE_PATH, type: "application/connect+proto" });
  const bytes = Buffer.concat(encodeRequest([{ id: 1, path: GET, headers: {}, body, timeoutMs: 0 }], []));
  for (let at = 0; at < bytes.length; at += 65_536) {
    stream.take(Buffer.from(bytes.subarray(at, at + 65_536)));
    stream.memory.enforce();
  }
  await settle();
  expect(served).toEqual(["get"]);
});

test("an exchange ends when a call has too many headers", async () => {
  const headers = Object.fromEntries(Array.from({ length: 10_000 }, (_, nth) => [`h${nth}`, ""]));
  const calls = encodeRequest([{ id: 1, path: GET, headers, body: Buffer.alloc(0), timeoutMs: 0 }], []);
  const call = nodeWith().open({ path: EXCHANGE_PATH, type: "application/connect+proto" });
  expect(textOf(await call.finish(Buffer.concat(calls)))).toContain("headers of a call exceed");
});

test.each([
  ["application/grpc", "grpc-encoding", "grpc-accept-encoding"],
  ["application/grpc-web", "grpc-encoding", "grpc-accept-encoding"],
  ["application/proto", "content-encoding", "accept-encoding"],
])("a refused compression of %s is answered with the accepted ones", async (type, header, acceptHeader) => {
  const { headers } = await nodeWith()
    .open({ path: GET, type }, { [header]: "zip" })
    .finish();
  expect(headers[0]?.[acceptHeader]).toBe("gzip,br");
});
