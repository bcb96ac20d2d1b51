// A listener survives connection resets at any moment, and accept errors. An unhandled error would crash the process.

import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { relayTo } from "../../support/relay.js";
import { type ListenerProtocol, listenForPages, type PageListener } from "../support/listeners.js";
import { type OpenCall, openOnHttp1, openOnHttp2 } from "../support/protocols.js";

const authority = createAuthority("test authority");

interface Kind {
  readonly http: ListenerProtocol;
  readonly isSecure: boolean;
}

const KINDS: readonly Kind[] = (["1.1", "2", "1.1 beside 2"] as const).flatMap((http) => [
  { http, isSecure: false },
  { http, isSecure: true },
]);

async function start({ http, isSecure }: Kind): Promise<PageListener> {
  const listener = await listenForPages(http, isSecure ? authority.issue("node") : undefined);
  onTestFinished(() => listener.close());
  return listener;
}

async function ask(http: "1.1" | "2", isSecure: boolean, port: number, path: string): Promise<OpenCall> {
  const route = { path, type: "text/plain" };
  const tls = isSecure ? authority.issue("client") : undefined;
  if (http === "1.1") return openOnHttp1(port, route, {}, tls);
  const session = connectHttp2(`http${isSecure ? "s" : ""}://127.0.0.1:${port}`, tls);
  session.on("error", () => undefined);
  onTestFinished(() => session.destroy());
  await once(session, "remoteSettings");
  return openOnHttp2(session, route);
}

async function requireServes({ http, isSecure }: Kind, { address }: PageListener): Promise<void> {
  for (const protocol of ["1.1", "2"] as const) {
    if (!http.includes(protocol)) continue;
    const { request, response } = await ask(protocol, isSecure, address.port, "/");
    request.end();
    expect((await response).status).toBe(404);
  }
}

test.each(KINDS)("a listener survives connection resets: %j", async (kind) => {
  const uncaught: unknown[] = [];
  const note = (error: unknown): void => void uncaught.push(error);
  process.on("uncaughtException", note);
  onTestFinished(() => void process.off("uncaughtException", note));
  const listener = await start(kind);
  /** The client end of each connection to the listener. */
  const ends: Socket[] = [];
  const relay = await relayTo(listener.address.port, { onConnection: ({ far }) => ends.push(far) });
  for (const bytes of [
    "",
    "P",
    "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "GET / HTTP/1.1\r\n",
    "\x16\x03\x01\x10\x00",
  ]) {
    const socket = connect(relay.port, "127.0.0.1").on("error", () => undefined);
    onTestFinished(() => void socket.destroy());
    socket.write(Buffer.from(bytes, "latin1"));
  }
  const protocols = (["1.1", "2"] as const).filter((protocol) => kind.http.includes(protocol));
  const requests = await Promise.all(
    protocols.map((protocol) => ask(protocol, kind.isSecure, relay.port, "/unanswered")),
  );
  await Promise.all(requests.map(({ arrival }) => arrival()));
  expect(ends).toHaveLength(5 + requests.length);
  for (const end of ends) end.resetAndDestroy();
  await Promise.all(requests.map(({ closed }) => closed));
  await requireServes(kind, listener);
  expect(uncaught).toEqual([]);
});

test.each(KINDS)("a listener survives accept errors: %j", async (kind) => {
  const listener = await start(kind);
  for (const _ of [1, 2]) listener.server.emit("error", new Error("accept EMFILE"));
  expect(listener.logger.lines.filter(({ level }) => level === "error")).toHaveLength(2);
  await requireServes(kind, listener);
});

test.each(KINDS)("a silent client does not delay closing beyond the grace period: %j", async (kind) => {
  const identity = kind.isSecure ? authority.issue("node") : undefined;
  const listener = await listenForPages(kind.http, identity, {
    handshakeTimeoutMs: Number.POSITIVE_INFINITY,
  });
  const accepted = once(listener.server, "connection");
  const socket = connect(listener.address.port, "127.0.0.1").on("error", () => undefined);
  onTestFinished(() => void socket.destroy());
  await accepted;
  await listener.close();
});
