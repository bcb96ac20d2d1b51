// Decides what follows when the write of a state stalls. It normally fails, so that the node exits and its supervisor restarts it.
// Nothing restarts a single group of a host, so such a write is awaited there. The states are opened by the user's code, and
// only their folder shows where they belong.

import { resolve, sep } from "node:path";
import type { Cancel } from "../../../util/clock.js";
import { EndListeners } from "../../../util/end-listeners.js";
import type { Logger } from "../../../util/logger.js";

const waiting = new Set<AwaitedWrites>();

/** Keeps stalled writes below a folder from failing, until `end` is called. */
export class AwaitedWrites {
  readonly #folder: string;
  readonly #ending = new EndListeners();
  #stalledCount = 0;

  constructor(
    folder: string,
    private readonly logger: Logger,
  ) {
    this.#folder = resolve(folder) + sep;
    waiting.add(this);
  }

  /** Whether a write has stalled, and has not returned yet. */
  get hasStalled(): boolean {
    return this.#stalledCount > 0;
  }

  covers(file: string): boolean {
    return file.startsWith(this.#folder);
  }

  /** Notes a stalled write. The returned function must be called once, when that write has returned or failed. */
  add(file: string, fail: () => void): Cancel {
    this.logger.warn(
      { file, needsAction: true },
      "a write to a state file hangs, and its group waits: check the disk",
    );
    this.#stalledCount += 1;
    const unlink = this.#ending.onEnd(fail);
    return () => {
      this.#stalledCount -= 1;
      unlink();
    };
  }

  /** Fails the writes that have stalled, and those that stall later. */
  end(): void {
    waiting.delete(this);
    this.#ending.end();
  }
}

/** Calls `fail` as soon as a stalled write is no longer awaited, unless the returned function is called before. */
export function failUnlessAwaited(file: string, fail: () => void): Cancel | undefined {
  const awaited = [...waiting].find((writes) => writes.covers(file));
  if (awaited === undefined) fail();
  return awaited?.add(file, fail);
}
