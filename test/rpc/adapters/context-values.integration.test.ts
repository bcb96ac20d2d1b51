// Stock servers with `raftContextValues` serve requests whose authority is no host of a URL. Vitest fails the run at an uncaught
// exception, which would end a real process.

import { once } from "node:events";
import { createServer as createHttp1Server } from "node:http";
import { connect as connectHttp2, createServer as createHttp2Server } from "node:http2";
import { type AddressInfo, connect, type Server } from "node:net";
import { text } from "node:stream/consumers";
import type { ConnectRouter } from "@connectrpc/connect";
import { fastifyConnectPlugin } from "@connectrpc/connect-fastify";
import * as connectNode from "@connectrpc/connect-node";
import { fastify } from "fastify";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Health } from "../../../src/gen/grpc/health/v1/health_pb.js";
import { raftContextValues } from "../../../src/rpc/adapters/context-values.js";

const HOST = "127.0.0.1";
const PATH = "/grpc.health.v1.Health/Check";
/** gRPC's clients send the first two for the targets `ipv4:…` and `unix:…`. */
const AUTHORITIES = ["127.0.0.1:1,127.0.0.1:2", "tmp%2Fnode.sock", "node:99999", "[::1", "\xc3\xbc:x"];
/** Later versions of `connectNodeAdapter` respond with 400 before they call `contextValues`. */
const REFUSES_FIRST = "rejectInvalidNodeRequest" in connectNode;

const sawHost = vi.fn<(host: string | null) => void>();
const options = {
  contextValues: raftContextValues,
  routes(router: ConnectRouter): void {
    router.rpc(Health.method.check, (_, { requestHeader }) => {
      sawHost(requestHeader.get("host"));
      return {};
    });
  },
};

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, HOST), "listening");
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

async function overHttp2(port: number, authority: string): Promise<number> {
  const session = connectHttp2(`http://${HOST}:${port}`);
  onTestFinished(() => session.destroy());
  const headers = {
    ":method": "POST",
    ":path": PATH,
    ":authority": authority,
    "content-type": "application/json",
  };
  const [response] = await once(session.request(headers).end("{}").resume(), "response");
  return response[":status"];
}

/** Only HTTP/1.0 may omit the header. */
async function overHttp1(port: number, host: string | undefined): Promise<number> {
  const start = host === undefined ? [`POST ${PATH} HTTP/1.0`] : [`POST ${PATH} HTTP/1.1`, `host: ${host}`];
  const lines = [
    ...start,
    "connection: close",
    "content-type: application/json",
    "content-length: 2",
    "",
    "{}",
  ];
  const socket = connect(port, HOST);
  socket.write(lines.join("\r\n"), "latin1");
  return Number((await text(socket)).split(" ")[1]);
}

const VERSIONS = [
  {
    version: "HTTP/2",
    call: overHttp2,
    // The library of HTTP/2 itself resets a stream whose authority is not ASCII.
    authorities: AUTHORITIES.slice(0, -1),
    adapter: (): Server => createHttp2Server(connectNode.connectNodeAdapter(options)),
    async withFastify(): Promise<Server> {
      const app = fastify({ http2: true });
      await app.register(fastifyConnectPlugin, options).ready();
      return app.server;
    },
  },
  {
    version: "HTTP/1.1",
    call: overHttp1,
    authorities: [...AUTHORITIES, "two words"],
    adapter: (): Server => createHttp1Server(connectNode.connectNodeAdapter(options)),
    async withFastify(): Promise<Server> {
      const app = fastify();
      await app.register(fastifyConnectPlugin, options).ready();
      return app.server;
    },
  },
];

describe.each(VERSIONS)("over $version", ({ call, authorities, adapter, withFastify }) => {
  test.each(authorities)("connectNodeAdapter survives the authority %s", async (authority) => {
    expect(await call(await listen(adapter()), authority)).toBe(REFUSES_FIRST ? 400 : 200);
  });

  test.each(authorities)(
    "every Connect serves %s if the server calls raftContextValues first",
    async (authority) => {
      const server = adapter().prependListener("request", (request) => raftContextValues(request));
      expect(await call(await listen(server), authority)).toBe(200);
    },
  );

  test.each(authorities)("Fastify serves the authority %s", async (authority) => {
    expect(await call(await listen(await withFastify()), authority)).toBe(200);
  });
});

test.each([undefined, "127.0.0.1:1,127.0.0.1:2"])(
  "access rules see the Host header %s as it was sent",
  async (host) => {
    const server = createHttp1Server(connectNode.connectNodeAdapter(options));
    server.prependListener("request", (request) => raftContextValues(request));
    expect(await overHttp1(await listen(server), host)).toBe(200);
    expect(sawHost).toHaveBeenLastCalledWith(host ?? null);
  },
);
