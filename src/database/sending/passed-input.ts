// The input of a command with an idempotency key, as its caller has passed it. It is needed again only if the command fails, and the
// caller may change the original meanwhile. So it waits as text, which is several times smaller than a copy.

import { heldBytesOf } from "../../util/bytes.js";
import { decodeValue, encodeValue } from "../protocol/values/plain-data.js";

export class PassedInput {
  #kept: { readonly text: string } | { readonly value: unknown } | undefined;

  /** @param text its stored form, if that is at hand */
  constructor(value: unknown, text: string | undefined) {
    try {
      this.#kept = { text: text ?? encodeValue(value) };
    } catch {
      // It is not plain data, so there is no way to copy it.
      this.#kept = { value };
    }
  }

  get bytes(): number {
    return this.#kept !== undefined && "text" in this.#kept ? heldBytesOf(this.#kept.text) : 0;
  }

  /** Returns undefined after `drop`. */
  read(): { readonly value: unknown } | undefined {
    const kept = this.#kept;
    return kept !== undefined && "text" in kept ? { value: decodeValue(kept.text) } : kept;
  }

  /** Call this if the node has no room for the command. */
  drop(): void {
    this.#kept = undefined;
  }
}
