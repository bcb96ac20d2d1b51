// Limits the commands that a process has in flight to one leader. The others wait here, in order, where their deadlines are known and a
// failure is certain. In a full stream they would wait unseen, and time out with an unknown outcome.

import type { Clock } from "../../util/clock.js";
import { RingMap } from "../../util/ring-map.js";
import { tryAsync } from "../../util/try-async.js";
import type { NodeId } from "../core/types.js";
import { type Call, type CallHooks, Calls } from "../runtime/calls/calls.js";
import { DeadlineMargin } from "../runtime/calls/deadline-margin.js";
import { overloaded, tooManyWaiting } from "../runtime/requests/request-errors.js";
import type { RoutedRequest } from "./request.js";

/** Below the 1,024 calls that the leader serves at once on a shared stream. */
const MAX_IN_FLIGHT = 1_000;
const MAX_WAITING = 100_000;
/** More than on the leader, so that most calls are refused here, where that costs no round trip. */
const SPARE_SHARE = 0.25;

/** The group that a command belongs to. */
export interface Sender {
  countRefusal(): void;
  /** @throws if the group has stopped while the command waited */
  requireRunning(): void;
}

/** A waiting command, and the hooks of its call. It is one object because garbage collection is most of the cost of waiting. */
class Waiter implements CallHooks {
  /** Resolves when the request may be sent. */
  readonly call: Call<void>;

  constructor(
    readonly request: RoutedRequest,
    readonly sender: Sender,
    private readonly key: number,
    private readonly waiting: RingMap<Waiter>,
    calls: Calls,
  ) {
    const { signal, ending } = request;
    this.call = calls.open("wait", { signal, ending, deadlineMs: request.requireTime() }, this);
  }

  outcome(): string {
    return "the command was not sent to the leader yet and will not be";
  }

  isNotApplied(): boolean {
    return true;
  }

  expired(): undefined {
    this.sender.countRefusal();
  }

  ended(): void {
    this.waiting.delete(this.key);
  }
}

/** The groups of a process share one stream to each peer, so they also share one queue for it. */
export class ForwardQueues {
  readonly #queues = new Map<NodeId | undefined, ForwardQueue>();

  constructor(private readonly clock: Clock) {}

  to(leaderId: NodeId | undefined): ForwardQueue {
    let queue = this.#queues.get(leaderId);
    if (queue === undefined) {
      queue = new ForwardQueue(this.clock);
      this.#queues.set(leaderId, queue);
    }
    return queue;
  }
}

export class ForwardQueue {
  readonly #calls: Calls;
  readonly #margin: DeadlineMargin;
  /** The keys are consecutive from `#front` to `#back`, except for calls that have ended. */
  readonly #waiting = new RingMap<Waiter>(MAX_WAITING);
  #front = 0;
  #back = 0;
  #inFlight = 0;

  constructor(private readonly clock: Clock) {
    this.#calls = new Calls(clock, Number.POSITIVE_INFINITY, { count() {} });
    this.#margin = new DeadlineMargin(clock, SPARE_SHARE);
  }

  /** Calls `send` when it is the request's turn. It may throw synchronously. */
  run<T>(request: RoutedRequest, sender: Sender, send: () => Promise<T>): Promise<T> {
    if (this.#inFlight === MAX_IN_FLIGHT)
      return this.#wait(request, sender).then(() => this.#send(request, sender, send));
    this.#inFlight += 1;
    return this.#send(request, sender, send);
  }

  #wait(request: RoutedRequest, sender: Sender): Promise<void> {
    if (this.#waiting.size === MAX_WAITING) {
      sender.countRefusal();
      throw tooManyWaiting(MAX_WAITING, "commands for the leader");
    }
    const waiter = new Waiter(request, sender, this.#back, this.#waiting, this.#calls);
    this.#waiting.set(this.#back, waiter);
    this.#back += 1;
    this.#margin.hasBacklog = true;
    return waiter.call.promise;
  }

  #send<T>(request: RoutedRequest, sender: Sender, send: () => Promise<T>): Promise<T> {
    const sentMs = this.clock.nowMs();
    const response = tryAsync(() => {
      sender.requireRunning();
      return send();
    });
    const ended = (): void => {
      this.#margin.ended(request, sentMs);
      this.#inFlight -= 1;
      this.#advance();
    };
    response.then(ended, ended);
    return response;
  }

  /** Gives the free place to the first call that can still finish, and refuses those before it. */
  #advance(): void {
    if (this.#front === this.#back) return;
    for (; this.#front < this.#back && this.#inFlight < MAX_IN_FLIGHT; this.#front += 1) {
      const waiter = this.#waiting.get(this.#front);
      if (waiter === undefined) continue;
      const { request, sender, call } = waiter;
      if (this.#margin.refuses(request)) {
        sender.countRefusal();
        call.reject(overloaded("the leader is overloaded: the command has waited too long to be sent"));
      } else {
        this.#inFlight += 1;
        call.resolve();
      }
    }
    if (this.#front < this.#back) return;
    this.#margin.hasBacklog = false;
    this.#calls.stopTimer();
  }
}
