// The HTTP/2 request and response of one call. It replaces the client of connect-node, which resets streams at moments when that is
// unsafe: see safe-resets.ts.

import type {
  ClientHttp2Stream,
  IncomingHttpHeaders,
  IncomingHttpStatusHeader,
  OutgoingHttpHeaders,
} from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { Wakeup } from "../../util/wakeup.js";
import { classifyFailure, describeError, TransportError } from "../transport-errors.js";
import { cancelCall } from "./safe-resets.js";
import { noResponse, type StreamSource } from "./stream-source.js";

export type ResponseHead = IncomingHttpHeaders & IncomingHttpStatusHeader;
export type HttpCallSource = Pick<StreamSource, "request" | "notifyResponseByteRead">;

export interface HttpRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: OutgoingHttpHeaders;
  readonly body: Uint8Array | AsyncIterable<Uint8Array> | undefined;
  /** Default: the response's HTTP trailers are ignored. */
  readonly onTrailers?: (fields: IncomingHttpHeaders) => void;
}

export interface HttpResponse {
  readonly head: ResponseHead;
  readonly body: AsyncGenerator<Uint8Array>;
}

/** A call whose stream fails throws `Unavailable`, with a TransportError as its cause. */
export class HttpCall {
  readonly #reader = new Wakeup();
  readonly #writer = new Wakeup();
  #stream: ClientHttp2Stream | undefined;
  #head: ResponseHead | undefined;
  #isComplete = false;
  #endedWith: ConnectError | undefined;

  constructor(
    private readonly source: HttpCallSource,
    private readonly request: HttpRequest,
  ) {}

  /** Whether the request was sent and the response was read, both in full. Any other call needs `end`. */
  get isOver(): boolean {
    return this.#isComplete && this.#stream?.writableFinished === true;
  }

  /** Sends the request, and resolves when the head of the response has arrived. */
  async response(): Promise<HttpResponse> {
    this.#open().catch((error: unknown) => this.#broke(error));
    await this.#reader.wait();
    if (this.#stream === undefined || this.#head === undefined) throw this.#endedWith;
    return { head: this.#head, body: this.#receive(this.#stream) };
  }

  /** Releases the stream, and fails whatever waits for the response. */
  end(reason: unknown, code: Code = Code.Canceled): void {
    if (this.#endedWith !== undefined) return;
    this.#endedWith = ConnectError.from(reason, code);
    this.#reader.wake();
    this.#writer.wake();
    if (this.#stream !== undefined) cancelCall(this.#stream);
  }

  async #open(): Promise<void> {
    const { method, path, headers, body, onTrailers } = this.request;
    const stream = await this.source.request(method, path, headers);
    stream.on("error", (error) => this.#broke(error));
    if (this.#endedWith !== undefined) return cancelCall(stream);
    this.#stream = stream;
    stream.on("response", (head) => {
      this.#head = head;
      this.source.notifyResponseByteRead(stream);
      this.#reader.wake();
    });
    if (onTrailers !== undefined) stream.on("trailers", onTrailers);
    stream.on("end", () => {
      // Node.js also ends a stream that was reset.
      if (this.#head === undefined || stream.rstCode) return this.#broke(noResponse(stream));
      this.#isComplete = true;
      this.#reader.wake();
    });
    stream.on("close", () => {
      if (!this.#isComplete) this.#broke(noResponse(stream));
    });
    if (body === undefined || ArrayBuffer.isView(body)) stream.end(body);
    else this.#send(stream, body).catch((error: unknown) => this.end(error, Code.Internal));
  }

  async #send(stream: ClientHttp2Stream, body: AsyncIterable<Uint8Array>): Promise<void> {
    // A server may respond and close the stream before it has read the request.
    const isOpen = (): boolean => this.#endedWith === undefined && stream.writable;
    for await (const piece of body) {
      if (!isOpen()) return;
      stream.write(piece, () => this.#writer.wake());
      await this.#writer.wait();
      if (!isOpen()) return;
    }
    if (isOpen()) stream.end();
  }

  async *#receive(stream: ClientHttp2Stream): AsyncGenerator<Uint8Array> {
    stream.on("readable", () => this.#reader.wake());
    while (!this.#isComplete) {
      if (this.#endedWith !== undefined) throw this.#endedWith;
      const piece: Buffer | null = stream.read();
      if (piece === null) await this.#reader.wait();
      else {
        this.source.notifyResponseByteRead(stream);
        yield piece;
      }
    }
  }

  #broke(error: unknown): void {
    const cause =
      error instanceof TransportError
        ? error
        : new TransportError(classifyFailure(error), describeError(error), error);
    this.end(cause, Code.Unavailable);
  }
}

/** Visits each value of each field, except for pseudo-headers. */
export function forEachField(
  fields: IncomingHttpHeaders,
  visit: (name: string, value: string) => void,
): void {
  for (const [name, value] of Object.entries(fields)) {
    if (value === undefined || name.startsWith(":")) continue;
    if (typeof value === "string") visit(name, value);
    else for (const each of value) visit(name, each);
  }
}
