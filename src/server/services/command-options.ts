// Connects a call to an application's Connect service with the typed commands that it runs.

import type { HandlerContext } from "@connectrpc/connect";
import { CALL_KEYS, CALL_ORIGIN, CallKeys, type OptionsWithKeys } from "../../protocol/keys/call-keys.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { RepeatableHandler } from "../../protocol/keys/repeatable-handler.js";
import { IDEMPOTENCY_KEY_HEADER, isIdempotent } from "../../protocol/retry-safety.js";

/** Each run of a handler has its own request headers, which copies of its context share. */
const keysOfRun = new WeakMap<Headers, CallKeys>();

/**
 * Returns the options for the commands that run on behalf of a Connect call: the call's deadline, its cancellation, and its
 * `idempotency-key` header. The first command gets that key, and each further one a key derived from it. The call's method and
 * caller become part of a write's `fingerprint`.
 */
export function commandOptions(
  context: Pick<HandlerContext, "signal" | "timeoutMs" | "requestHeader"> &
    Partial<Pick<HandlerContext, "method" | "values">>,
): CommandOptions {
  RepeatableHandler.trustCurrent();
  const { signal, requestHeader, method } = context;
  const remainingMs = context.timeoutMs();
  const deadlineMs = remainingMs === undefined ? undefined : Math.max(1, remainingMs);
  const idempotencyKey = requestHeader.get(IDEMPOTENCY_KEY_HEADER) ?? undefined;
  const options: OptionsWithKeys = { signal, deadlineMs, idempotencyKey, [CALL_ORIGIN]: context };
  if (idempotencyKey === undefined) return options;
  const isNeverRetried = method !== undefined && !isIdempotent(method);
  const keys = keysOfRun.get(requestHeader) ?? new CallKeys(idempotencyKey, isNeverRetried);
  keysOfRun.set(requestHeader, keys);
  return Object.assign(options, { [CALL_KEYS]: keys });
}
