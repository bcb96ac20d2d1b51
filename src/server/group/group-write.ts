// A group's `write`, which takes and returns the bytes of a user's state machine.

import { withShallowJson } from "../../raft/core/json-view.js";
import type { GroupWriteOptions, LocalClient } from "../../raft/routing/local-client.js";
import type { Logger, StateMachine } from "../../raft/runtime/ports.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import { tryAsync } from "../../util/try-async.js";
import type { RaftGroup, WriteResult } from "../embedded-node.js";
import { requireBytes } from "../services/write-result.js";

/** `commandOptions` adds the key of a Connect call, which only typed commands use. */
interface KeyedOptions extends GroupWriteOptions {
  readonly idempotencyKey?: string | undefined;
}

export function writerOf(client: LocalClient, logger: Logger): RaftGroup<StateMachine>["write"] {
  let hasWarned = false;
  return (command, options?: KeyedOptions) => {
    if (options?.idempotencyKey !== undefined && !hasWarned) {
      hasWarned = true;
      logger.warn(
        { needsAction: true },
        "write ignores idempotencyKey, so a repeated call is applied again: put a request id into the command, and let apply recognise it",
      );
    }
    return tryAsync(() => client.write(Buffer.from(command), options)).then(toWriteResult);
  };
}

function toWriteResult(applied: ProposeResult): WriteResult {
  const { result, index } = requireBytes(applied);
  const bytes = ArrayBuffer.isView(result)
    ? Buffer.from(result.buffer, result.byteOffset, result.length)
    : Buffer.from(result);
  return withShallowJson({ result: bytes, index });
}
