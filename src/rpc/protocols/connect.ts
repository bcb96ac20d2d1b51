// The Connect protocol. The body of a unary call is its message; streams use frames, and end with one that holds the status.

import { Code, ConnectError } from "@connectrpc/connect";
import { compressedFlag } from "@connectrpc/connect/protocol";
import {
  codeToHttpStatus,
  endStreamFlag,
  endStreamToJson,
  errorToJsonBytes,
  parseTimeout,
} from "@connectrpc/connect/protocol-connect";
import { HeaderList } from "../http-stream.js";
import type { RequestHeaders } from "../http2/request-headers.js";
import { ownMetadata, withOwnMetadata } from "../wire/error-metadata.js";
import { type Frame, FrameTooLarge, framed } from "../wire/message-frames.js";
import { Pieces } from "../wire/pieces.js";
import { BINARY, type Codec, JSON_CODEC } from "./codecs.js";
import {
  endWith,
  FramedMessages,
  type MessageReader,
  type Protocol,
  type ResponseStreaming,
  respondAsStream,
  responseFields,
  writeFrame,
} from "./protocol.js";

const NO_MESSAGES: readonly Frame[] = [];

export const CONNECT = unaryProtocol(BINARY);
export const CONNECT_JSON = unaryProtocol(JSON_CODEC);
export const CONNECT_STREAM = streamProtocol(BINARY);
export const CONNECT_STREAM_JSON = streamProtocol(JSON_CODEC);

/** Returns the last frame of a stream. */
export function endStreamFrame(error: ConnectError | undefined, trailers: Headers = new Headers()): Buffer {
  const json = endStreamToJson(trailers, error && withOwnMetadata(error), undefined);
  return framed(Buffer.from(JSON.stringify(json)), endStreamFlag);
}

/** Reads a GET request, whose query holds the message and replaces some headers. Returns undefined for an unknown encoding. */
export function connectGet(
  headers: RequestHeaders,
): { readonly protocol: Protocol; readonly headers: RequestHeaders } | undefined {
  const query = new URLSearchParams(headers[":path"]?.replace(/^[^?]*/, ""));
  const posted = [CONNECT, CONNECT_JSON].find(({ codec }) => codec.name === query.get("encoding"));
  if (posted === undefined) return undefined;
  const reader = (maxBytes: number, isCompressed: boolean): MessageReader => {
    const body = new WholeBody(maxBytes, isCompressed);
    const message = Buffer.from(query.get("message") ?? "", query.get("base64") === "1" ? "base64" : "utf8");
    const end = (): Frame => {
      body.push(message);
      return body.end();
    };
    return { heldBytes: message.length, push: () => NO_MESSAGES, end };
  };
  return {
    protocol: { ...posted, reader },
    headers: {
      ...headers,
      "content-encoding": query.get("compression") ?? undefined,
      "connect-protocol-version": query.get("connect")?.replace(/^v/, ""),
    },
  };
}

/** @throws ConnectError */
export function requireConnectVersion({ "connect-protocol-version": version }: RequestHeaders): void {
  if (version === "1") return;
  throw new ConnectError(
    'missing required header: set Connect-Protocol-Version to "1"',
    Code.InvalidArgument,
  );
}

function unaryProtocol(codec: Codec): Protocol {
  const header = "content-encoding";
  return {
    name: "connect",
    codec,
    compression: { header, acceptHeader: "accept-encoding" },
    timeoutHeader: "connect-timeout-ms",
    parseTimeout,
    reader: (maxBytes, isCompressed) => new WholeBody(maxBytes, isCompressed),
    respond: (stream, metadata, outcome) => {
      const error = "body" in outcome ? undefined : outcome;
      const { flags, body } =
        "body" in outcome ? outcome : { flags: 0, body: errorToJsonBytes(outcome, undefined) };
      let { headersSet } = metadata;
      if (error !== undefined) headersSet = new Headers([...(headersSet ?? []), ...ownMetadata(error)]);
      const encoding = flags === compressedFlag ? metadata.encoding : undefined;
      const type = `application/${error === undefined ? codec.name : "json"}`;
      const fields = responseFields({ headersSet, encoding }, type, header);
      for (const [name, value] of metadata.trailersSet ?? []) fields.push([`trailer-${name}`, value]);
      fields.push(["content-length", String(body.length)]);
      stream.respond(new HeaderList(fields, error === undefined ? 200 : codeToHttpStatus(error.code)));
      endWith(stream, body);
    },
    streaming: undefined,
  };
}

function streamProtocol(codec: Codec): Protocol {
  const header = "connect-content-encoding";
  const streaming: ResponseStreaming = {
    begin: (stream, metadata) =>
      stream.respond(new HeaderList(responseFields(metadata, `application/connect+${codec.name}`, header))),
    write: writeFrame,
    end: (stream, { trailersSet }, error) => stream.end(endStreamFrame(error, trailersSet)),
  };
  return {
    name: "connect",
    codec,
    compression: { header, acceptHeader: "connect-accept-encoding" },
    timeoutHeader: "connect-timeout-ms",
    parseTimeout,
    reader: (maxBytes) => new FramedMessages(maxBytes),
    respond: respondAsStream(streaming),
    streaming,
  };
}

class WholeBody implements MessageReader {
  readonly #pieces = new Pieces();

  constructor(
    private readonly maxBytes: number,
    private readonly isCompressed: boolean,
  ) {}

  get heldBytes(): number {
    return this.#pieces.memoryBytes;
  }

  push(piece: Buffer): Iterable<Frame> {
    this.#pieces.add(piece);
    if (this.#pieces.length > this.maxBytes) throw new FrameTooLarge(this.#pieces.length, this.maxBytes);
    return NO_MESSAGES;
  }

  end(): Frame {
    return { flags: this.isCompressed ? compressedFlag : 0, body: this.#pieces.take() };
  }
}
