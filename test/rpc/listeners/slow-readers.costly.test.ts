// When clients request much and read nothing, the largest responses are dropped. Small responses and those being read are kept.

import { EventEmitter, once } from "node:events";
import { type ClientHttp2Stream, connect as connectHttp2, constants } from "node:http2";
import { connect } from "node:net";
import type { Writable } from "node:stream";
import { create, toBinary } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import { describe, expect, it, onTestFinished } from "vitest";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { http1OnSharedPort, listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { onLoopback } from "../support/loopback.js";
import { GATEWAY, openOnHttp1, openOnHttp2, PROTOCOLS } from "../support/protocols.js";

const PATH = "/raftnode.v1.KvService/Get";
const RESPONSE_BYTES = 1_000_000;

const options = () => ({
  ...onLoopback(),
  routes: (router: ConnectRouter) =>
    router.service(
      KvService,
      {
        get: ({ key }) => ({ value: Buffer.alloc(key === "small" ? 1_000 : RESPONSE_BYTES) }),
      },
      { writeMaxBytes: 2 * RESPONSE_BYTES },
    ),
  limits: { maxCallMemoryBytes: 4 * RESPONSE_BYTES, maxMessageBytes: 1_000, maxEnvelopeBytes: 1_000 },
});

describe("unread responses", () => {
  it.each(["application/json", "application/proto", "application/connect+proto"])(
    "are reset on HTTP/2 when they exceed the budget: %s",
    async (type) => {
      const listener = await listenHttp2(options());
      onTestFinished(() => listener.close());
      // A window of 0 keeps the server from sending any data.
      const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`, {
        settings: { initialWindowSize: 0 },
      });
      session.on("error", () => undefined);
      onTestFinished(async () => {
        // Node.js can hang in `destroy` if one of several open streams was reset in the same turn.
        await new Promise((resolve) => setImmediate(resolve));
        session.destroy();
      });
      const ask = (key: string): ClientHttp2Stream => {
        const isExchange = type === "application/connect+proto";
        const path = isExchange ? EXCHANGE_PATH : PATH;
        const stream = session.request({ ":method": "POST", ":path": path, "content-type": type });
        stream.on("error", () => undefined);
        const body = toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
        if (isExchange) {
          for (const piece of encodeRequest([{ id: 1, path: PATH, headers: {}, body, timeoutMs: 0 }], []))
            stream.write(piece);
        } else stream.end(type === "application/json" ? JSON.stringify({ key }) : body);
        return stream;
      };
      const small = ask("small");
      const large = [ask("large"), ask("large"), ask("large")];
      const first = await Promise.race(
        large.map(
          (stream) =>
            new Promise<ClientHttp2Stream>((resolve) => stream.once("close", () => resolve(stream))),
        ),
      );
      expect(first.rstCode).toBe(constants.NGHTTP2_ENHANCE_YOUR_CALM);
      expect([small, ...large].map(({ closed }) => closed).filter(Boolean), "closed streams").toEqual([true]);
    },
  );

  it.each([false, true])("are dropped on HTTP/1.1 too (shared port: %s)", async (isShared) => {
    const responses = new EventEmitter();
    const gone = once(responses, "close");
    const own = {
      ...options(),
      fallback: (_: unknown, response: Writable) => {
        response.once("close", () => responses.emit("close"));
        // This exceeds the socket buffers.
        response.end(Buffer.alloc(30_000_000));
      },
    };
    const listener = await (isShared
      ? listenHttp2({ ...own, http1: http1OnSharedPort(own) })
      : listenHttp1(own));
    onTestFinished(() => listener.close());
    const socket = connect(listener.address.port, "127.0.0.1");
    onTestFinished(async () => void socket.destroy());
    socket.pause().write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    await gone;
  });
});

const STREAMS = PROTOCOLS.filter(([, { isStream }]) => isStream);

describe("long response streams", () => {
  it.each(STREAMS)("wait for a slow reader: %s", async (_, protocol) => {
    const MANY = 400;
    const value = Buffer.alloc(100_000);
    let made = 0;
    let isOver = false;
    const own = {
      ...options(),
      gateway: GATEWAY,
      limits: {},
      routes: (router: ConnectRouter) =>
        router.service(KvService, {
          async *watch() {
            try {
              for (; made < MANY; made += 1) yield { events: [{ entry: { value } }] };
            } finally {
              isOver = true;
            }
          },
        }),
    };
    const listener = await listenHttp2({ ...own, http1: http1OnSharedPort(own) });
    onTestFinished(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`);
    onTestFinished(async () => session.destroy());
    const call =
      protocol.http === "2" ? openOnHttp2(session, protocol) : openOnHttp1(listener.address.port, protocol);
    call.request.end(protocol.body(0));
    await call.response;
    for (let before = -1; before < made;) {
      before = made;
      for (let pings = 0; pings < 20; pings += 1) await new Promise((resolve) => session.ping(resolve));
    }
    expect(made).toBeLessThan(MANY / 2);
    call.leave();
    await call.closed;
    await expect.poll(() => isOver, { interval: 1 }).toBe(true);
  });
});
