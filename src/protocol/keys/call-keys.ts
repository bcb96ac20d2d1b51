// Derives an idempotency key for each command of one client call. A handler that runs again gets the same keys for the same
// commands, whichever of them have failed or were retried in either run.

import { createHash } from "node:crypto";
import type { HandlerContext } from "@connectrpc/connect";
import { CommandRejected } from "../command-rejected.js";
import type { CommandOptions } from "./command-options.js";

/** The property is a symbol, so that it survives a spread of the options without being an option itself. */
export const CALL_KEYS = Symbol("call keys");

export const CALL_ORIGIN = Symbol("call origin");

/** The part of a call's context that names its method and its caller. */
export type CallOrigin = Pick<HandlerContext, "requestHeader"> &
  Partial<Pick<HandlerContext, "method" | "values">>;

export type OptionsWithKeys = CommandOptions & {
  readonly [CALL_KEYS]?: CallKeys;
  readonly [CALL_ORIGIN]?: CallOrigin;
};

/** The commands of a run that have the same name and input. */
interface EqualCommands {
  /** Counts only commands that differ, because an equal one may be a retry that another run does not need. */
  readonly position: number;
  count: number;
  /** The keys of those that got no outcome. A handler that retries such a command must not apply it twice. */
  readonly unresolved: string[];
}

export class CallKeys {
  readonly #byRequest = new Map<unknown, EqualCommands>();
  /** The digest of the command that has used each fingerprint. */
  #byFingerprint: Map<string, string> | undefined;

  /** @param isNeverRetried whether the call's method is not idempotent, so that no transport runs its handler twice */
  constructor(
    readonly clientKey: string,
    readonly isNeverRetried: boolean,
  ) {}

  /**
   * Returns false if another command of this run has the fingerprint. Only the retry of a command that got no outcome may use it
   * again, and only the same bytes prove that it is one.
   */
  claim(fingerprint: string, command: string): boolean {
    this.#byFingerprint ??= new Map();
    const first = this.#byFingerprint.get(fingerprint);
    if (first !== undefined)
      return first === command && this.#byRequest.get(fingerprint)?.unresolved.length === 1;
    this.#byFingerprint.set(fingerprint, command);
    return true;
  }

  /** @param request is the same for commands with the same name and input */
  async use<T>(request: unknown, send: (key: string) => Promise<T>): Promise<T> {
    const equal = this.#byRequest.get(request) ?? {
      position: this.#byRequest.size + 1,
      count: 0,
      unresolved: [],
    };
    this.#byRequest.set(request, equal);
    const key = equal.unresolved.shift() ?? this.#next(equal);
    try {
      return await send(key);
    } catch (error) {
      if (!(error instanceof CommandRejected)) equal.unresolved.push(key);
      throw error;
    }
  }

  #next(equal: EqualCommands): string {
    equal.count += 1;
    const suffix = equal.count === 1 ? `${equal.position}` : `${equal.position}.${equal.count}`;
    // The client's key may already have the maximum length.
    return suffix === "1"
      ? this.clientKey
      : `${createHash("sha256").update(this.clientKey).digest("base64url")}#${suffix}`;
  }
}
