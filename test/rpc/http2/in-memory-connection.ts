// An in-memory server connection whose outgoing frames are rendered as text.

import { constants } from "node:http2";
import { onTestFinished } from "vitest";
import { ServerConnection, type ServerConnectionLimits } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { budgetOf } from "../support/memory.js";
import { InMemorySocket } from "./counting-client.js";
import {
  ACK,
  END_HEADERS,
  END_STREAM,
  type Frame,
  FrameSplitter,
  frame,
  LIMITS,
  PREFACE,
  REQUEST,
  SETTINGS,
  Type,
  uint32,
} from "./raw-client.js";

/** Status 200. */
export const OK = Buffer.from([0x88]);
export const get = (id: number) => frame(Type.headers, END_HEADERS | END_STREAM, id, REQUEST);
export const post = (id: number) => frame(Type.headers, END_HEADERS, id, REQUEST);
export const body = (id: number, bytes: number) => frame(Type.data, 0, id, Buffer.alloc(bytes));
export const windowUpdate = (id: number, bytes: number) => frame(Type.windowUpdate, 0, id, uint32(bytes));
export const settings = (...all: readonly (readonly [id: number, value: number])[]) =>
  frame(
    Type.settings,
    0,
    0,
    all.flatMap(([id, value]) => [0, id, ...uint32(value)]),
  );

const CODES = ["NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "FLOW_CONTROL_ERROR"] as const;
const MORE_CODES = ["STREAM_CLOSED", "FRAME_SIZE_ERROR", "REFUSED_STREAM", "ENHANCE_YOUR_CALM"] as const;

function nameOf(code: number): string {
  return [...CODES, ...MORE_CODES].find((name) => constants[`NGHTTP2_${name}`] === code) ?? `code ${code}`;
}

function describeFrame({ type, flags, streamId, payload }: Frame): string {
  const flag = (bit: number, name: string) => ((flags & bit) === 0 ? "" : `, ${name}`);
  const part = `${streamId}: ${payload.length} bytes${flag(END_STREAM, "END_STREAM")}${flag(END_HEADERS, "END_HEADERS")}`;
  switch (type) {
    case Type.data:
      return `DATA ${part}`;
    case Type.headers:
      return `HEADERS ${part}`;
    case Type.continuation:
      return `CONTINUATION ${part}`;
    case Type.rstStream:
      return `RST_STREAM ${streamId}: ${nameOf(payload.readUInt32BE())}`;
    case Type.windowUpdate:
      return `WINDOW_UPDATE ${streamId}: ${payload.readUInt32BE()}`;
    case Type.ping:
      return `PING ${payload}${flag(ACK, "ACK")}`;
    case Type.goaway:
      return `GOAWAY after ${payload.readUInt32BE()}: ${nameOf(payload.readUInt32BE(4))} ${payload.subarray(8)}`.trim();
    default: {
      const values = Array.from(
        { length: payload.length / 6 },
        (_, nth) => ` ${payload.readUInt16BE(6 * nth)}=${payload.readUInt32BE(6 * nth + 2)}`,
      );
      return `SETTINGS${values.join("")}${flag(ACK, "ACK")}`;
    }
  }
}

/** Creates a connection whose client has sent nothing yet. */
export function newConnection(limits: Partial<ServerConnectionLimits> = {}) {
  const frames = new FrameSplitter();
  const socket = new InMemorySocket((bytes) => frames.push(bytes));
  onTestFinished(() => void socket.destroy());
  const served = new Map<number, ServerStream>();
  const events: string[] = [];
  const connection = new ServerConnection({
    budget: budgetOf(),
    socket,
    limits: { ...LIMITS, streamResetsPerSecond: 1e-9, ...limits },
    serve: (stream) => served.set(stream.id, stream),
    ready: () => events.push("ready"),
    failed: (error) => events.push(String(error)),
  });
  return {
    connection,
    socket,
    served,
    events,
    stream: (id: number): ServerStream => {
      const stream = served.get(id);
      if (stream === undefined) throw new Error(`stream ${id} is not served`);
      return stream;
    },
    /** Sends the frames and resolves with those that the client has received since the last call. */
    receive: async (...sent: readonly Buffer[]): Promise<string[]> => {
      for (const bytes of sent) socket.emit("data", bytes);
      await new Promise((resolve) => setImmediate(resolve));
      const received: string[] = [];
      for (let next = frames.take(); next !== undefined; next = frames.take())
        received.push(describeFrame(next));
      return received;
    },
  };
}

/** Creates a connection on which both sides have sent their settings. */
export async function readyConnection(limits: Partial<ServerConnectionLimits> = {}) {
  const inMemory = newConnection(limits);
  await inMemory.receive(PREFACE, SETTINGS);
  inMemory.events.length = 0;
  return inMemory;
}
