// What a node does when disk space runs out, or is free again: it leaves leadership to others, makes room, and says so.

import type { Cancel, SpaceState } from "./ports.js";
import type { AutomaticTransfer } from "./requests/automatic-transfer.js";
import type { Runtime } from "./runtime.js";

/** While space is short. */
const COMPACT_STATE_EVERY_MS = 60_000;

export class SpaceMonitor {
  readonly #unwatch: Cancel | undefined;
  #reported: SpaceState = "ok";
  #compactStateFromMs = 0;

  constructor(
    private readonly runtime: Pick<
      Runtime,
      "clock" | "events" | "logger" | "options" | "snapshotting" | "space"
    >,
    private readonly automaticTransfer: AutomaticTransfer,
  ) {
    this.#unwatch = runtime.options.log.space?.watch((state) => this.#checked(state));
  }

  stop(): void {
    this.#unwatch?.();
  }

  #checked(state: SpaceState): void {
    const { options, snapshotting } = this.runtime;
    snapshotting.spaceChecked(state, options.log.space);
    if (state !== "ok") {
      this.automaticTransfer.consider("outOfSpace");
      this.#compactState();
    }
    if (state !== this.#reported) this.#report(state);
  }

  #report(state: SpaceState): void {
    const { events, logger, options } = this.runtime;
    this.#reported = state;
    if (state === "ok") logger.info({}, "disk space for the log is free again: writes are accepted");
    else
      logger.error(
        { state, ...options.log.space?.figures },
        "disk space for the log is running out, so writes are refused: free disk space or raise the quota of the log",
      );
    events.emit("space", { state });
  }

  /** What was deleted from the state is free in its own files only: without this, the disk would stay full. */
  #compactState(): void {
    const { clock, logger, options } = this.runtime;
    const nowMs = clock.nowMs();
    if (nowMs < this.#compactStateFromMs) return;
    this.#compactStateFromMs = nowMs + COMPACT_STATE_EVERY_MS;
    options.stateMachine.compactFile?.().catch((error: unknown) => {
      logger.warn({ error }, "the files of the state machine could not be compacted");
    });
  }
}
