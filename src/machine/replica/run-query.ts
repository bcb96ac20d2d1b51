// Runs a typed query with the definition that fits the state. It waits for a migration or an index that it needs.

import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { delay } from "../../util/delay.js";
import { IndexNotReady } from "../database/database-table.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { notEnabled } from "./command-sender.js";
import type { ReplicaServices } from "./replica-port.js";

const RETRY_MS = 100;

/** The state does not allow the query yet. */
class NotYet {
  constructor(readonly problem: string) {}
}

export async function runQuery(
  stateMachine: TypedStateMachine,
  port: ReplicaServices,
  name: string,
  input: unknown,
  options: StateReadOptions,
): Promise<unknown> {
  const startedMs = port.clock.nowMs();
  const read = (): unknown => {
    const query = stateMachine.definition.queries.get(name);
    if (query === undefined)
      return new NotYet(notEnabled(`query ${name}`, stateMachine.machine.since, stateMachine));
    try {
      return stateMachine.runQuery((state) => query(state, input));
    } catch (error) {
      if (error instanceof IndexNotReady) return new NotYet(error.message);
      throw error;
    }
  };
  let result = await port.read(read, options);
  while (result instanceof NotYet) {
    const limitMs = Math.min(options.deadlineMs ?? port.defaultDeadlineMs, port.maxDeadlineMs);
    const deadlineMs = startedMs + limitMs - port.clock.nowMs() - RETRY_MS;
    if (deadlineMs < RETRY_MS) throw new RaftNodeError("readDropped", result.problem);
    await delay(port.clock, RETRY_MS, options.signal);
    result = await port.read(read, { ...plainOptions(options), deadlineMs });
  }
  return result;
}
