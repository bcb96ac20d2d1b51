// Reacts to changes in free disk space: transfers leadership, frees space and reports the change.

import type { Cancel } from "../../../util/clock.js";
import type { InternalOptions } from "../internal-options.js";
import type { NodeContext } from "../node-context.js";
import type { SpaceState } from "../ports/log.js";
import type { AutomaticTransfer } from "../requests/automatic-transfer.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";
import type { EventHub } from "../status/events.js";

/** How often the state's files are compacted while space is low. */
const COMPACT_STATE_EVERY_MS = 60_000;

export interface SpaceContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly events: Pick<EventHub, "emit">;
  readonly options: Pick<InternalOptions, "log" | "stateMachine">;
}

export interface SpaceMonitorParts {
  readonly automaticTransfer: Pick<AutomaticTransfer, "consider">;
  readonly snapshotting: Pick<Snapshotting, "spaceChecked">;
}

export class SpaceMonitor {
  readonly #unwatch: Cancel | undefined;
  #reported: SpaceState = "ok";
  #compactStateFromMs = 0;

  constructor(
    private readonly context: SpaceContext,
    private readonly parts: SpaceMonitorParts,
  ) {
    this.#unwatch = context.options.log.space?.watch((state) => this.#checked(state));
  }

  stop(): void {
    this.#unwatch?.();
  }

  #checked(state: SpaceState): void {
    const { automaticTransfer, snapshotting } = this.parts;
    snapshotting.spaceChecked(state, this.context.options.log.space);
    if (state !== "ok") automaticTransfer.consider("outOfSpace");
    if (state !== this.#reported) this.#report(state);
    // The report comes first, because it makes the state machine drop what it can.
    if (state !== "ok") this.#compactState();
  }

  #report(state: SpaceState): void {
    const { events, logger, options } = this.context;
    this.#reported = state;
    options.stateMachine.spaceChanged?.(state);
    if (state === "ok") logger.info({}, "disk space for the log is free again: writes are accepted");
    else
      logger.error(
        { state, ...options.log.space?.figures },
        "disk space for the log is running out, so writes are refused: free disk space or raise the quota of the log",
      );
    events.emit("space", { state });
  }

  /** Deleting data frees space only inside the state's files. Without compacting them, the disk would stay full. */
  #compactState(): void {
    const { clock, logger, options } = this.context;
    const nowMs = clock.nowMs();
    if (nowMs < this.#compactStateFromMs) return;
    this.#compactStateFromMs = nowMs + COMPACT_STATE_EVERY_MS;
    options.stateMachine.compactFile?.().catch((error: unknown) => {
      logger.warn({ error }, "the files of the state machine could not be compacted");
    });
  }
}
