// Passes the input of a remote call on as the node has decoded it, so that it is not encoded and decoded a second time.

import type { CommandOptions } from "../../protocol/keys/command-options.js";

/** The property is a symbol, because it is no option for applications. */
export const DECODED_INPUT = Symbol("decoded input");

export type OptionsWithInput = CommandOptions & { readonly [DECODED_INPUT]?: DecodedInput | undefined };

/** Plain data that no other code has a reference to. */
export class DecodedInput {
  #isTaken = false;

  /** @param text its stored form, if the caller has sent that */
  constructor(
    readonly value: unknown,
    readonly text?: string | undefined,
  ) {}

  /** Returns true only once: a schema may change the value, so a retry must decode its request. */
  take(): boolean {
    const wasFree = !this.#isTaken;
    this.#isTaken = true;
    return wasFree;
  }
}
