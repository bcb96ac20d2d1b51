// Starts the standard servers into which an application can mount a node, on the loopback interface.

import { once } from "node:events";
import { createSecureServer, createServer, type Http2Session, type SecureServerOptions } from "node:http2";
import type { Server } from "node:net";
import { fastifyConnectPlugin } from "@connectrpc/connect-fastify";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { fastify } from "fastify";
import type { AdapterOptions } from "../../src/advanced.js";

export interface OwnServer {
  readonly port: number;
  /** Drops all connections, as the end of a process does. */
  close(): Promise<void>;
}

type Options = Pick<AdapterOptions, "routes"> & Partial<AdapterOptions>;

export type StartServer = (options: Options, port: number) => Promise<OwnServer>;

export const SERVERS = {
  async connectNodeAdapter(options: Options, port: number, tls?: SecureServerOptions): Promise<OwnServer> {
    const handler = connectNodeAdapter(options);
    const server = tls === undefined ? createServer(handler) : createSecureServer(tls, handler);
    await once(server.listen(port, "127.0.0.1"), "listening");
    return running(server);
  },
  async Fastify(options: Options, port: number): Promise<OwnServer> {
    const app = fastify({ http2: true });
    await app.register(fastifyConnectPlugin, options);
    await app.listen({ host: "127.0.0.1", port });
    return running(app.server);
  },
};

function running(server: Server): OwnServer {
  const sessions = new Set<Http2Session>();
  server.on("session", (session: Http2Session) => sessions.add(session));
  const address = server.address();
  return {
    port: typeof address === "object" && address !== null ? address.port : 0,
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        // See safe-resets.ts.
        for (const session of sessions) setImmediate(() => session.destroy());
      }),
  };
}
