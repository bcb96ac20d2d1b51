// Runs a typed query on this node, and waits while the state does not allow it yet, as during the build of an index.

import { plainOptions } from "../../raft/core/plain-options.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { delay } from "../../util/delay.js";
import { requiringIndexes } from "../database/unfinished-index.js";
import { NotYetReadable } from "../errors.js";
import type { Query } from "../machine.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";

const RETRY_MS = 100;

export function runQuery(
  stateMachine: TypedStateMachine,
  port: ReplicaServices,
  { name, resolve }: { readonly name: string; resolve(): Query },
  input: unknown,
  options: StateReadOptions,
): Promise<unknown> {
  const reader = (): unknown => {
    const query = resolve();
    const run = (): unknown => stateMachine.runQuery((state) => query(state, input));
    const { database } = stateMachine;
    return database === undefined ? run() : database.slowHandlers.time({ kind: "query", name }, run);
  };
  return whenReadable(port, options, (limits) => port.read(() => requiringIndexes(reader), limits));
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
