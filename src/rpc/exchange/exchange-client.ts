// Sends unary calls on one long-lived CallService.Exchange stream, which costs a fraction of a stream per call. The stream is opened
// on demand and replaced when it becomes unusable. While calls are in flight, those of one turn share a message. If the peer
// refuses the stream, the calls are sent one by one.

import { MAX_31_BITS } from "../limits.js";
import { refusalOf, STREAM_HEADERS } from "../sessions/message-stream.js";
import { AwaitedResponse, type ExchangeRequest } from "./awaited-response.js";
import { CallStream } from "./call-stream.js";
import { EXCHANGE_PATH, inMessages } from "./exchange-codec.js";
import type { CallStreamOptions } from "./unary-fallback.js";
import { UnaryFallback } from "./unary-fallback.js";

export class ExchangeClient {
  readonly #options: CallStreamOptions;
  /** The calls that have not been sent yet. */
  #waiting: AwaitedResponse[] = [];
  #callStream: CallStream | undefined;
  #isOpening = false;
  #isFlushing = false;
  #lastId = 0;
  readonly #fallback: UnaryFallback;

  constructor(options: CallStreamOptions) {
    this.#options = options;
    this.#fallback = new UnaryFallback(options);
  }

  /**
   * Resolves with the encoded response.
   * @throws TransportError, the ConnectError that the peer responded with, or the reason of the signal
   */
  call(call: ExchangeRequest): Promise<Uint8Array> {
    // Ids wrap around after hours at the highest rate, and no call lasts that long.
    this.#lastId = (this.#lastId + 1) & MAX_31_BITS;
    const id = this.#lastId;
    return new Promise((resolve, reject) => {
      this.#waiting.push(new AwaitedResponse(id, call, this.#options.clock, resolve, reject));
      if (this.#isFlushing) return;
      if (this.#callStream?.isIdle === true) return this.#flush();
      this.#isFlushing = true;
      this.#options.clock.soon(() => {
        this.#isFlushing = false;
        this.#flush();
      });
    });
  }

  /** Ends the stream when the calls in flight are complete. A later call opens a new one. */
  close(): void {
    this.#closeStream();
    // The closed stream will not notify the calls that were waiting for capacity.
    this.#flush();
  }

  #closeStream(): void {
    this.#callStream?.finish();
    this.#callStream = undefined;
  }

  #flush(): void {
    if (this.#callStream?.isUsable === false) this.#closeStream();
    if (this.#callStream !== undefined) this.#sendOn(this.#callStream);
    else if (this.#fallback.skipsStream) this.#sendSeparately(this.#takeWaiting());
    else void this.#open();
  }

  /** Sends as many calls as the stream accepts. The rest follow when it has drained. */
  #sendOn(callStream: CallStream): void {
    const calls = this.#takeWaiting();
    let sent = 0;
    for (const shared of inMessages(calls)) {
      if (callStream.isFull) break;
      callStream.send(shared);
      sent += shared.length;
    }
    this.#waiting = calls.slice(sent);
  }

  async #open(): Promise<void> {
    if (this.#isOpening || this.#waiting.length === 0) return;
    this.#isOpening = true;
    const { source } = this.#options;
    try {
      const stream = await source.request("POST", EXCHANGE_PATH, STREAM_HEADERS);
      const { connection } = source;
      const callStream = new CallStream(stream, this.#options, {
        onCapacity: () => this.#flush(),
        onRefused: (status, calls) => {
          if (this.#callStream === callStream) this.#callStream = undefined;
          if (this.#fallback.streamRefused(connection, status)) this.#sendSeparately(calls);
          else for (const call of calls) call.fail(refusalOf(status));
        },
      });
      this.#callStream = callStream;
      this.#sendOn(callStream);
    } catch (error) {
      for (const call of this.#takeWaiting()) call.fail(error);
    } finally {
      this.#isOpening = false;
    }
  }

  #sendSeparately(calls: readonly AwaitedResponse[]): void {
    for (const call of calls) void this.#sendSingle(call);
  }

  async #sendSingle(call: AwaitedResponse): Promise<void> {
    if (call.isOver) return;
    call.isSent = true;
    try {
      call.succeed(await this.#fallback.call(call));
    } catch (error) {
      call.fail(error);
    }
  }

  #takeWaiting(): AwaitedResponse[] {
    const calls = this.#waiting.filter(({ isOver }) => !isOver);
    this.#waiting = [];
    return calls;
  }
}
