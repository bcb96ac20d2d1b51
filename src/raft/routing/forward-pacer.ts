// Spreads the forwarding of calls that each need a stream of their own over the turns of the event loop. Opening a stream costs several
// times as much as receiving a call, so a burst would hold the thread for seconds, and its calls would time out together.
//
// The number of calls in flight has no limit, because an application's handler may wait for long, or for another call.

import type { Clock } from "../../util/clock.js";
import { Lane } from "../../util/lane.js";
import { DeadlineMargin } from "../runtime/calls/deadline-margin.js";
import { overloaded } from "../runtime/requests/request-errors.js";
import type { RoutedRequest } from "./request.js";

export class ForwardPacer {
  readonly #lane: Lane;
  readonly #margin: DeadlineMargin;
  #waiting = 0;
  /** Each passes on a response that has arrived in this turn. */
  readonly #arrived: (() => void)[] = [];

  constructor(private readonly clock: Clock) {
    this.#lane = Lane.of(clock, "forwards");
    this.#margin = new DeadlineMargin(clock);
  }

  /** Calls `send` when it is the request's turn. It may throw synchronously. */
  run<T>(request: RoutedRequest, send: () => Promise<T>): Promise<T> {
    const response = this.#lane.enter() ? send() : this.#runLater(request, send);
    return response.then((value) => this.#atEndOfTurn(value));
  }

  /** Node.js reports each stream's response in a callback of its own. Passed on at once, each would cost a write to the client. */
  #atEndOfTurn<T>(value: T): Promise<T> {
    // The first of these callbacks passes all responses on. Each has one, because the fake timers of a test may drop some.
    this.clock.soon(this.#passOn);
    return new Promise((resolve) => this.#arrived.push(() => resolve(value)));
  }

  readonly #passOn = (): void => {
    for (const resolve of this.#arrived.splice(0)) resolve();
  };

  async #runLater<T>(request: RoutedRequest, send: () => Promise<T>): Promise<T> {
    const margin = this.#margin;
    this.#waiting += 1;
    margin.hasBacklog = true;
    await this.#lane.next();
    const isRefused = margin.refuses(request);
    this.#waiting -= 1;
    margin.hasBacklog = this.#waiting > 0;
    if (isRefused) throw overloaded("this node is overloaded: the call has waited too long to be forwarded");
    const sentMs = this.clock.nowMs();
    try {
      return await send();
    } finally {
      margin.ended(request, sentMs);
    }
  }
}
