// Limits the wait for forwarded calls once another node has become the leader. A former leader that is alive soon reports their
// outcome, but one that is frozen or partitioned would keep them waiting for seconds.

import type { Cancel, Clock } from "../../util/clock.js";
import { Bag } from "../../util/ring-map.js";
import type { NodeEvents } from "../runtime/status/events.js";
import { LeaderError } from "./errors.js";

/** How long a former leader may take to respond. A call that cannot be repeated waits longer. */
const TIMEOUT_MS = 500;
const REPEATABLE_TIMEOUT_MS = 100;

interface LeaderView {
  readonly leaderAddress: string | undefined;
  on(event: "leader", listener: (event: NodeEvents["leader"]) => void): Cancel;
}

interface ForwardedAttempt {
  readonly address: string;
  readonly timeoutMs: number;
  readonly onTimeout: () => void;
  cancel: Cancel | undefined;
}

export class FormerLeaderTimeout {
  readonly #pending = new Bag<ForwardedAttempt>();
  #stopWatching: Cancel = () => {};

  constructor(
    private readonly node: LeaderView,
    private readonly clock: Clock,
  ) {}

  /**
   * Settles as the call to the leader at this address does.
   * @throws RaftNodeError `outcomeUnknown` if another node becomes the leader and the call gets no response in time
   */
  apply<T>(call: Promise<T>, address: string, isRepeatable = false): Promise<T> {
    return new Promise((resolve, reject) => {
      const waiting: ForwardedAttempt = {
        address,
        timeoutMs: isRepeatable ? REPEATABLE_TIMEOUT_MS : TIMEOUT_MS,
        onTimeout: () => {
          remove();
          reject(
            new LeaderError(
              "outcomeUnknown",
              `the call to the leader at ${address} was lost: another node leads`,
              {},
            ),
          );
        },
        cancel: undefined,
      };
      const remove = this.#add(waiting);
      call.then(
        (response) => {
          remove();
          resolve(response);
        },
        (error: unknown) => {
          remove();
          reject(error);
        },
      );
    });
  }

  #add(waiting: ForwardedAttempt): Cancel {
    if (this.#pending.size === 0) {
      this.#stopWatching = this.node.on("leader", ({ leaderId }) => {
        if (leaderId !== undefined) this.#startTimers();
      });
    }
    const remove = this.#pending.add(waiting);
    return () => {
      if (!remove()) return;
      waiting.cancel?.();
      if (this.#pending.size === 0) this.#stopWatching();
    };
  }

  #startTimers(): void {
    for (const waiting of this.#pending.values()) {
      if (waiting.address === this.node.leaderAddress) continue;
      waiting.cancel ??= this.clock.after(waiting.timeoutMs, waiting.onTimeout);
    }
  }
}
