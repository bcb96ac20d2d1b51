// An interceptor or an abort signal can end a call with any error, such as the refusal of another service. If the call may have had an
// effect, its caller must not take that error for the refusal of this call.

import type { DescMethod } from "@bufbuild/protobuf";
import { deniesEffect, withoutDenial } from "./failures.js";

/** The requests that the interceptors of one call have passed on. */
export class SentRequests {
  #notRefused = 0;

  constructor(private readonly method: DescMethod) {}

  async track<T>(response: Promise<T>): Promise<T> {
    this.#notRefused += 1;
    try {
      return await response;
    } catch (error) {
      if (deniesEffect(this.method, error)) this.#notRefused -= 1;
      throw error;
    }
  }

  /** Returns the error that the caller gets for the one that came out of the interceptors. */
  errorFor(thrown: unknown): unknown {
    return this.#notRefused > 0 ? withoutDenial(this.method, thrown) : thrown;
  }
}
