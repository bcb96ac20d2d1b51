// Unary calls on one long stream of CallService.Exchange, where each costs a fraction of what a stream of its own does.
// The stream is opened when a call needs it, and another one when it is of no more use; calls of one turn share a message.
// A peer that refuses the stream gets the calls one by one.

import { TransportError } from "../transport-errors.js";
import {
  CallStream,
  type CallStreamOptions,
  EXCHANGE_CONTENT_TYPE,
  type StreamHeaders,
} from "./call-stream.js";
import { EXCHANGE_PATH, inMessages } from "./exchange-codec.js";
import { PendingCall, type UnaryCall } from "./pending-call.js";
import { SingleCalls } from "./single-calls.js";

export interface ExchangeClientOptions extends CallStreamOptions {
  /** For a peer that serves no exchange; shared by clients that share its session. Default: of its own. */
  readonly singleCalls?: SingleCalls | undefined;
  /** Calls that go one by one wait for each other, so that they arrive in order. Default false. */
  readonly inOrder?: boolean | undefined;
  /** Headers that the stream is opened with: calls that have this very object do not repeat them. Default: none. */
  readonly streamHeaders?: (() => Readonly<Record<string, string>>) | undefined;
  /**
   * The caller has already gathered calls that belong together: calls leave at once instead of after this turn. Default false.
   */
  readonly atOnce?: boolean | undefined;
}

export class ExchangeClient {
  readonly #options: ExchangeClientOptions;
  /** Not sent yet. */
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
   * Resolves with the encoded answer.
   * @throws TransportError; ConnectError when the peer answered with an error; the signal's reason.
   */
  call(call: UnaryCall): Promise<Uint8Array> {
    // 32 bits last for hours at any rate, and no call does.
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

  /** Ends the stream as soon as the calls under way have their answers. A further call opens another one. */
  close(): void {
    this.#closeStream();
    // What found no room on it is told nothing by it any more.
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
      // An event of the stream may have led here, and there is no other way to report this.
      for (const call of this.#takeWaiting()) call.fail(error);
      return;
    }
    // Calls that repeated the new headers each time would cost twice as much.
    if (this.#callStream?.isUsable === false || this.#callStream?.streamHeaders !== streamHeaders)
      this.#closeStream();
    if (this.#callStream !== undefined) this.#sendOn(this.#callStream);
    else if (this.#singleCalls.skipsExchange) this.#sendSeparately(this.#takeWaiting());
    else void this.#open(streamHeaders);
  }

  /** As much as the peer takes; it goes on when that has left. */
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
        onRoom: () => this.#flush(),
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
  return new TransportError("reset", `the peer, or a proxy before it, answered HTTP ${status}`);
}
