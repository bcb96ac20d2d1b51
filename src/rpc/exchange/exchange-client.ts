// Sends unary calls on one long-lived CallService.Exchange stream, which costs a fraction of a stream per call. The stream is opened
// on demand and replaced when it becomes unusable. The calls of one turn share a message. If the peer refuses the stream, the calls
// are sent one by one.

import { TransportError } from "../transport-errors.js";
import { CallStream, type CallStreamOptions, type StreamHeaders } from "./call-stream.js";
import { EXCHANGE_CONTENT_TYPE, EXCHANGE_PATH, inMessages } from "./exchange-codec.js";
import { PendingCall, type UnaryCall } from "./pending-call.js";
import { SingleCalls } from "./single-calls.js";

export interface ExchangeClientOptions extends CallStreamOptions {
  /** Calls a peer that serves no exchange. Clients that share a session should share it. Default: a new one. */
  readonly singleCalls?: SingleCalls | undefined;
  /** Calls that are sent one by one wait for each other, so that they arrive in order. Default false. */
  readonly inOrder?: boolean | undefined;
  /** Returns the headers to open the stream with. Calls that use the same object do not repeat them. Default: none. */
  readonly streamHeaders?: (() => Readonly<Record<string, string>>) | undefined;
  /** Sends each call at once instead of at the end of the turn, for a caller that does its own batching. Default false. */
  readonly atOnce?: boolean | undefined;
}

export class ExchangeClient {
  readonly #options: ExchangeClientOptions;
  /** The calls that have not been sent yet. */
  #waiting: PendingCall[] = [];
  #callStream: CallStream | undefined;
  #isOpening = false;
  #isFlushing = false;
  #lastId = 0;
  readonly #singleCalls: SingleCalls;
  #lastSingle: Promise<void> = Promise.resolve();

  constructor(options: ExchangeClientOptions) {
    this.#options = options;
    this.#singleCalls = options.singleCalls ?? new SingleCalls(options);
  }

  /**
   * Resolves with the encoded response.
   * @throws TransportError, the ConnectError that the peer responded with, or the reason of the signal
   */
  call(call: UnaryCall): Promise<Uint8Array> {
    // Ids wrap around after hours at the highest rate, and no call lasts that long.
    this.#lastId = (this.#lastId + 1) >>> 0;
    const id = this.#lastId;
    return new Promise((resolve, reject) => {
      this.#waiting.push(new PendingCall(id, call, this.#options.clock, resolve, reject));
      if (this.#options.atOnce === true) {
        this.#flush();
        return;
      }
      if (this.#isFlushing) return;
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
    let streamHeaders: StreamHeaders;
    try {
      streamHeaders = this.#options.streamHeaders?.();
    } catch (error) {
      // This may run in an event handler of the stream, so failing the calls is the only way to report the error.
      for (const call of this.#takeWaiting()) call.fail(error);
      return;
    }
    // New headers get a new stream, because repeating them would double the cost of each call.
    if (this.#callStream?.isUsable === false || this.#callStream?.streamHeaders !== streamHeaders)
      this.#closeStream();
    if (this.#callStream !== undefined) this.#sendOn(this.#callStream);
    else if (this.#singleCalls.skipsExchange) this.#sendSeparately(this.#takeWaiting());
    else void this.#open(streamHeaders);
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

  async #open(streamHeaders: StreamHeaders): Promise<void> {
    if (this.#isOpening || this.#waiting.length === 0) return;
    this.#isOpening = true;
    const { source } = this.#options;
    try {
      const stream = await source.request("POST", EXCHANGE_PATH, {
        ...streamHeaders,
        "content-type": EXCHANGE_CONTENT_TYPE,
        "connect-protocol-version": "1",
      });
      const { connection } = source;
      const callStream = new CallStream(stream, this.#options, streamHeaders, {
        onCapacity: () => this.#flush(),
        onRefused: (status, calls) => {
          if (this.#callStream === callStream) this.#callStream = undefined;
          if (this.#singleCalls.exchangeRefused(connection, status)) this.#sendSeparately(calls);
          else for (const call of calls) call.fail(refusalOf(status));
          this.#flush();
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

  #sendSeparately(calls: readonly PendingCall[]): void {
    for (const call of calls) {
      if (this.#options.inOrder === true)
        this.#lastSingle = this.#lastSingle.then(() => this.#sendSingle(call));
      else void this.#sendSingle(call);
    }
  }

  async #sendSingle(call: PendingCall): Promise<void> {
    if (call.isOver) return;
    call.isSent = true;
    try {
      call.succeed(await this.#singleCalls.call(call));
    } catch (error) {
      call.fail(error);
    }
  }

  #takeWaiting(): PendingCall[] {
    const calls = this.#waiting.filter(({ isOver }) => !isOver);
    this.#waiting = [];
    return calls;
  }
}

function refusalOf(status: number): TransportError {
  return new TransportError("reset", `the peer, or a proxy in front of it, responded with HTTP ${status}`);
}
