// Derives an idempotency key for each command of one client call. A handler that runs again gets the same keys in the same order.

import { createHash } from "node:crypto";
import { RaftNodeError } from "../../node/errors.js";
import type { CommandOptions } from "./command-sender.js";

/** The property is a symbol, so that it survives a spread of the options without being an option itself. */
export const CALL_KEYS = Symbol("call keys");

export type OptionsOfCall = CommandOptions & { readonly [CALL_KEYS]?: CallKeys };

export class CallKeys {
  #count = 0;
  /** The keys of commands that got no result, by name. A handler that retries such a command must not apply it twice. */
  readonly #unresolved = new Map<string, string>();

  constructor(readonly clientKey: string) {}

  async use<T>(command: string, send: (key: string) => Promise<T>): Promise<T> {
    const key = this.#unresolved.get(command) ?? this.#next();
    this.#unresolved.delete(command);
    try {
      return await send(key);
    } catch (error) {
      if (error instanceof RaftNodeError && error.code !== "invalidArgument")
        this.#unresolved.set(command, key);
      throw error;
    }
  }

  #next(): string {
    this.#count += 1;
    if (this.#count === 1) return this.clientKey;
    // The client's key may already have the maximum length.
    return `${createHash("sha256").update(this.clientKey).digest("base64url")}#${this.#count}`;
  }
}

/** Sends a command with the next key of its call, unless the handler has chosen another key. */
export function withCallKey<T>(
  command: string,
  options: OptionsOfCall | undefined,
  send: (options: CommandOptions | undefined) => Promise<T>,
): Promise<T> {
  const keys = options?.[CALL_KEYS];
  if (keys === undefined || keys.clientKey !== options?.idempotencyKey) return send(options);
  return keys.use(command, (idempotencyKey) => send({ ...options, idempotencyKey }));
}
