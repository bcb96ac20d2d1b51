// The error about an invalid key. Code that runs on every replica may catch it and store its message, so there the message must be
// the same in every version, although that one does not name the type of the key.

import { shown } from "../../util/shown.js";

const RULE =
  "a key must be a valid Unicode string, a number, a bigint of up to 64 bits, or an array of those";

let isReplicated = false;

export class InvalidKey extends TypeError {
  /** A handler could store an own property. */
  readonly #explanation: string;

  constructor(part: unknown) {
    const explanation = `${RULE}, but contains ${shown(part)}`;
    super(isReplicated ? `${RULE}, but contains ${String(part)}` : explanation);
    this.#explanation = explanation;
  }

  /** The message for callers and logs. */
  get explanation(): string {
    return this.#explanation;
  }
}

/** Calls a handler or a migration that every replica runs. */
export function runReplicated<T>(run: () => T): T {
  isReplicated = true;
  try {
    return run();
  } finally {
    isReplicated = false;
  }
}
