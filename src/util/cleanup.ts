// Closes resources in the reverse order of their opening.

import type { Logger } from "./logger.js";

/** A stack of cleanup steps. */
export class Cleanup {
  readonly #steps = new Set<() => Promise<void>>();
  /** Set once `run` has started. */
  #logger: Logger | undefined;

  /**
   * Adds a step, or runs it at once if cleanup has started. Returns a function that removes the step, for when another owner
   * takes over the resource.
   */
  add(step: () => Promise<void>): () => void {
    if (this.#logger !== undefined) void attempt(step, this.#logger);
    else this.#steps.add(step);
    return () => this.#steps.delete(step);
  }

  /** Runs every step, even if earlier ones fail. */
  async run(logger: Logger): Promise<void> {
    this.#logger = logger;
    for (const step of [...this.#steps].reverse()) {
      this.#steps.delete(step);
      await attempt(step, logger);
    }
  }
}

async function attempt(step: () => Promise<void>, logger: Logger): Promise<void> {
  try {
    await step();
  } catch (error) {
    logger.error({ error }, "a component of the node failed to close");
  }
}
