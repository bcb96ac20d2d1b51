// A call guard gets the same facts about a caller for every protocol: token, certificate, address and host name.

import { connect } from "node:http2";
import type { ConnectRouter } from "@connectrpc/connect";
import { afterAll, beforeAll, expect, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { http1OnSharedPort, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { GuardInput } from "../../../src/rpc/calls/call-guard.js";
import type { Http2Listener } from "../../../src/rpc/listeners/http2-server.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { onLoopback } from "../support/loopback.js";
import { GATEWAY, openOnHttp1, openOnHttp2, PROTOCOLS, type Protocol } from "../support/protocols.js";

const authority = createAuthority("test authority");
const client = authority.issue("client");
const seen: GuardInput[] = [];
let open: Http2Listener;
let secure: Http2Listener;

beforeAll(async () => {
  const options = {
    ...onLoopback(),
    gateway: GATEWAY,
    routes: (router: ConnectRouter) =>
      router.service(KvService, {
        get: () => ({}),
        async *watch() {
          yield {};
        },
      }),
    guard: (call: GuardInput) => void seen.push(call),
  };
  const tls = { ...authority.issue("node"), requestCert: true, rejectUnauthorized: true };
  open = await listenHttp2({ ...options, http1: http1OnSharedPort(options) });
  secure = await listenHttp2({ ...options, tls, http1: http1OnSharedPort(options) });
});

afterAll(() => Promise.all([open.close(), secure.close()]));

/** Request headers, and the authorization that the guard derives from them. */
const SHOWN: readonly (readonly [headers: Readonly<Record<string, string>>, authorization?: string])[] = [
  [{}],
  [{ authorization: "Bearer a" }, "Bearer a"],
  [{ authorization: "a" }, "Bearer a"],
  [{ token: "a" }, "Bearer a"],
  [{ authorization: "Bearer a", token: "b" }, "Bearer a"],
  [{ authorization: "Basic a" }, "Basic a"],
];

async function learned(protocol: Protocol, isSecure: boolean, headers: Readonly<Record<string, string>>) {
  seen.length = 0;
  const { port } = (isSecure ? secure : open).address;
  const tls = isSecure ? client : undefined;
  const session =
    protocol.http === "2" ? connect(`http${isSecure ? "s" : ""}://127.0.0.1:${port}`, tls) : undefined;
  const call =
    session === undefined
      ? openOnHttp1(port, protocol, headers, tls)
      : openOnHttp2(session, protocol, headers);
  call.request.end(protocol.body(0));
  const { status, body } = await call.response;
  body.resume();
  await call.closed;
  session?.destroy();
  expect(status).toBe(200);
  expect(seen.length).toBeGreaterThan(0);
  return { port, calls: seen.map(({ method, ...call }) => ({ ...call, method: method.name })) };
}

test.each(PROTOCOLS)(
  "the guard gets the caller's token, certificate, address and host: %s",
  async (_, protocol) => {
    const method = protocol.isStream ? "Watch" : "Get";
    const remoteAddress = "127.0.0.1";
    for (const [headers, authorization] of SHOWN) {
      // HTTP/2 puts the host in `:authority`, which says nothing about web pages.
      const host = protocol.http === "2" ? { host: "a.name" } : {};
      const { port, calls } = await learned(protocol, false, { ...headers, ...host });
      const connection = { remoteAddress, isEncrypted: false, isCertified: false, certificateNames: [] };
      for (const call of calls) {
        expect(call).toEqual({
          method,
          connection: expect.objectContaining(connection),
          authorization,
          host: host.host ?? `127.0.0.1:${port}`,
          isFromGateway: false,
          namesGroup: false,
        });
      }
    }
    const names = ["client", "client", "localhost"];
    const connection = { remoteAddress, isEncrypted: true, isCertified: true, certificateNames: names };
    const { calls } = await learned(protocol, true, { authorization: "Bearer a", "raft-user": "u" });
    for (const call of calls)
      expect(call).toMatchObject({ method, connection, authorization: "Bearer a", forwardedUser: "u" });
  },
);
