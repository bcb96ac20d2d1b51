// Runs a typed query on this node, and waits while the state does not allow it yet, as during the build of an index.

import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { delay } from "../../util/delay.js";
import { NotYetReadable } from "../errors.js";
import { notEnabled } from "../formats.js";
import type { EngineBinding } from "../sending/engine-binding.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

const RETRY_MS = 100;

/** Makes a query return the stored form of its result. The property is a symbol, because it is no option for applications. */
export const AS_TEXT = Symbol("as text");

export type QueryOptions = StateReadOptions & { readonly [AS_TEXT]?: boolean };

/** @throws NotYetReadable if the state still has to be migrated to a definition that has the query */
export function runQuery(
  stateMachine: TypedStateMachine,
  binding: EngineBinding,
  name: string,
  input: unknown,
  options: QueryOptions,
): unknown {
  const query = stateMachine.definition.queries.get(name);
  if (query === undefined) {
    const { machine, migrationFailure } = stateMachine;
    throw new NotYetReadable(notEnabled(`query ${name}`, machine.since, migrationFailure));
  }
  const read = (state: unknown): unknown => query(state, input);
  return binding.runQuery(name, () =>
    options[AS_TEXT] ? stateMachine.runQueryAsText(read) : stateMachine.runQuery(read),
  );
}

/** Repeats a read while the state does not allow it yet, up to its deadline. */
export async function whenReadable<T>(
  {
    clock,
    defaultDeadlineMs,
    maxDeadlineMs,
  }: Pick<ReplicaServices, "clock" | "defaultDeadlineMs" | "maxDeadlineMs">,
  options: StateReadOptions,
  read: (options: StateReadOptions) => Promise<T>,
): Promise<T> {
  const startedMs = clock.nowMs();
  for (let limits = options; ; await delay(clock, RETRY_MS, options.signal)) {
    try {
      return await read(limits);
    } catch (error) {
      if (!(error instanceof NotYetReadable)) throw error;
      const limitMs = Math.min(options.deadlineMs ?? defaultDeadlineMs, maxDeadlineMs);
      const deadlineMs = startedMs + limitMs - clock.nowMs() - RETRY_MS;
      if (deadlineMs < RETRY_MS) throw error;
      limits = { ...plainOptions(options), deadlineMs };
    }
  }
}
