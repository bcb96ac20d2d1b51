// Envelopes as SendRaftMessage calls on a CallService.Exchange stream, which keeps them in order. This pipelines them to peers
// without StreamRaftMessages: those of earlier releases.

import { ExchangeResponseSchema } from "../../../gen/service_pb.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../rpc/exchange/exchange-codec.js";
import { MAX_31_BITS } from "../../../rpc/limits.js";
import type { MessageStream } from "../../../rpc/sessions/message-stream.js";
import { connectErrorOf } from "../../../rpc/wire/call-error.js";
import { decodeMessage } from "../../../util/protobuf/codec.js";
import { type Envelope, outcomeOf, SEND_RAFT_MESSAGE_PATH } from "./carrier.js";
import type { PeerLink } from "./peer-link.js";
import type { Framing } from "./probed-stream.js";

const EMPTY = new Uint8Array(0);

export class ExchangeFraming implements Framing {
  static readonly path = EXCHANGE_PATH;
  readonly #calls = new Map<number, { readonly envelope: Envelope; readonly sentAtMs: number }>();
  #lastId = 0;

  constructor(
    private readonly stream: MessageStream,
    private readonly link: PeerLink,
  ) {}

  get inFlight(): number {
    return this.#calls.size;
  }

  probe(): void {
    this.#call(EMPTY);
  }

  requireConfirmation(response: Uint8Array): void {
    const [answer] = decodeMessage(ExchangeResponseSchema, response).answers;
    if (answer === undefined || answer.outcome.case === "error")
      throw new Error("it rejects an empty envelope");
  }

  send(envelope: Envelope): void {
    this.#calls.set(this.#call(envelope.body), { envelope, sentAtMs: this.link.clock.nowMs() });
  }

  receive(response: Uint8Array): void {
    for (const { id, outcome } of decodeMessage(ExchangeResponseSchema, response).answers) {
      const call = this.#calls.get(id);
      if (call === undefined) throw new Error(`it responds to call ${id}, which is not in flight`);
      this.#calls.delete(id);
      call.envelope.settle(
        outcome.case === "error"
          ? { isDelivered: false, error: connectErrorOf(outcome.value) }
          : outcomeOf(outcome.value ?? EMPTY, this.link.clock.nowMs() - call.sentAtMs),
      );
    }
  }

  takeAll(): readonly Envelope[] {
    const envelopes = [...this.#calls.values()].map(({ envelope }) => envelope);
    this.#calls.clear();
    return envelopes;
  }

  /** Returns the id of the call. It has the headers of the stream, and the channel watches its deadline. */
  #call(body: Uint8Array): number {
    this.#lastId = (this.#lastId + 1) & MAX_31_BITS;
    const call = { id: this.#lastId, path: SEND_RAFT_MESSAGE_PATH, headers: {}, body, timeoutMs: 0 };
    for (const part of encodeRequest([call], [])) this.stream.write(part);
    return call.id;
  }
}
