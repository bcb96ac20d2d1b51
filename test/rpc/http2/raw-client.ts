// An HTTP/2 client that sends arbitrary frames and returns those that it receives.

import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { connect, createServer, type Socket } from "node:net";
import { ServerConnection, type ServerConnectionLimits } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { budgetOf } from "../support/memory.js";

export const PREFACE = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
export const Type = {
  data: 0,
  headers: 1,
  priority: 2,
  rstStream: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goaway: 7,
  windowUpdate: 8,
  continuation: 9,
};
export const END_STREAM = 1;
export const END_HEADERS = 4;
export const PADDED = 8;
export const PRIORITY = 0x20;
export const ACK = 1;
const HEADER_BYTES = 9;

/** `:method POST`, `:scheme http`, `:path /`. */
export const REQUEST = Buffer.from([0x83, 0x86, 0x84]);

export interface Frame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  readonly payload: Buffer;
}

export function frame(
  type: number,
  flags: number,
  streamId: number,
  payload: Uint8Array | readonly number[] = [],
): Buffer {
  const head = Buffer.alloc(HEADER_BYTES);
  head.writeUIntBE(payload.length, 0, 3);
  head[3] = type;
  head[4] = flags;
  head.writeUInt32BE(streamId, 5);
  return Buffer.concat([head, Buffer.from(payload)]);
}

export const SETTINGS = frame(Type.settings, 0, 0);

export function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}

/** Encodes a literal field without indexing or Huffman coding. */
export function literal(name: string, value: string): Buffer {
  return Buffer.from([0, name.length, ...Buffer.from(name), value.length, ...Buffer.from(value)]);
}

/** Splits received bytes into frames. */
export class FrameSplitter {
  #bytes = Buffer.alloc(0);

  push(piece: Uint8Array): void {
    this.#bytes = Buffer.concat([this.#bytes, piece]);
  }

  /** Returns undefined if the next frame is incomplete. */
  take(): Frame | undefined {
    const bytes = this.#bytes;
    if (bytes.length < HEADER_BYTES) return undefined;
    const end = HEADER_BYTES + bytes.readUIntBE(0, 3);
    if (bytes.length < end) return undefined;
    this.#bytes = bytes.subarray(end);
    const payload = bytes.subarray(HEADER_BYTES, end);
    return { type: bytes[3] ?? 0, flags: bytes[4] ?? 0, streamId: bytes.readUInt32BE(5), payload };
  }
}

export interface RawClient {
  readonly socket: Socket;
  send(...frames: readonly Uint8Array[]): void;
  /** Skips to the next frame of this type. Resolves with undefined if the connection has ended. */
  next(type: number): Promise<Frame | undefined>;
  close(): Promise<void>;
}

export const LIMITS: ServerConnectionLimits = {
  maxConcurrentStreams: 10,
  streamWindowBytes: 100_000,
  sessionWindowBytes: 200_000,
  streamResetBurst: 20,
  streamResetsPerSecond: 1,
};

export interface RawServer {
  readonly port: number;
  close(): Promise<void>;
}

/** Starts a minimal server that passes every stream to `serve`. */
export async function serverOf(
  serve: (stream: ServerStream) => void,
  limits: Partial<ServerConnectionLimits> = {},
): Promise<RawServer> {
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    sockets.add(socket);
    socket.on("error", () => undefined);
    new ServerConnection({
      budget: budgetOf(),
      socket,
      serve,
      limits: { ...LIMITS, ...limits },
      ready: () => undefined,
      failed: () => undefined,
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    port: (server.address() as AddressInfo).port,
    close: async () => {
      for (const socket of sockets) socket.destroy();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

/** Starts a server with `serverOf` and connects to it. */
export async function rawClient(...server: Parameters<typeof serverOf>): Promise<RawClient> {
  const { port, close } = await serverOf(...server);
  const client = clientOn(connect(port, "127.0.0.1"));
  return {
    ...client,
    close: async () => {
      client.socket.destroy();
      await close();
    },
  };
}

export function clientOn(socket: Socket): Omit<RawClient, "close"> {
  socket.on("error", () => undefined);
  const frames = new FrameSplitter();
  let hasEnded = false;
  let wake = (): void => undefined;
  socket.on("data", (piece: Buffer) => {
    frames.push(piece);
    wake();
  });
  for (const event of ["end", "close"]) {
    socket.on(event, () => {
      hasEnded = true;
      wake();
    });
  }
  return {
    socket,
    send: (...sent) => void socket.write(Buffer.concat(sent)),
    next: async (type) => {
      for (;;) {
        const frame = frames.take();
        if (frame?.type === type) return frame;
        if (frame !== undefined) continue;
        if (hasEnded) return undefined;
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
    },
  };
}
