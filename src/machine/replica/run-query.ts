// Runs a typed query with the definition that fits the state. A query that only a later definition has waits for the migration.

import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { delay } from "../../util/delay.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { notEnabled } from "./command-sender.js";
import type { ReplicaServices } from "./replica-port.js";

const RETRY_MS = 100;
const NOT_DEFINED = Symbol("not defined");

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
    return query === undefined ? NOT_DEFINED : stateMachine.runQuery((state) => query(state, input));
  };
  let result = await port.read(read, options);
  while (result === NOT_DEFINED) {
    const limitMs = Math.min(options.deadlineMs ?? port.defaultDeadlineMs, port.maxDeadlineMs);
    const deadlineMs = startedMs + limitMs - port.clock.nowMs() - RETRY_MS;
    if (deadlineMs < RETRY_MS)
      throw new RaftNodeError(
        "readDropped",
        notEnabled(`query ${name}`, stateMachine.machine.since, stateMachine),
      );
    await delay(port.clock, RETRY_MS, options.signal);
    result = await port.read(read, { ...plainOptions(options), deadlineMs });
  }
  return result;
}
