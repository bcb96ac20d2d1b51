// Fake client streams without a connection. The test acts as the peer and triggers every event.

import type { ClientHttp2Stream, IncomingHttpHeaders, OutgoingHttpHeaders } from "node:http2";
import { Duplex } from "node:stream";
import type { StreamSource } from "../../../src/rpc/sessions/stream-source.js";

export class HeldStream extends Duplex {
  /** The code with which either side reset the stream. */
  rstCode = 0;
  readonly #pieces: Buffer[] = [];
  #isRead = true;
  #wasRead = (): void => {};

  constructor(readonly headers: OutgoingHttpHeaders) {
    super({ writableHighWaterMark: 16_384 });
  }

  /** The request bytes sent so far. */
  get sent(): Buffer {
    return Buffer.concat(this.#pieces);
  }

  /** Whether the peer reads from the stream. */
  set isRead(isRead: boolean) {
    this.#isRead = isRead;
    if (isRead) this.#wasRead();
  }

  /** Delivers a complete response. */
  respond(
    headers: Readonly<Record<string, string | number>>,
    body: Uint8Array | string = "",
    trailers: IncomingHttpHeaders = {},
  ): void {
    this.emit("response", headers);
    this.emit("trailers", trailers);
    this.push(body);
    this.push(null);
  }

  close(code = 0): void {
    this.rstCode = code;
    this.destroy();
  }

  override _read(): void {}

  override _write(piece: Buffer, _encoding: string, done: () => void): void {
    this.#pieces.push(piece);
    if (this.#isRead) done();
    else this.#wasRead = done;
  }
}

export class HeldPeer implements StreamSource {
  /** The streams in the order in which they were opened. */
  readonly streams: HeldStream[] = [];
  connection: object | undefined = {};
  /** Awaited before each new stream is opened. */
  dial: () => Promise<void> = () => Promise.resolve();
  /** The number of calls to `notifyResponseByteRead`. */
  signsOfLife = 0;
  readonly #connections = new Map<Duplex, object | undefined>();

  /** The most recently opened stream. */
  get stream(): HeldStream {
    const stream = this.streams.at(-1);
    if (stream === undefined) throw new Error("no stream was opened");
    return stream;
  }

  async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    await this.dial();
    this.streams.push(new HeldStream({ ":method": method, ":path": path, ...headers }));
    const stream: Duplex = this.stream;
    this.#connections.set(stream, this.connection);
    // The fake implements everything that calls use.
    return stream as ClientHttp2Stream;
  }

  notifyResponseByteRead(): void {
    this.signsOfLife += 1;
  }

  isCurrent(stream: ClientHttp2Stream): boolean {
    return this.#connections.get(stream) === this.connection;
  }
}
