// All that a listener serves calls with, without the listener: requests come on streams that the test holds.

import { Socket } from "node:net";
import { connectionOf } from "../../../src/transport/calls/connection.js";
import { bridgeToHttp1 } from "../../../src/transport/calls/http1-bridge.js";
import { type RequestHandlerOptions, requestHandler } from "../../../src/transport/calls/request-handler.js";
import { buildRouting, type RoutingOptions } from "../../../src/transport/calls/routing.js";
import { streamHandler } from "../../../src/transport/calls/stream-handler.js";
import type { RequestHeaders } from "../../../src/transport/http2/request-headers.js";
import {
  type BufferedRequest,
  RequestBufferLimit,
} from "../../../src/transport/listeners/request-buffer-limit.js";
import { RecordingLogger } from "../support/doubles.js";
import { type Heard, nearStream } from "../support/streams.js";
import { GATEWAY, type Way } from "../support/ways.js";

export const CALLER = { remoteAddress: "192.0.2.7", remotePort: 4_711 };

/** Nothing here waits for a socket or a time: this lets all happen that can. */
export async function settle(): Promise<void> {
  for (let turns = 0; turns < 3; turns += 1) await new Promise((resolve) => setImmediate(resolve));
}

/** Everything that a caller was told: headers, body and trailers. */
export function wordsOf({ headers, body }: Heard): string {
  return `${JSON.stringify(headers)} ${body}`;
}

class WatchedBuffers extends RequestBufferLimit {
  /** What has arrived of each request that takes up room. */
  readonly held = new Map<BufferedRequest, number>();
  readonly #ended = new Set<BufferedRequest>();

  override hold(buffered: BufferedRequest, received: number): void {
    if (!this.#ended.has(buffered)) this.held.set(buffered, received);
    super.hold(buffered, received);
  }

  override end(buffered: BufferedRequest): void {
    this.#ended.add(buffered);
    this.held.delete(buffered);
    super.end(buffered);
  }
}

export type NearNodeOptions = Partial<RoutingOptions & Pick<RequestHandlerOptions, "gateway" | "fallback">>;

export function nearNode(options: NearNodeOptions = {}) {
  const logger = new RecordingLogger();
  const routing = buildRouting({
    ...{ routes: () => undefined, maxBytes: 100_000, shutdownSignal: new AbortController().signal, logger },
    ...options,
  });
  const requestBuffers = new WatchedBuffers(1_000_000);
  const otherwise = requestHandler({ gateway: GATEWAY, ...options, routing, logger, requestBuffers });
  const onHttp2 = streamHandler({ routing, logger, requestBuffers, otherwise });
  const onHttp1 = bridgeToHttp1(otherwise);
  const socket = Object.defineProperties(new Socket(), {
    remoteAddress: { value: CALLER.remoteAddress },
    remotePort: { value: CALLER.remotePort },
  });
  const connection = connectionOf(socket, () => socket);
  return {
    logger,
    /** The bytes of each request that is counted as arriving. */
    held: (): number[] => [...requestBuffers.held.values()],
    /** Another request needs all the room. */
    crowd: (): void => {
      const large = requestBuffers.begin(() => undefined);
      requestBuffers.hold(large, 1_000_000);
    },
    /** @param room for the answer */
    open: (
      { http = "2", path, type }: Pick<Way, "path" | "type"> & Partial<Way>,
      headers: RequestHeaders = {},
      room?: number,
    ) => {
      const call = nearStream({ ":path": path, "content-type": type, te: "trailers", ...headers }, room);
      if (http === "2") onHttp2(call.stream, socket);
      else onHttp1(call.stream, connection, socket);
      return call;
    },
  };
}
