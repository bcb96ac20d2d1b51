// The protocol of grpc-gateway, for programs that have only HTTP and JSON: a call takes one object and returns one, and a stream has
// one object on each line.

import type { DescMethod } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { parseTimeout } from "@connectrpc/connect/protocol-grpc";
import { HeaderList, type HttpStream } from "../http-stream.js";
import type { RequestHeaders } from "../http2/request-headers.js";
import { ByteChain, type Encoded, piecesOf } from "../wire/byte-chain.js";
import { type Frame, FrameTooLarge } from "../wire/message-frames.js";
import { Pieces } from "../wire/pieces.js";
import { jsonCodec } from "./codecs.js";
import { endWith, type MessageReader, type Protocol, writeAll } from "./protocol.js";

/** Maps each path of the JSON gateway to the method that a POST to it calls. */
export type GatewayPaths = ReadonlyMap<string, DescMethod>;

const HTTP_STATUS: Readonly<Record<Code, number>> = {
  [Code.Canceled]: 408,
  [Code.Unknown]: 500,
  [Code.InvalidArgument]: 400,
  [Code.DeadlineExceeded]: 504,
  [Code.NotFound]: 404,
  [Code.AlreadyExists]: 409,
  [Code.PermissionDenied]: 403,
  [Code.ResourceExhausted]: 429,
  [Code.FailedPrecondition]: 400,
  [Code.Aborted]: 409,
  [Code.OutOfRange]: 400,
  [Code.Unimplemented]: 501,
  [Code.Internal]: 500,
  [Code.Unavailable]: 503,
  [Code.DataLoss]: 500,
  [Code.Unauthenticated]: 401,
};

const FIELDS = [
  ["content-type", "application/json"],
  ["cache-control", "no-store"],
] as const;
const STREAM_HEADERS = new HeaderList(FIELDS);
const RESULT_START = Buffer.from('{"result":');
const RESULT_END = Buffer.from("}\n");

/** The gateway protocol of methods that take a stream of requests. */
export const GATEWAY: Protocol = {
  name: "connect",
  codec: jsonCodec({ useProtoFieldName: true }),
  compression: undefined,
  timeoutHeader: "grpc-timeout",
  parseTimeout,
  reader: (maxBytes) => new JsonObjects(maxBytes),
  respond: (stream, _, outcome) => {
    if ("body" in outcome) return send(stream, 200, outcome.body);
    const { code, rawMessage: message } = outcome;
    send(stream, HTTP_STATUS[code], Buffer.from(JSON.stringify({ error: message, code, message })));
  },
  streaming: {
    begin: (stream) => stream.respond(STREAM_HEADERS),
    write: (stream, { body }) =>
      writeAll(stream, new ByteChain([RESULT_START, ...piecesOf(body), RESULT_END])),
    end: (stream, _, failure) => {
      if (failure === undefined) return stream.end();
      const { code, rawMessage: message } = failure;
      const error = { grpc_code: code, http_code: HTTP_STATUS[code], message, http_status: Code[code] };
      stream.end(Buffer.from(`${JSON.stringify({ error })}\n`));
    },
  },
};

/** Parses the body of a method that takes one request. An empty body is an empty message, and objects after the first are ignored. */
export const GATEWAY_SINGLE: Protocol = {
  ...GATEWAY,
  reader: (maxBytes) => {
    const objects = new JsonObjects(maxBytes);
    let hasMessage = false;
    return {
      get heldBytes() {
        return objects.heldBytes;
      },
      push: (piece) => {
        const [first] = hasMessage ? [] : objects.push(piece);
        hasMessage ||= first !== undefined;
        return first === undefined ? [] : [first];
      },
      end: () => (hasMessage ? undefined : (objects.end() ?? { flags: 0, body: Buffer.from("{}") })),
    };
  },
};

export function refuseOtherThanPost(stream: HttpStream): void {
  send(stream, 405, Buffer.from('{"error":"only POST is served here"}'), [["allow", "POST"]]);
}

/**
 * Any web page can make a browser post a form here, and would count as a caller on the browser's machine. JSON needs a CORS preflight,
 * which fails.
 */
export function isFormFromWebPage(headers: RequestHeaders): boolean {
  return headers.origin !== undefined && !/^application\/json\s*(;|$)/i.test(headers["content-type"] ?? "");
}

function send(stream: HttpStream, status: number, body: Encoded, more: [string, string][] = []): void {
  stream.respond(new HeaderList([...FIELDS, ...more, ["content-length", String(body.length)]], status));
  endWith(stream, body);
}

const OPEN = "{".charCodeAt(0);
const CLOSE = "}".charCodeAt(0);
const QUOTE = '"'.charCodeAt(0);
const ESCAPE = "\\".charCodeAt(0);

/** Splits a body into consecutive JSON objects, and yields each as soon as it is complete. */
export class JsonObjects implements MessageReader {
  readonly #pieces = new Pieces();
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  constructor(private readonly maxBytes: number) {}

  get heldBytes(): number {
    return this.#pieces.memoryBytes;
  }

  *push(piece: Buffer): Generator<Frame> {
    let start = 0;
    for (let end = this.#endOfObject(piece, 0); end !== undefined; end = this.#endOfObject(piece, start)) {
      this.#requireFit(end - start);
      yield { flags: 0, body: this.#pieces.take(piece.subarray(start, end)) };
      start = end;
    }
    this.#requireFit(piece.length - start);
    this.#pieces.add(piece.subarray(start));
  }

  end(): undefined {
    if (this.#pieces.take().toString("latin1").trim() === "") return;
    throw new ConnectError("the request is not a JSON object", Code.InvalidArgument);
  }

  #endOfObject(piece: Buffer, start: number): number | undefined {
    for (let at = start; at < piece.length; at += 1) {
      const byte = piece[at];
      if (this.#isEscaped) this.#isEscaped = false;
      else if (byte === QUOTE) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#isEscaped = byte === ESCAPE;
      else if (byte === OPEN) this.#depth += 1;
      else if (byte === CLOSE) {
        this.#depth = Math.max(0, this.#depth - 1);
        if (this.#depth === 0) return at + 1;
      }
    }
    return undefined;
  }

  #requireFit(moreBytes: number): void {
    const bytes = this.#pieces.length + moreBytes;
    if (bytes > this.maxBytes) throw new FrameTooLarge(bytes, this.maxBytes);
  }
}
