// Logs the handlers, backfills and queries that have blocked this node's thread, and remembers them for `doctor`.

import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";

/** Half of the default election timeout. */
const SLOW_MS = 500;
const REMEMBERED_MS = 3_600_000;

interface Handler {
  readonly kind: "command" | "backfill" | "query";
  readonly name: string;
  /** Names the row that a backfill visits. */
  readonly describeRow?: () => string;
}

export interface SlowHandler {
  /** The name includes the kind, as in `command cleanUp`, `backfill addOwner` or `query report`. */
  readonly name: string;
  readonly durationMs: number;
}

export class SlowHandlers {
  /** The last slow run of each handler. The names come from the definition, so they are few. */
  readonly #runs = new Map<string, SlowHandler & { readonly endedMs: number }>();

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly logger: Logger,
  ) {}

  /** The handlers that were slow in the last hour. */
  get recent(): SlowHandler[] {
    return [...this.#runs.values()].filter(({ endedMs }) => this.clock.nowMs() - endedMs < REMEMBERED_MS);
  }

  time<T>(handler: Handler, run: () => T): T {
    const startedMs = this.clock.nowMs();
    try {
      return run();
    } finally {
      const durationMs = this.clock.nowMs() - startedMs;
      if (durationMs >= SLOW_MS) this.#report(handler, Math.round(durationMs));
    }
  }

  #report(handler: Handler, durationMs: number): void {
    const name = `${handler.kind} ${handler.name}`;
    this.#runs.set(name, { name, durationMs, endedMs: this.clock.nowMs() });
    const blocked = handler.kind === "query" ? "this node" : "the leader";
    this.logger.warn(
      {
        [handler.kind]: handler.name,
        ...(handler.describeRow && { row: handler.describeRow() }),
        durationMs,
        needsAction: true,
      },
      `${name} has blocked ${blocked} for ${durationMs} ms, which delays all calls and can cause an election: split its work into smaller steps`,
    );
  }
}
