// Tests both listeners with malformed requests, unavailable addresses, and closing while calls are in flight.

import dns from "node:dns";
import { EventEmitter, once } from "node:events";
import { request as httpRequest } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect, createServer } from "node:net";
import type { Readable, Writable } from "node:stream";
import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { NodeHandler } from "../../../src/rpc/calls/node-handler.js";
import type { Http2Listener } from "../../../src/rpc/listeners/http2-server.js";
import { ListenError, listenOn, reserveAddress } from "../../../src/rpc/listeners/listen.js";
import type { Listener } from "../../../src/rpc/listeners/listener.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { kept } from "../../support/garbage.js";
import { onLoopback } from "../support/loopback.js";
import { type OpenCall, openOnHttp1, openOnHttp2 } from "../support/protocols.js";

let holdGets: Promise<void> | undefined;
const arrivals = new EventEmitter();

function routes(router: ConnectRouter): void {
  router.service(KvService, {
    get: async (request, context) => {
      arrivals.emit(request.key);

      if (request.key === "until aborted") {
        await once(context.signal, "abort");
        throw context.signal.reason;
      }
      await holdGets;
      return { found: true, value: new TextEncoder().encode(request.key) };
    },
  });
}

async function http1(fallback?: Parameters<typeof listenHttp1>[0]["fallback"]): Promise<Listener> {
  const listener = await listenHttp1({
    ...onLoopback(),
    routes,
    fallback,
  });
  onTestFinished(() => listener.close());
  return listener;
}

async function http2(shutdownGraceMs = 50): Promise<Http2Listener> {
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes,
    logger: new RecordingLogger(),
    shutdownGraceMs,
  });
  onTestFinished(() => listener.close());
  return listener;
}

/** Writes text to a TCP connection and returns everything received until the server closes it. */
async function rawExchange(port: number, text: string): Promise<string> {
  const socket = connect(port, "127.0.0.1");
  socket.on("error", () => {});
  socket.write(text);
  let response = "";
  socket.on("data", (chunk) => {
    response += chunk.toString("latin1");
  });
  await once(socket, "close");
  return response;
}

async function get(listener: Listener, httpVersion: "1.1" | "2", key = "a"): Promise<string> {
  const transport = createConnectTransport({
    baseUrl: `http://127.0.0.1:${listener.address.port}`,
    httpVersion,
  });
  const response = await createClient(KvService, transport).get({ key });
  return new TextDecoder().decode(response.value);
}

interface WithHeaders {
  setHeader(name: string, value: readonly string[]): unknown;
}

const PATH = "/raftnode.v1.KvService/Get";
const BODY = '{"key":"a"}';
const REST = `Content-Type: application/json\r\nContent-Length: ${BODY.length}\r\nConnection: close\r\n\r\n${BODY}`;

describe.each([
  ["HTTP/1.1", listenHttp1],
  ["HTTP/2", listenHttp2],
] as const)("a page handler on %s", (protocol, listen) => {
  /** Serves pages with the handler. Returns a function that requests one. */
  async function serve(fallback: NodeHandler): Promise<() => OpenCall> {
    const listener = await listen({ ...onLoopback(), routes, fallback });
    onTestFinished(() => listener.close());
    const { port } = listener.address;
    const page = { path: "/page", type: "text/plain" };
    if (protocol === "HTTP/1.1") return () => openOnHttp1(port, page);
    const session = connectHttp2(`http://127.0.0.1:${port}`);
    onTestFinished(() => session.destroy());
    return () => openOnHttp2(session, page);
  }

  it.each(["before", "within"])("is notified when its client disconnects %s the response", async (when) => {
    const page = new EventEmitter();
    const listener = await listen({
      ...onLoopback(),
      routes,
      fallback: (_, response: Writable) => {
        response.once("close", () => page.emit("left", response.writableFinished));
        if (when === "within") response.write("the beginning");
        page.emit("asked");
      },
    });
    onTestFinished(() => listener.close());
    const url = `http://127.0.0.1:${listener.address.port}`;
    const asked = once(page, "asked");
    const left = once(page, "left");
    const session = protocol === "HTTP/2" ? connectHttp2(url) : undefined;
    onTestFinished(async () => session?.destroy());
    const request = session?.request({ ":path": "/page" }) ?? httpRequest(`${url}/page`).end();
    request.on("error", () => {});
    const responded = when === "within" ? once(request, "response") : undefined;
    await Promise.all([asked, responded]);
    request.destroy();
    expect(await left).toEqual([false]);
  });

  it("may set connection-specific headers", async () => {
    const openPage = await serve((_, response: Writable & WithHeaders) => {
      for (const name of ["upgrade", "proxy-connection", "keep-alive", "te"]) response.setHeader(name, ["x"]);
      response.end("a page");
    });
    const call = openPage();
    call.request.end();
    const { status, body } = await call.response;
    expect([status, Buffer.concat(await body.toArray()).toString()]).toEqual([200, "a page"]);
  });

  it.each(["before", "within"])("can abort %s its response, and the client notices", async (when) => {
    const page = new EventEmitter();
    const openPage = await serve((_, response: Writable) => {
      if (when === "before") response.destroy();
      else response.write("the beginning");
      response.once("error", () => undefined);
      page.once("seen", () => response.destroy());
    });
    const call = openPage();
    const received: string[] = [];
    const responded = call.response.then(({ body }) => {
      body.once("end", () => received.push("the end"));
      body.once("data", (piece: Buffer) => {
        received.push(piece.toString());
        page.emit("seen");
      });
    });
    responded.catch(() => undefined);
    call.request.end();
    await call.closed;
    expect(received).toEqual(when === "before" ? [] : ["the beginning"]);
  });

  it("streams whole requests and responses", async () => {
    const openPage = await serve((request: Readable, response: Writable & WithHeaders) => {
      response.setHeader("set-cookie", ["a=1", "b=2"]);
      request.pipe(response);
    });
    const echo = async (sent: Buffer): Promise<void> => {
      const { request, response } = openPage();
      const cookies = once(request, "response").then(([head]) => (head.headers ?? head)["set-cookie"]);
      request.end(sent);
      const { body } = await response;
      expect(await cookies).toEqual(["a=1", "b=2"]);
      expect(sent.equals(Buffer.concat(await body.toArray()))).toBe(true);
    };
    // The large body exceeds the buffers of both sides, and the requests run concurrently.
    const large = Buffer.alloc(1_000_000, "the content of a page, ");
    await Promise.all([echo(large), echo(Buffer.from("small")), echo(Buffer.alloc(0))]);
    await echo(large.subarray(1));
  });
});

describe("the HTTP/1.1 listener", () => {
  it.each([
    { title: "an HTTP/1.0 request without Host", text: `POST ${PATH} HTTP/1.0\r\n${REST}` },
    { title: "an empty Host", text: `POST ${PATH} HTTP/1.1\r\nHost: \r\n${REST}` },
    { title: "an invalid Host", text: `POST ${PATH} HTTP/1.1\r\nHost: a b:c:d\r\n${REST}` },
    {
      title: "a Host with an invalid port",
      text: `POST ${PATH} HTTP/1.1\r\nHost: a:99999\r\n${REST}`,
    },
    { title: "an invalid path", text: `POST ${PATH}?%zz HTTP/1.1\r\nHost: [::\r\n${REST}` },
    { title: "bytes that are not HTTP", text: "hello\r\n\r\n" },
  ])("responds to $title with 400 and keeps serving", async ({ text }) => {
    const listener = await http1();
    expect(await rawExchange(listener.address.port, text)).toMatch(/^HTTP\/1\.1 400 /);
    expect(await get(listener, "1.1")).toBe("a");
  });

  it("rejects requests from a page on another site", async () => {
    const fallback = vi.fn();
    const listener = await http1(fallback);
    // The client asks for keep-alive, so the server must close the connection itself.
    const rest = REST.replace("Connection: close\r\n", "");
    for (const path of [PATH, "/page"]) {
      const text = `POST ${path} HTTP/1.1\r\nHost: localhost\r\nOrigin: http://elsewhere\r\n${rest}`;
      expect(await rawExchange(listener.address.port, text)).toMatch(/^HTTP\/1\.1 403 .*connection: close/s);
    }
    expect(fallback).not.toHaveBeenCalled();
  });

  it("responds with 400 when the fallback throws", async () => {
    const listener = await http1(() => {
      throw new Error("no");
    });
    const text = "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    expect(await rawExchange(listener.address.port, text)).toMatch(/^HTTP\/1\.1 400 /);
  });
});

describe("the HTTP/2 listener", () => {
  it("applies backpressure to pages in both directions", async () => {
    const PIECES = 400;
    const piece = Buffer.alloc(64 * 1_024);
    let written = 0;
    const listener = await listenHttp2({
      ...onLoopback(),
      routes,
      fallback: async (_, response: Writable) => {
        for (; written < PIECES && !response.destroyed; written += 1)
          if (!response.write(piece)) await Promise.race([once(response, "drain"), once(response, "close")]);
      },
    });
    onTestFinished(() => listener.close());
    const session = connectHttp2(`http://127.0.0.1:${listener.address.port}`, { maxSessionMemory: 100 });
    onTestFinished(async () => session.destroy());
    const { request, response } = openOnHttp2(session, { path: "/page", type: "text/plain" });
    let taken = 0;
    for (let sent = 0; sent < PIECES; sent += 1) request.write(piece, () => (taken += 1));
    await response;
    const settled = async (count: () => number): Promise<number> => {
      for (let before = -1; before < count();) {
        before = count();
        for (let pings = 0; pings < 20; pings += 1) await new Promise((resolve) => session.ping(resolve));
      }
      return count();
    };
    expect(await settled(() => written)).toBeLessThan(PIECES / 2);
    expect(await settled(() => taken)).toBeLessThan(PIECES / 2);
  });

  it("keeps serving after garbage and after an HTTP/1.1 request", async () => {
    const listener = await http2();
    await rawExchange(listener.address.port, "hello, world\r\n\r\n");
    await rawExchange(listener.address.port, `POST ${PATH} HTTP/1.1\r\nHost: localhost\r\n${REST}`);
    await rawExchange(listener.address.port, `PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n${"\xff".repeat(100)}`);
    expect(await get(listener, "2")).toBe("a");
  });

  it("on close, aborts waiting calls with Unavailable and lets others finish", async () => {
    const listener = await http2(5_000);
    let release: () => void = () => {};
    holdGets = new Promise((resolve) => {
      release = resolve;
    });
    const arrived = Promise.all([once(arrivals, "until aborted"), once(arrivals, "b")]);
    const waiting = get(listener, "2", "until aborted").catch(
      (thrown: unknown) => ConnectError.from(thrown).code,
    );
    const working = get(listener, "2", "b");
    await arrived;
    const closing = listener.close();
    expect(await waiting).toBe(Code.Unavailable);
    release();
    expect(await working).toBe("b");
    await closing;
    holdGets = undefined;
  });

  it("rejects a certificate reload when it has no TLS", async () => {
    const listener = await http2();
    expect(() => listener.reloadTls({})).toThrow(/without TLS/);
  });
});

describe("an unavailable address", () => {
  it.each(["HTTP/1.1", "HTTP/2"])(
    "the error for a port in use names it and suggests a fix: %s",
    async (version) => {
      const holder = createServer();
      await new Promise<void>((resolve) => holder.listen(0, "127.0.0.1", resolve));
      onTestFinished(() => new Promise<void>((resolve) => holder.close(() => resolve())));
      const address = holder.address();
      const port = address !== null && typeof address === "object" ? address.port : 0;
      const left = new Map<string, WeakRef<object>>();
      const listen = (): Promise<unknown> => {
        const options = {
          host: "127.0.0.1",
          port,
          routes,
          logger: new RecordingLogger(),
          shutdownGraceMs: 50,
        };
        left.set("the listener's options", new WeakRef(options));
        return version === "HTTP/2" ? listenHttp2(options) : listenHttp1(options);
      };
      const error = await listen().catch((thrown: unknown) => thrown);
      expect(error).toBeInstanceOf(ListenError);
      expect(error).toMatchObject({ code: "addressInUse" });
      expect(String(error)).toMatch(new RegExp(`127\\.0\\.0\\.1:${port} is in use.*another port`));
      // This attempt discards its error, which would retain the objects in its stack trace.
      await listen().catch(() => undefined);
      expect(await kept(left)).toEqual([]);
    },
  );

  it("an invalid port fails with a general code", async () => {
    await expect(listenHttp2({ ...onLoopback(), routes, port: 70_000 })).rejects.toMatchObject({
      code: "failed",
    });
  });
});

describe("a listen error from the system", () => {
  it.each([
    ["EACCES", "notPermitted", "no permission to listen on a.name:80: choose a port above 1023"],
    ["ENOTFOUND", "addressNotAvailable", "a.name is not an address of this host"],
    ["EADDRNOTAVAIL", "addressNotAvailable", "a.name is not an address of this host"],
    ["EMFILE", "failed", "could not listen on a.name:80: Error: listen EMFILE"],
  ])("%s is reported as %s, with its cause", async (systemCode, code, text) => {
    const cause = Object.assign(new Error(`listen ${systemCode}`), { code: systemCode });
    const server = createServer();
    vi.spyOn(server, "listen").mockImplementation(() => {
      process.nextTick(() => server.emit("error", cause));
      return server;
    });
    const listening = listenOn(server, { host: "a.name", port: 80 });
    await expect(listening).rejects.toMatchObject({ code, message: expect.stringContaining(text), cause });
  });
});

describe("a bound address", () => {
  it("is reported as resolved by the system, and leaves no error listener", async () => {
    const server = createServer();
    onTestFinished(async () => void server.close());
    const lookup = vi.spyOn(dns, "lookup").mockImplementation((...parameters: unknown[]) => {
      const [, options] = parameters;
      const done = parameters.at(-1) as (...result: unknown[]) => void;
      // Recent versions of Node.js ask for all addresses.
      if (typeof options === "object") process.nextTick(done, null, [{ address: "127.0.0.1", family: 4 }]);
      else process.nextTick(done, null, "127.0.0.1", 4);
    });
    onTestFinished(() => lookup.mockRestore());
    const address = await listenOn(server, { host: "a-name.invalid", port: 0 });
    expect(server.address()).toMatchObject({ address: address.host, port: address.port });
    expect([address.host, server.listenerCount("error")]).toEqual(["127.0.0.1", 0]);
  });
});

describe("a reserved address", () => {
  it("is exclusive, resets clients, and is later served on the same socket", async () => {
    const reserved = await reserveAddress({ host: "127.0.0.1", port: 0 });
    await expect(reserveAddress(reserved)).rejects.toMatchObject({ code: "addressInUse" });
    // This simulates too many open files. An unhandled error would crash the process.
    reserved.reservation.emit("error", new Error("accept EMFILE"));
    const [error] = await once(connect(reserved.port, "127.0.0.1"), "error");
    expect(error).toMatchObject({ code: "ECONNRESET" });
    const options = { ...reserved, routes, logger: new RecordingLogger(), shutdownGraceMs: 50 };
    const listener = await listenHttp2(options);
    expect(listener.address.port).toBe(reserved.port);
    expect(await get(listener, "2")).toBe("a");
    await listener.close();
    const free = await reserveAddress({ host: "127.0.0.1", port: reserved.port });
    free.reservation.close();
    reserved.reservation.close();
  });
});
