// The calls for which a silent connection stays open. A peer whose thread is busy with a call responds to no PING either, and
// closing the connection would discard the response that it is about to send.

import type { Cancel, Clock } from "../../util/clock.js";
import { Bag } from "../../util/ring-map.js";
import type { TransportError } from "../transport-errors.js";

export type SilenceListener = (silence: TransportError) => void;

/** How long a silent connection stays open at most. */
const MAX_SILENCE_MS = 30_000;

export class PatientCalls {
  readonly #listeners = new Bag<SilenceListener>();
  #onLastEnd: (() => void) | undefined;

  add(call: Promise<unknown>, onSilence: SilenceListener): void {
    const remove = this.#listeners.add(onSilence);
    const end = (): void => {
      remove();
      if (this.#listeners.size === 0) this.#onLastEnd?.();
    };
    call.then(end, end);
  }

  get isEmpty(): boolean {
    return this.#listeners.size === 0;
  }

  /** Tells the calls of the silence, and calls `close` when they have all ended, or have waited too long. */
  wait(clock: Clock, silence: TransportError, close: () => void): void {
    const cancel: Cancel = clock.after(MAX_SILENCE_MS, close);
    this.#onLastEnd = () => {
      cancel();
      close();
    };
    for (const listener of this.#listeners.values()) listener(silence);
  }
}
