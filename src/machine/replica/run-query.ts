// Runs a typed query on this node, and waits while the state does not allow it yet, as during the build of an index.

import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { delay } from "../../util/delay.js";
import { NotYetReadable } from "../errors.js";
import { notEnabled } from "../formats.js";
import type { Query } from "../machine.js";
import type { EngineBinding } from "../sending/engine-binding.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

const RETRY_MS = 100;

export type QueryCall<Result = unknown> = (input: unknown, options?: StateReadOptions) => Promise<Result>;

/** Maps each query function to a variant that returns the stored form of the result. An application's wrapper has none. */
export const textVariants = new WeakMap<QueryCall, QueryCall<string>>();

export function queryFunction(
  stateMachine: TypedStateMachine,
  binding: EngineBinding,
  port: ReplicaServices,
  name: string,
): QueryCall {
  const variant =
    <Result>(run: (query: (state: unknown) => unknown) => Result): QueryCall<Result> =>
    (input, options = {}) => {
      const reader = (): Result => {
        const query = enabledQuery(stateMachine, name);
        return binding.runQuery(name, () => run((state) => query(state, input)));
      };
      return whenReadable(port, options, (limits) => port.read(reader, limits));
    };
  const call = variant((query) => stateMachine.runQuery(query));
  const callAsText = variant((query) => stateMachine.runQueryAsText(query));
  textVariants.set(call, callAsText);
  return call;
}

/** @throws NotYetReadable if the state still has to be migrated to a definition that has the query */
function enabledQuery(stateMachine: TypedStateMachine, name: string): Query {
  const query = stateMachine.definition.queries.get(name);
  if (query !== undefined) return query;
  const { machine, migrationFailure } = stateMachine;
  throw new NotYetReadable(notEnabled(`query ${name}`, machine.since, migrationFailure));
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
