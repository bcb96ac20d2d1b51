// Runs a listener's call pipeline without the listener. Requests arrive on streams that the test controls.

import { Socket } from "node:net";
import { selectByGroup } from "../../../src/raft/transport/group-routing.js";
import { http1Adapter } from "../../../src/rpc/adapters/http1-adapter.js";
import { serveHttp2 } from "../../../src/rpc/adapters/http2-adapter.js";
import type { Pipeline } from "../../../src/rpc/calls/pipeline.js";
import { buildRouting, type RoutingOptions } from "../../../src/rpc/calls/routing.js";
import type { RequestHeaders } from "../../../src/rpc/http2/request-headers.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { inMemoryHttp1 } from "../support/in-memory-http1.js";
import { budgetOf, connectionMemory } from "../support/memory.js";
import { GATEWAY, type Protocol } from "../support/protocols.js";
import { inMemoryStream, type Received } from "../support/streams.js";

export const CALLER = { remoteAddress: "192.0.2.7", remotePort: 4_711 };

/** Lets all pending work run. A few turns suffice, because nothing here waits for a socket or timer. */
export async function settle(): Promise<void> {
  for (let turns = 0; turns < 3; turns += 1) await new Promise((resolve) => setImmediate(resolve));
}

/** Returns the whole response as text: headers, body and trailers. */
export function textOf({ headers, body }: Received): string {
  return `${JSON.stringify(headers)} ${body}`;
}

export type InMemoryNodeOptions = Partial<RoutingOptions & Pick<Pipeline, "gateway" | "fallback">>;

export function inMemoryNode(options: InMemoryNodeOptions = {}) {
  const logger = new RecordingLogger();
  const { routes = () => undefined } = options;
  const routing = buildRouting({
    routes,
    selectRoutes: selectByGroup(routes, undefined),
    maxBytes: 100_000,
    shutdownSignal: new AbortController().signal,
    logger,
    ...options,
  });
  const budget = budgetOf(24_000_000);
  const pipeline = { gateway: GATEWAY, ...options, routing, logger };
  const onHttp1 = inMemoryHttp1(http1Adapter(pipeline, budget));
  const socket = Object.defineProperties(new Socket(), {
    remoteAddress: { value: CALLER.remoteAddress },
    remotePort: { value: CALLER.remotePort },
  });
  return {
    logger,
    /** The bytes that are charged to the memory budget. */
    held: (): number => budget.usedBytes,
    /** @param capacity the send window for the response */
    open: (
      { http = "2", path, type }: Pick<Protocol, "path" | "type"> & Partial<Protocol>,
      headers: RequestHeaders = {},
      capacity?: number,
    ) => {
      const memory = connectionMemory(http === "2" ? budget : undefined);
      const call = inMemoryStream(
        { ":path": path, "content-type": type, te: "trailers", ...headers },
        capacity,
        memory,
      );
      if (http === "2") serveHttp2(call.stream, socket, pipeline);
      else onHttp1(call.stream, socket);
      return call;
    },
  };
}
