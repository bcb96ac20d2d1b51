// Starts a listener of any protocol that serves only pages.

import { Server } from "node:net";
import { vi } from "vitest";
import type { TransportLimits } from "../../../src/raft/transport/limits.js";
import { http1OnSharedPort, listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import type { NodeHandler } from "../../../src/rpc/calls/node-handler.js";
import type { Listener } from "../../../src/rpc/listeners/listener.js";
import type { Identity } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";

export type ListenerProtocol = "1.1" | "2" | "1.1 beside 2";

export interface PageListener extends Listener {
  readonly logger: RecordingLogger;
  /** The server that accepts the connections. */
  readonly server: Server;
}

/** Responds with 404, except to `/unanswered`, which stays open. */
const fallback: NodeHandler = ({ url }, response) => {
  if (url === "/unanswered") return;
  response.statusCode = 404;
  response.end();
};

/** @param identity if given, the listener requires TLS with a client certificate */
export async function listenForPages(
  http: ListenerProtocol,
  identity?: Identity,
  limits: Partial<TransportLimits> = {},
): Promise<PageListener> {
  const logger = new RecordingLogger();
  const options = {
    host: "127.0.0.1",
    port: 0,
    routes: () => undefined,
    fallback,
    logger,
    limits,
    shutdownGraceMs: 20,
  };
  const tls = identity && { ...identity, requestCert: true, rejectUnauthorized: true };
  const http1 = http === "1.1 beside 2" ? http1OnSharedPort(options) : undefined;
  const listening = vi.spyOn(Server.prototype, "listen");
  const listener = await (http === "1.1"
    ? listenHttp1({ ...options, tls })
    : listenHttp2({ ...options, tls, http1 }));
  const server = listening.mock.contexts.at(-1);
  listening.mockRestore();
  if (!(server instanceof Server)) throw new Error("the listener is not a TCP server");
  return { ...listener, logger, server };
}
