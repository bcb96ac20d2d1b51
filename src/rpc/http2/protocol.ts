// Constants of HTTP/2 (RFC 9113). Error codes come from `node:http2`.

import { constants } from "node:http2";

export const FRAME_HEADER_BYTES = 9;
export const PREFACE = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
/** The initial frame size limit. This server never raises it. */
export const DEFAULT_MAX_FRAME_BYTES = 16_384;
export const DEFAULT_WINDOW_BYTES = 65_535;
export const MAX_WINDOW_BYTES = 0x7fff_ffff;
export const MAX_STREAM_ID = 0x7fff_ffff;
export const LARGEST_FRAME_BYTES = 0xff_ffff;

export const FrameType = {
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
} as const;

export const Flag = { endStream: 1, ack: 1, endHeaders: 4, padded: 8, priority: 0x20 } as const;

export const Setting = {
  enablePush: 2,
  maxConcurrentStreams: 3,
  initialWindowSize: 4,
  maxFrameSize: 5,
  maxHeaderListSize: 6,
} as const;

/** A protocol violation that ends the whole connection with this code. */
export class ConnectionError extends Error {
  override readonly name = "ConnectionError";

  constructor(
    readonly code: number,
    problem: string,
  ) {
    super(problem);
  }
}

export function protocolError(problem: string): ConnectionError {
  return new ConnectionError(constants.NGHTTP2_PROTOCOL_ERROR, problem);
}

export function frameSizeError(problem: string): ConnectionError {
  return new ConnectionError(constants.NGHTTP2_FRAME_SIZE_ERROR, problem);
}

export function flowControlError(problem: string): ConnectionError {
  return new ConnectionError(constants.NGHTTP2_FLOW_CONTROL_ERROR, problem);
}
