// Writes the response of a call in its protocol, no faster than the client reads it.

import type { ConnectError } from "@connectrpc/connect";
import { type Compression, compressedFlag } from "@connectrpc/connect/protocol";
import type { Logger } from "../../util/logger.js";
import type { HttpStream } from "../http-stream.js";
import type { Protocol, ResponseFrame, ResponseMetadata } from "../protocols/protocol.js";
import { describeError } from "../transport-errors.js";
import { type Encoded, joined } from "../wire/byte-chain.js";
import { PROXY_BUFFERING_HEADER } from "../wire/headers.js";

export class CallResponse {
  #compression: { readonly algorithm: Compression; readonly minBytes: number } | undefined;
  #hasStarted = false;
  #hasEnded = false;
  #wakeWriter: (() => void) | undefined;

  constructor(
    private readonly stream: HttpStream,
    private readonly protocol: Protocol,
    private readonly handlerMetadata: ResponseMetadata,
    private readonly logger: Logger,
  ) {}

  compressWith(algorithm: Compression, minBytes: number): void {
    this.#compression = { algorithm, minBytes };
  }

  frameOf(message: Encoded | Promise<Encoded>): ResponseFrame | Promise<ResponseFrame> {
    if (message instanceof Promise) return message.then((encoded) => this.frameOf(encoded));
    const compression = this.#compression;
    if (compression === undefined || message.length < compression.minBytes)
      return { flags: 0, body: message };
    return compression.algorithm.compress(joined(message)).then((body) => ({ flags: compressedFlag, body }));
  }

  /**
   * Sends a message of a stream. Returns a promise if the handler has to wait before it produces the next one.
   * @param isReserved the message counts against the memory budget already
   */
  write(frame: ResponseFrame, isReserved: boolean): Promise<void> | undefined {
    const { stream } = this;
    this.#begin();
    if (this.#hasEnded || this.protocol.streaming?.write(stream, frame) !== false || this.#hasEnded)
      return undefined;
    // The waiting handler still holds the message that was encoded.
    const length = isReserved ? 0 : frame.body.length;
    stream.memory.add(length);
    return new Promise((resolve) => {
      this.#wakeWriter = () => {
        this.#wakeWriter = undefined;
        stream.memory.add(-length);
        resolve();
      };
    });
  }

  drain(): void {
    this.#wakeWriter?.();
  }

  /** Ends the response with its only message, with an error, or after the last message of a stream. */
  end(outcome: ResponseFrame | ConnectError | undefined): void {
    const { stream, protocol } = this;
    if (outcome === undefined) this.#begin();
    if (this.#hasEnded) return;
    this.close();
    try {
      if (outcome !== undefined && !this.#hasStarted) protocol.respond(stream, this.#metadata, outcome);
      else protocol.streaming?.end(stream, this.#metadata, outcome instanceof Error ? outcome : undefined);
    } catch (error) {
      this.#abort(error);
    }
  }

  /** Nothing is written from now on. */
  close(): void {
    this.#hasEnded = true;
    this.drain();
  }

  /** The headers wait for the first message, because a handler may set them until then. */
  #begin(): void {
    if (this.#hasStarted || this.#hasEnded) return;
    this.#hasStarted = true;
    try {
      if (this.handlerMetadata.headersSet?.has(PROXY_BUFFERING_HEADER) !== true)
        this.stream.addHeaders([[PROXY_BUFFERING_HEADER, "no"]]);
      this.protocol.streaming?.begin(this.stream, this.#metadata);
    } catch (error) {
      this.#abort(error);
    }
  }

  get #metadata(): ResponseMetadata {
    if (this.#compression === undefined) return this.handlerMetadata;
    const { headersSet, trailersSet } = this.handlerMetadata;
    return { headersSet, trailersSet, encoding: this.#compression.algorithm.name };
  }

  #abort(error: unknown): void {
    const call = { path: this.stream.headers[":path"], error: describeError(error) };
    this.logger.warn(call, "a response could not be written");
    this.stream.abort();
  }
}
