// An HTTP proxy in front of one node, with the faults of real ones. Pages reach it by HTTP/1.1, and Node.js clients by HTTP/2.

import { once } from "node:events";
import { createServer as createHttp1Server, type IncomingMessage, type ServerResponse } from "node:http";
import {
  connect,
  createServer as createHttp2Server,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type IncomingHttpHeaders,
} from "node:http2";
import type { Socket } from "node:net";
import { onTestFinished } from "vitest";
import { cancelSoon } from "../../../src/rpc/sessions/safe-resets.js";
import { freePorts } from "../../support/ports.js";

/**
 * - `buffer` holds each new response back until it ends, whatever its headers say.
 * - `stall` forwards requests, but leaves their responses silent for ever, also the open ones.
 * - `reset` forwards requests, and breaks the connection in place of the next part of a response.
 * - `late502` forwards new requests, and replaces their responses with 502.
 * - A status ends the open responses, and is the response to new requests, which are not forwarded.
 */
export type ProxyFault = "buffer" | "stall" | "reset" | "late502" | number;

export interface FaultyProxy {
  readonly address: string;
  /** @param requests the fault ends after this many new requests. Default: at the next call. */
  set(fault: ProxyFault | undefined, requests?: number): void;
}

const CONNECTION_HEADERS = /^(:|host$|connection$|keep-alive$|transfer-encoding$)/;

function endToEnd(headers: IncomingHttpHeaders): Record<string, string> {
  const fields = Object.entries(headers).filter(([name]) => !CONNECTION_HEADERS.test(name));
  return Object.fromEntries(fields.map(([name, value]) => [name, String(value)]));
}

export async function startFaultyProxy(node: string, http: "1.1" | "2"): Promise<FaultyProxy> {
  const session = connect(`http://${node}`).on("error", () => {});
  const open = new Set<{ isStalled: boolean; reset(): void }>();
  let fault: ProxyFault | undefined;
  let requestsLeft = 0;

  function serve(
    request: IncomingMessage | Http2ServerRequest,
    response: ServerResponse | Http2ServerResponse,
  ): void {
    requestsLeft -= 1;
    if (requestsLeft < 0) fault = undefined;
    const own = fault;
    const output: NodeJS.WritableStream = response;
    const refuse = (status: number): void => {
      response.statusCode = status;
      output.end("no backend");
    };
    if (typeof own === "number") {
      refuse(own);
      return;
    }
    const upstream = session.request({
      ...endToEnd(request.headers),
      ":method": "POST",
      ":path": request.url,
    });
    const call = {
      isStalled: own === "stall",
      reset(): void {
        open.delete(call);
        // See safe-resets.ts.
        setImmediate(() => response.destroy(new Error("reset")));
      },
    };
    const held: Buffer[] = [];
    const pass = (step: () => void): void => {
      if (fault === "reset") call.reset();
      else if (!call.isStalled && open.has(call)) step();
    };
    open.add(call);
    request.on("error", () => {}).pipe(upstream);
    response
      .on("error", () => {})
      .on("close", () => {
        open.delete(call);
        cancelSoon(upstream);
      });
    upstream
      .on("error", call.reset)
      .on("response", (headers) => {
        if (own === "late502") {
          pass(() => refuse(502));
          call.isStalled = true;
          return;
        }
        response.statusCode = headers[":status"] ?? 502;
        for (const [name, value] of Object.entries(endToEnd(headers))) response.setHeader(name, value);
        // A client waits for these before it sends calls on a shared stream.
        if (own !== "buffer" && "stream" in response && !("grpc-status" in headers))
          pass(() => response.writeHead(response.statusCode));
      })
      .on("data", (data: Buffer) => pass(() => (own === "buffer" ? held.push(data) : output.write(data))))
      .on("trailers", (trailers) => pass(() => response.addTrailers(endToEnd(trailers))))
      .on("end", () => pass(() => output.end(Buffer.concat(held))));
  }

  const [port] = await freePorts(1);
  const server = http === "2" ? createHttp2Server(serve) : createHttp1Server(serve);
  const sockets = new Set<Socket>();
  server.on("connection", (socket: Socket) => sockets.add(socket));
  await once(server.listen(port, "127.0.0.1"), "listening");
  onTestFinished(async () => {
    await new Promise(setImmediate);
    server.close();
    for (const socket of sockets) socket.destroy();
    session.destroy();
  });
  return {
    address: `127.0.0.1:${port}`,
    set(next, requests = Number.POSITIVE_INFINITY): void {
      [fault, requestsLeft] = [next, requests];
      for (const call of open) {
        if (next === "stall") call.isStalled = true;
        // Only a new response can be buffered, and a shared stream would avoid the other faults.
        else if (next !== undefined && next !== "reset") call.reset();
      }
    },
  };
}
