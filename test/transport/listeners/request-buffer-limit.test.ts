// Requests that take long to arrive, or never end, have a bounded room together; short ones are not in their way.

import { type EventEmitter, once } from "node:events";
import { request as httpRequest } from "node:http";
import { type ClientHttp2Stream, connect as connectHttp2, constants } from "node:http2";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import fc from "fast-check";
import { afterEach, describe, expect, it } from "vitest";
import { Lease } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService, SetRequestSchema } from "../../../src/gen/service_pb.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/transport/exchange/exchange-codec.js";
import { listenHttp1 } from "../../../src/transport/listeners/http1-server.js";
import { listenHttp2 } from "../../../src/transport/listeners/http2-server.js";
import {
  type BufferedRequest,
  RequestBufferLimit,
} from "../../../src/transport/listeners/request-buffer-limit.js";
import { propertyRuns } from "../../support/property.js";
import { RecordingLogger } from "../support/doubles.js";
import { type OpenCall, openOnHttp1 } from "../support/ways.js";

const KiB = 1024;
const cleanups: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

const options = () => ({
  ...{ host: "127.0.0.1", port: 0, logger: new RecordingLogger(), shutdownGraceMs: 20 },
  routes: (router: ConnectRouter) => router.service(KvService, { set: () => ({ revision: 7n }) }),
  limits: { maxRequestBufferBytes: 500 * KiB },
});
const PATH = "/raftnode.v1.KvService/Set";
const GATEWAY_PATH = "/v3/kv/put";
/** Part of a message that says it is longer. */
const LARGE = Buffer.alloc(200 * KiB, Buffer.from([0, 0, 4, 0, 0]));

/** Whatever it fails of. */
const closed = (call: EventEmitter): Promise<void> => new Promise((resolve) => call.once("close", resolve));

describe("requests that are still arriving", () => {
  it("are given up in the order in which they began, as many as it takes", () => {
    const requestBuffers = new RequestBufferLimit(100 * KiB);
    const givenUp: string[] = [];
    const begin = (name: string) => requestBuffers.begin(() => givenUp.push(name));
    const [a, b, c] = [begin("a"), begin("b"), begin("c")];
    requestBuffers.hold(a, 10 * KiB);
    requestBuffers.hold(b, 20 * KiB);
    requestBuffers.hold(c, 40 * KiB);
    requestBuffers.end(a);
    expect(givenUp).toEqual([]);
    requestBuffers.hold(c, 70 * KiB);
    expect(givenUp).toEqual(["b"]);
    requestBuffers.hold(b, 1000 * KiB);
    requestBuffers.hold(c, 90 * KiB);
    expect(givenUp).toEqual(["b"]);
    // Requests of which nothing has come take up room too.
    for (let more = 0; more < 12; more += 1) begin("small");
    expect(givenUp).toEqual(["b", "c"]);
  });

  it("may fill their room to the last byte", () => {
    const requestBuffers = new RequestBufferLimit(20 * KiB);
    const givenUp: string[] = [];
    const begin = (name: string) => requestBuffers.begin(() => givenUp.push(name));
    const [, second] = [begin("first"), begin("second")];
    requestBuffers.hold(second, 4 * KiB);
    expect(givenUp).toEqual([]);
    requestBuffers.hold(second, 12 * KiB);
    expect(givenUp).toEqual(["first"]);
  });

  it("are none any more when they have come in full, although their exchange goes on", async () => {
    const listener = await listenHttp2(options());
    cleanups.push(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    cleanups.push(async () => session.destroy());
    const value = new Uint8Array(200 * KiB);
    const body = toBinary(SetRequestSchema, create(SetRequestSchema, { key: "k", value }));
    const message = Buffer.concat(
      encodeRequest([{ id: 1, path: PATH, headers: {}, body, timeoutMs: 0 }], []),
    );
    const streams: ClientHttp2Stream[] = [];
    for (let nth = 0; nth < 4; nth += 1) {
      const type = { "content-type": "application/connect+proto" };
      const stream = session.request({ ":method": "POST", ":path": EXCHANGE_PATH, ...type });
      stream.on("error", () => undefined);
      stream.write(message);
      await once(stream, "data");
      streams.push(stream);
    }
    for (const [nth, { closed }] of streams.entries())
      expect(closed, `streams[${nth}] is closed`).toBe(false);
  });

  it("are as many as a plain list says, whoever begins, goes on, ends or ends twice", () => {
    const MAX = 60 * KiB;
    const step = fc.record({
      act: fc.constantFrom("begin", "hold", "hold", "end"),
      which: fc.nat(7),
      size: fc.nat(30 * KiB),
    });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        const limit = new RequestBufferLimit(MAX);
        const all: { readonly buffered: BufferedRequest; bytes: number; isOpen: boolean }[] = [];
        const givenUp: number[] = [];
        const expected: number[] = [];
        const settle = (): void => {
          for (const [at, request] of all.entries()) {
            const bytes = all.reduce((sum, { isOpen, bytes }) => sum + (isOpen ? bytes + 8 * KiB : 0), 0);
            if (bytes <= MAX || !request.isOpen) continue;
            request.isOpen = false;
            expected.push(at);
          }
          expect(givenUp).toEqual(expected);
        };
        for (const { act, which, size } of steps) {
          const request = all[all.length - 1 - which];
          if (act === "begin") {
            const at = all.length;
            all.push({ buffered: limit.begin(() => givenUp.push(at)), bytes: 0, isOpen: true });
          } else if (request === undefined) continue;
          else if (act === "hold") {
            if (request.isOpen) request.bytes = size;
            limit.hold(request.buffered, size);
          } else {
            request.isOpen = false;
            limit.end(request.buffered);
          }
          settle();
        }
      }),
      propertyRuns(200),
    );
  });

  it.each([
    ["application/json", PATH, "{}"],
    ["application/proto", PATH, ""],
    ["application/grpc", PATH, Buffer.alloc(5)],
    ["application/connect+proto", EXCHANGE_PATH, ""],
  ])("over HTTP/2 as %s: the first goes, whoever is quick is served", async (type, path, small) => {
    const listener = await listenHttp2(options());
    cleanups.push(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    session.on("error", () => undefined);
    cleanups.push(async () => session.destroy());
    const open = (): ClientHttp2Stream => {
      const headers = { ":method": "POST", ":path": path, "content-type": type, te: "trailers" };
      const stream = session.request(headers);
      stream.on("error", () => undefined).resume();
      return stream;
    };
    const first = open();
    const gone = closed(first);
    first.write(LARGE);
    const others = [open(), open()];
    for (const stream of others) stream.write(LARGE);
    await gone;
    expect(first.rstCode).toBe(constants.NGHTTP2_ENHANCE_YOUR_CALM);
    for (const [nth, { closed }] of others.entries()) expect(closed, `others[${nth}] is closed`).toBe(false);
    const quick = open();
    const answered = once(quick, "response");
    quick.end(small);
    expect((await answered)[0]).toMatchObject({ ":status": 200 });
  });

  it("are limited on an exchange also behind those that have come in full", async () => {
    const listener = await listenHttp2(options());
    cleanups.push(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    session.on("error", () => undefined);
    cleanups.push(async () => session.destroy());
    const body = toBinary(SetRequestSchema, create(SetRequestSchema, { key: "k" }));
    const open = async (): Promise<ClientHttp2Stream> => {
      const headers = { ":path": EXCHANGE_PATH, "content-type": "application/connect+proto" };
      const stream = session.request({ ":method": "POST", ...headers });
      stream.on("error", () => undefined);
      for (const id of [1, 2]) {
        // In two pieces, so that it has to wait.
        const message = Buffer.concat(
          encodeRequest([{ id, path: PATH, headers: {}, body, timeoutMs: 0 }], []),
        );
        stream.write(message.subarray(0, 8));
        await new Promise((resolve) => session.ping(resolve));
        stream.write(message.subarray(8));
        await once(stream, "data");
      }
      return stream;
    };
    const streams = [await open(), await open(), await open()];
    const [first] = streams;
    const gone = first && closed(first);
    for (const stream of streams) {
      stream.write(LARGE);
      await new Promise((resolve) => session.ping(resolve));
    }
    await gone;
    expect(streams.map((stream) => (stream.closed ? "closed" : "open"))).toEqual(["closed", "open", "open"]);
    // Node hangs when a session is destroyed in the turn in which one of its streams was reset.
    await new Promise((resolve) => setImmediate(resolve));
  });

  it("over HTTP/1.1: the same", async () => {
    const listener = await listenHttp1(options());
    cleanups.push(() => listener.close());
    const open = () => {
      const headers = { "content-type": "application/json" };
      const call = httpRequest({
        ...{ host: "127.0.0.1", port: listener.address.port, path: PATH, method: "POST", headers },
        agent: false,
      });
      call.on("error", () => undefined);
      cleanups.push(async () => void call.destroy());
      return call;
    };
    const first = open();
    const gone = closed(first);
    first.write(LARGE);
    for (const call of [open(), open()]) call.write(LARGE);
    await gone;
    const quick = open();
    quick.end("{}");
    expect((await once(quick, "response"))[0]).toMatchObject({ statusCode: 200 });
  });

  it.each([PATH, GATEWAY_PATH])("calls of %s take up no room once they have arrived", async (path) => {
    const answer = new AbortController();
    const routes = (router: ConnectRouter) =>
      router.service(KvService, {
        async set({ key }) {
          if (key === "slow") await once(answer.signal, "abort");
          return { revision: 7n };
        },
      });
    const gateway = new Map([[GATEWAY_PATH, KvService.method.set]]);
    const listener = await listenHttp1({ ...options(), routes, gateway });
    cleanups.push(() => listener.close());
    const set = async (key: string) => {
      const headers = { "content-type": "application/json" };
      const url = `http://127.0.0.1:${listener.address.port}${path}`;
      const response = await fetch(url, { method: "POST", headers, body: JSON.stringify({ key }) });
      return response.json();
    };
    const slow = set("slow");
    for (let more = 0; more < 100; more += 1) expect(await set("quick")).toEqual({ revision: "7" });
    answer.abort();
    expect(await slow).toEqual({ revision: "7" });
  });

  it("streams in JSON take up no room once they are over, although their handler has not read to the end", async () => {
    const { leaseKeepAlive } = Lease.method;
    const listener = await listenHttp1({
      ...{ ...options(), limits: { maxRequestBufferBytes: 40 * KiB } },
      gateway: new Map([[GATEWAY_PATH, leaseKeepAlive]]),
      routes: (router) =>
        router.rpc(leaseKeepAlive, async function* (requests) {
          await requests[Symbol.asyncIterator]().next();
          yield {};
        }),
    });
    cleanups.push(() => listener.close());
    const open = () => openOnHttp1(listener.address.port, { path: GATEWAY_PATH, type: "application/json" });
    const statusOf = async (call: OpenCall) => {
      call.request.end("{}".repeat(50));
      const answer = await Promise.race([call.answer, call.closed.then(() => undefined)]);
      await answer?.body.toArray();
      return answer?.status ?? "cut off";
    };
    const slow = open();
    await slow.arrival();
    for (let more = 0; more < 8; more += 1) expect(await statusOf(open())).toBe(200);
    expect(await statusOf(slow), "the oldest request, which is alone by now").toBe(200);
  });

  it.each([
    ["application/json", PATH, 401],
    ["application/grpc-web", PATH, 200],
    ["application/grpc+json", PATH, 200],
    ["application/json", GATEWAY_PATH, 401],
  ])("as %s to %s are not waited for when whoever sends them is not let in", async (type, path, status) => {
    const guard = (): never => {
      throw new ConnectError("who are you?", Code.Unauthenticated);
    };
    const gateway = new Map([[GATEWAY_PATH, KvService.method.set]]);
    const listener = await listenHttp2({ ...options(), guard, gateway });
    cleanups.push(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    cleanups.push(async () => session.destroy());
    const stream = session.request({
      ":method": "POST",
      ":path": path,
      "content-type": type,
      te: "trailers",
    });
    stream.on("error", () => undefined).resume();
    stream.write(LARGE);
    expect((await once(stream, "response"))[0]).toMatchObject({ ":status": status });
  });
});
