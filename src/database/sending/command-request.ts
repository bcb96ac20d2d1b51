// The retries of typed commands and setup entries. Applying one of them twice has no effect, so an unknown outcome is retried too.

import { CommandBacklog } from "../../raft/routing/command-backlog.js";
import {
  type GroupWriteOptions,
  LocalRequest,
  type StateCallOptions,
} from "../../raft/routing/local-client.js";
import type { RoutedRequest } from "../../raft/routing/request.js";
import { Retrier } from "../../raft/routing/retrier.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import type { Cancel } from "../../util/clock.js";
import type { Ledger } from "../ledger/ledger.js";
import type { ReplicaPort, ReplicaServices } from "./replica-port.js";

/** The way to the leader. A `LocalClient` is one. */
export interface CommandRoute {
  readonly retrier: Retrier;
  /** See `CommandBacklog.reserve`. */
  reserve(bytes: number): Cancel | RaftNodeError;
  /** See `LocalClient.inTurn`. */
  inTurn<T>(request: RoutedRequest, send: () => Promise<T>): Promise<T>;
  /** Makes one attempt. It may throw synchronously. */
  attempt(
    command: Uint8Array,
    request: RoutedRequest,
    options?: Pick<GroupWriteOptions, "alwaysForward" | "essential">,
  ): Promise<ProposeResult>;
}

type LedgerFacts = Pick<Ledger, "format" | "nowMs" | "isBlank" | "isNewDatabase" | "findKey">;

/** The running node to which an engine is connected. */
export interface NodeLink {
  readonly stateMachine: { readonly ledger: LedgerFacts; readonly isMigrating: boolean };
  readonly port: ReplicaServices;
  readonly route: CommandRoute;
  /** Aborted when the node stops. */
  readonly stopped: AbortSignal;
}

/** Returns the route of a port that finds the leader itself. */
export function routeOf(port: ReplicaPort): CommandRoute {
  const { node, clock } = port;
  const backlog = new CommandBacklog();
  return {
    retrier: new Retrier({ node, clock, maxWaiting: Number.POSITIVE_INFINITY, random: () => port.random() }),
    reserve: (bytes) => backlog.reserve(bytes),
    inTurn: (_, send) => send(),
    attempt: (command, request, options) =>
      port.write(command, {
        deadlineMs: request.requireTime(),
        signal: request.signal,
        ...(options?.essential === true && { essential: true }),
      }),
  };
}

export class CommandRequest extends LocalRequest {
  constructor(
    private readonly port: ReplicaServices,
    options: StateCallOptions,
  ) {
    super(port.clock, port, options, true);
  }

  /**
   * Waits for work that knows nothing of this request's deadline or cancellation.
   * @param graceMs how long to wait beyond the deadline
   */
  async waitFor<T>(work: Promise<T>, problem: string, graceMs = 0): Promise<T> {
    let cancels: readonly (Cancel | undefined)[] = [];
    try {
      await new Promise<unknown>((resolve, reject) => {
        work.then(resolve, reject);
        this.requireWanted();
        const onTimeout = (): void =>
          reject(new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" }));
        cancels = [
          this.port.clock.after(this.remainingMs + graceMs, onTimeout),
          this.onCancel(() => resolve(undefined)),
        ];
      });
    } finally {
      for (const cancel of cancels) cancel?.();
    }
    this.requireWanted();
    return work;
  }

  protected override isFinal(error: RaftNodeError): boolean {
    return this.port.node.failure !== undefined || this.port.isFinal?.(error) === true;
  }
}
