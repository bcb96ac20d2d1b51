// Tests mutual TLS with almost valid certificates and resumed sessions. HTTP/2 rejects such clients. HTTP/1.1 accepts their
// connections, because probes need no certificate, but does not treat them as certified.

import { request as httpsRequest } from "node:https";
import type { Writable } from "node:stream";
import { connect as connectTls } from "node:tls";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { type Connection, connectionKey } from "../../../src/rpc/connection.js";
import type { Http1Listener } from "../../../src/rpc/listeners/http1-server.js";
import type { Http2Listener } from "../../../src/rpc/listeners/http2-server.js";
import type { Listener } from "../../../src/rpc/listeners/listener.js";
import { createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { onLoopback } from "../support/loopback.js";
import { GATEWAY } from "../support/protocols.js";

const authority = createAuthority("test authority");
/** An impostor authority with the same name. */
const impostor = createAuthority("test authority");
const node = { ...authority.issue("node-1"), requestCert: true, rejectUnauthorized: true };

let http2: Http2Listener;
let http1: Http1Listener;
let caller: Connection | undefined;

beforeAll(async () => {
  const options = {
    ...onLoopback(),
    tls: node,
    gateway: GATEWAY,
    fallback: (_: unknown, response: Writable) => void response.end(),
    routes: (router: Parameters<Parameters<typeof listenHttp1>[0]["routes"]>[0]) =>
      router.service(KvService, {
        get: (_request, context) => {
          caller = context.values.get(connectionKey);
          return { found: true };
        },
      }),
  };
  http2 = await listenHttp2(options);
  http1 = await listenHttp1(options);
});

afterAll(() => Promise.all([http1.close(), http2.close()]));

type Shown = Partial<Identity> & { readonly session?: Buffer };

/** Returns whether a call was served. */
async function overHttp2(shown: Shown): Promise<boolean> {
  caller = undefined;
  const transport = createConnectTransport({
    baseUrl: `https://127.0.0.1:${http2.address.port}`,
    httpVersion: "2",
    nodeOptions: { ...shown, ca: authority.certificate },
  });
  const found = await createClient(KvService, transport)
    .get({ key: "k" })
    .then(
      (response) => response.found,
      () => false,
    );
  expect(caller !== undefined).toBe(found);
  return found;
}

/** Returns the status of a call, and checks that Connect and the JSON gateway agree. */
async function overHttp1(shown: Shown): Promise<number | undefined> {
  const [status, inJson] = [
    await statusOf("/raftnode.v1.KvService/Get", shown),
    await statusOf("/json/get", shown),
  ];
  expect(inJson).toBe(status);
  expect(await statusOf("/livez", shown), "pages need no certificate").toBe(200);
  return status;
}

function statusOf(path: string, shown: Shown): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const call = httpsRequest(
      `https://127.0.0.1:${http1.address.port}${path}`,
      {
        method: "POST",
        headers: { "content-type": "application/json" },
        agent: false,
        ...shown,
        ca: authority.certificate,
      },
      (response) => {
        response.resume();
        resolve(response.statusCode);
      },
    );
    call.once("error", reject);
    call.end("{}");
  });
}

/** Returns the TLS session ticket that the listener issues. */
function ticketFrom({ address }: Listener, shown: Shown): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const socket = connectTls({
      host: "127.0.0.1",
      port: address.port,
      ALPNProtocols: ["h2", "http/1.1"],
      ...shown,
      ca: authority.certificate,
    });
    socket.once("error", reject);
    socket.once("session", (session: Buffer) => {
      socket.destroy();
      resolve(session);
    });
  });
}

const WRONG: readonly { readonly certificate: string; readonly shown: Partial<Identity> }[] = [
  { certificate: "no certificate", shown: {} },
  { certificate: "a certificate from another CA with the same name", shown: impostor.issue("node-1") },
  { certificate: "an expired certificate", shown: authority.issue("node-1", { until: "210101" }) },
  {
    certificate: "a certificate that is not yet valid",
    shown: authority.issue("node-1", { from: "480101" }),
  },
  {
    certificate: "a certificate for servers only",
    shown: authority.issue("node-1", { isForServersOnly: true }),
  },
];

describe("mutual TLS", () => {
  it.each(WRONG)("rejects calls from a client with $certificate", async ({ shown }) => {
    expect(await overHttp2(shown)).toBe(false);
    expect(await overHttp1(shown)).toBe(403);
  });

  it.each(WRONG)("still rejects a resumed session that began with $certificate", async ({ shown }) => {
    const session = await ticketFrom(http1, shown);
    expect(await overHttp1({ session })).toBe(403);
    expect(await overHttp2({ session })).toBe(false);
  });

  it("accepts a valid certificate, also on a resumed session", async () => {
    const shown = authority.issue("a-client");
    expect(await overHttp2(shown)).toBe(true);
    expect(await overHttp1(shown)).toBe(200);
    expect(await overHttp1({ session: await ticketFrom(http1, shown) })).toBe(200);
  });

  it("does not parse DNS names out of a URI in the certificate", async () => {
    expect(await overHttp2(authority.issue("a-client", { uri: "x, DNS:node-1, y" }))).toBe(true);
    expect(caller?.certificateNames).toEqual(["a-client", "a-client", "localhost"]);
  });

  it("rejects resumed sessions from an authority that was removed", async () => {
    const shown = authority.issue("a-client");
    const session = await ticketFrom(http2, shown);
    expect(await overHttp2({ ...shown, session })).toBe(true);
    const fromHttp1 = await ticketFrom(http1, shown);
    for (const listener of [http1, http2]) listener.reloadTls({ ...node, ca: impostor.certificate });
    expect(await overHttp2({ ...shown, session })).toBe(false);
    for (const ticket of [undefined, fromHttp1])
      expect(await overHttp1({ ...shown, ...(ticket && { session: ticket }) })).toBe(403);
  });
});
