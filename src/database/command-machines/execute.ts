// Runs one logged command atomically, with the rules of the format that the log has enabled.

import { types } from "node:util";
import { RuntimeLimitExceeded } from "../../protocol/apply-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import { MAX_MESSAGE_LENGTH } from "../errors.js";
import { hasFeature } from "../formats.js";
import { Budget, MAX_RESULT_LENGTH } from "../handlers/budget.js";
import { describeThrown, reportFailure } from "../handlers/handler-failure.js";
import { runReplicated } from "../handlers/invalid-key.js";
import { runHandler } from "../handlers/run-handler.js";
import { Outcome } from "../ledger/entry-format.js";
import type { CompiledCommand } from "../machine.js";
import { encodeValue } from "../protocol/values/plain-data.js";
import type { StateBackend } from "../state/backend.js";

/** V8 marks these errors only by their messages. */
const MESSAGES: ReadonlySet<string> = new Set([
  "Maximum call stack size exceeded",
  "Array buffer allocation failed",
]);
const MAX_CAUSES = 8;

/**
 * Returns the outcome. An exception fails only its command, because input can provoke one.
 * @throws RuntimeLimitExceeded if other replicas may not have met the exception
 */
export function execute(
  backend: StateBackend<unknown>,
  command: CompiledCommand,
  payload: Buffer,
  index: LogIndex,
  logger: Logger,
): string {
  const { name } = command;
  const { nowMs: now, version, format } = backend.ledger;
  const isBounded = hasFeature(format, "boundedOutcomes");
  try {
    const input = command.input.decode(payload, hasFeature(format, "orderedInput"));
    const state = backend.begin(hasFeature(format, "commandBudget") ? new Budget() : Budget.UNLIMITED);
    const outcome = runHandler(
      (context) => runReplicated(() => command.apply(state, input, context)),
      { now, index, version },
      {
        encode: (result) => encodeValue(result, isBounded ? { maxLength: MAX_RESULT_LENGTH } : {}),
        // The details may be a part of the state, and show it without the handler's changes.
        onRejection: () => backend.rollback(),
      },
    );
    if (outcome[0] === Outcome.applied) backend.commit();
    return outcome;
  } catch (thrown) {
    backend.rollback();
    const limit = runtimeLimitIn(thrown);
    if (limit !== undefined)
      throw new RuntimeLimitExceeded(index, name, limit, !hasFeature(format, "runtimeLimits"));
    const message = reportFailure(logger, { command: name, index }, thrown);
    // The ledger of format 1 stores the message, so a replay must produce the same text.
    return (
      Outcome.failed + (isBounded ? message.slice(0, MAX_MESSAGE_LENGTH) : describeThrown(thrown, messageOf))
    );
  } finally {
    backend.end?.();
  }
}

/**
 * Recognises exceptions that depend on the process instead of the command. Stack frames shrink when a function is optimized, and free
 * memory differs between machines, so the same command can fail on one replica and succeed on another. Returns the runtime's error if it
 * was thrown, or is among the causes of what a handler has thrown instead.
 */
function runtimeLimitIn(thrown: unknown): Error | undefined {
  let error = thrown;
  for (let depth = 0; depth < MAX_CAUSES && types.isNativeError(error); depth += 1) {
    if (error.name === "RangeError" && MESSAGES.has(error.message)) return error;
    error = error.cause;
  }
  return undefined;
}
