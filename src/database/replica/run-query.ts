// Runs a typed query on this node, and waits while the state does not allow it yet, as during the build of an index.

import { Rejection } from "../../protocol/command-errors.js";
import { CommandRejected, type RejectionParts, withIsRejection } from "../../protocol/command-rejected.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { delay } from "../../util/delay.js";
import { rejectLater } from "../../util/next-turn.js";
import { NotYetReadable } from "../errors.js";
import { notEnabled } from "../formats.js";
import { resultOrRejection } from "../handlers/reject.js";
import type { Query } from "../machine.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { EngineBinding } from "../sending/engine-binding.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

const RETRY_MS = 100;

export type QueryCall<Result = unknown> = (input: unknown, options?: StateReadOptions) => Promise<Result>;

export interface QueryFunctions {
  readonly name: string;
  readonly call: QueryCall;
  /** Returns the stored form of the result. */
  readonly callAsText: QueryCall<string>;
}

/** The errors that come from `reject`. Remote callers may see these, but not a `CommandRejected` that a query has thrown itself. */
export const queryRejections = new WeakSet<CommandRejected>();

export function queryFunctions(
  stateMachine: TypedStateMachine,
  binding: EngineBinding,
  port: ReplicaServices,
  name: string,
): QueryFunctions {
  const variant =
    <Result>(
      run: (query: (state: unknown) => unknown) => Result,
      decode: (result: Result) => unknown,
    ): QueryCall<Result> =>
    (input, options = {}) => {
      const reader = (): Result => {
        const query = enabledQuery(stateMachine, name);
        let isRejected = false;
        // The details of a rejection may be parts of the state, so they are copied in the same way as a result.
        const evaluate = (state: unknown): unknown => {
          const result = resultOrRejection(() => query(state, input), requireNoRejection);
          isRejected = result instanceof Rejection;
          return result instanceof Rejection ? [result.code, result.message, result.details] : result;
        };
        const copy = binding.runQuery(name, () => run(evaluate));
        if (!isRejected) return copy;
        const rejection = new CommandRejected(name, ...(decode(copy) as RejectionParts));
        queryRejections.add(rejection);
        throw rejection;
      };
      return whenReadable(port, options, (limits) => port.read(reader, limits));
    };
  const call = variant(
    (query) => stateMachine.runQuery(query),
    (copy) => copy,
  );
  const callAsText = variant((query) => stateMachine.runQueryAsText(query), decodeValue);
  return { name, call: withIsRejection(name, call), callAsText };
}

function requireNoRejection(_result: unknown, unused: Rejection | undefined): void {
  if (unused !== undefined)
    throw new TypeError(`the query called reject("${unused.code}"), but neither returned nor threw it`);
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
      if (!(error instanceof NotYetReadable)) return rejectLater(clock, error);
      const limitMs = Math.min(options.deadlineMs ?? defaultDeadlineMs, maxDeadlineMs);
      const deadlineMs = startedMs + limitMs - clock.nowMs() - RETRY_MS;
      if (deadlineMs < RETRY_MS) return rejectLater(clock, error);
      limits = { ...plainOptions(options), deadlineMs };
    }
  }
}
