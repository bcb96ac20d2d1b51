// Carries envelopes in SendRaftMessage calls, which every peer serves. Concurrent calls could overtake each other, so there is one at a time.

import type { FallbackRequest } from "../../../rpc/exchange/unary-fallback.js";
import {
  type Carrier,
  type Envelope,
  type Outcome,
  outcomeOf,
  type RequestHeaders,
  SEND_RAFT_MESSAGE_PATH,
} from "./carrier.js";
import type { PeerLink } from "./peer-link.js";

interface Call extends FallbackRequest {
  isOver: boolean;
  readonly envelope: Envelope;
}

export class SingleCalls implements Carrier {
  readonly isPipelined = false;
  #call: Call | undefined;

  constructor(
    private readonly link: PeerLink,
    private readonly onSettled: () => void,
  ) {}

  get inFlight(): number {
    return this.#call === undefined ? 0 : 1;
  }

  send(envelope: Envelope, headers: RequestHeaders): void {
    const { unary, limits, clock } = this.link;
    const call: Call = {
      envelope,
      path: SEND_RAFT_MESSAGE_PATH,
      headers,
      body: envelope.body,
      timeoutMs: limits.envelopeDeadlineMs,
      isOver: false,
      onAbandoned: () => {},
    };
    this.#call = call;
    const startedAtMs = clock.nowMs();
    unary.call(call).then(
      (response) => this.#settle(call, outcomeOf(response, clock.nowMs() - startedAtMs)),
      (error: unknown) => this.#settle(call, { isDelivered: false, error }),
    );
  }

  abort(error: unknown): void {
    const call = this.#call;
    if (call === undefined) return;
    call.onAbandoned(true);
    this.#settle(call, { isDelivered: false, error });
  }

  #settle(call: Call, outcome: Outcome): void {
    if (call.isOver) return;
    call.isOver = true;
    this.#call = undefined;
    this.link.callEnded(outcome.isDelivered);
    call.envelope.settle(outcome);
    this.onSettled();
  }
}
