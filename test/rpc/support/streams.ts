// An HTTP/2 stream without a connection. The test acts as the client and records the response.

import { onTestFinished } from "vitest";
import { HeaderDecoder } from "../../../src/rpc/http2/header-decoder.js";
import { ReceiveWindow } from "../../../src/rpc/http2/receive-window.js";
import type { RequestHeaders } from "../../../src/rpc/http2/request-headers.js";
import { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { connectionMemory } from "./memory.js";

export interface Received {
  /** The headers, followed by the trailers. */
  readonly headers: Record<string, string>[];
  /** The body, decoded as Latin-1. */
  body: string;
  /** How the server ended the stream. */
  readonly ends: ("with headers" | "with data" | { readonly reset: number })[];
  /** Request bytes that were returned to the flow-control window. */
  releasedBytes: number;
}

/** @param capacity the initial send window for the response, which `widen` increases */
export function inMemoryStream(
  headers: RequestHeaders = {},
  capacity = Number.POSITIVE_INFINITY,
  memory = connectionMemory(),
) {
  const received: Received = { headers: [], body: "", ends: [], releasedBytes: 0 };
  const decoder = new HeaderDecoder(100_000);
  let end = (): void => undefined;
  const ended = new Promise<Received>((resolve) => {
    end = () => resolve(received);
  });
  const endWith = (how: Received["ends"][number]): void => {
    received.ends.push(how);
    end();
  };
  const send = (): void => {
    while (stream.sendFrame(16_384));
  };
  const stream = new ServerStream(
    {
      sendHeaders: (_, block, isLast) => {
        received.headers.push(Object.fromEntries(decoder.decode(block) ?? []));
        if (isLast) endWith("with headers");
      },
      sendData: (_, data, isLast) => {
        stream.sendWindow -= data.length;
        received.body += Buffer.from(data).toString("latin1");
        if (isLast) endWith("with data");
      },
      sendReset: (_, reset) => endWith({ reset }),
      release: (_, bytes) => {
        received.releasedBytes += bytes;
      },
      memory,
      keepUntilSent: () => undefined,
      enqueue: send,
      forget: () => undefined,
    },
    1,
    { ":method": "POST", ":scheme": "http", ":authority": "node", ":path": "/", ...headers },
    new ReceiveWindow(1_000_000),
    capacity,
  );
  onTestFinished(() => stream.close());
  return {
    stream,
    received,
    ended,
    /** Sends the rest of the request and ends it. */
    finish: (body: Uint8Array | string = ""): Promise<Received> => {
      if (body.length > 0) stream.take(Buffer.from(body));
      stream.requestEnded();
      return ended;
    },
    widen: (bytes: number): void => {
      stream.sendWindow += bytes;
      send();
    },
  };
}
