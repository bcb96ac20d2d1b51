// The retries of typed commands and setup entries. Applying one of them twice has no effect, so an unknown outcome is retried too.

import type { RaftNodeError } from "../../node/errors.js";
import type { ProposeResult } from "../../node/requests/proposals.js";
import { LocalRequest, type StateCallOptions } from "../../routing/local-client.js";
import type { RoutedRequest } from "../../routing/request.js";
import { Retrier } from "../../routing/retrier.js";
import type { ReplicaPort, ReplicaServices } from "./replica-port.js";

/** The way to the leader. A `LocalClient` is one. */
export interface CommandRoute {
  readonly retrier: Retrier;
  /** Makes one attempt. It may throw synchronously. */
  attempt(command: Uint8Array, request: RoutedRequest): Promise<ProposeResult>;
}

/** Returns the route of a port that finds the leader itself. */
export function routeOf(port: ReplicaPort): CommandRoute {
  const { node, clock } = port;
  return {
    retrier: new Retrier({ node, clock, maxWaiting: Number.POSITIVE_INFINITY, random: () => port.random() }),
    attempt: (command, request) =>
      port.write(command, { deadlineMs: request.requireTime(), signal: request.signal }),
  };
}

export class CommandRequest extends LocalRequest {
  constructor(
    private readonly port: ReplicaServices,
    options: StateCallOptions,
  ) {
    super(port.clock, port, options, true);
  }

  protected override isFinal(error: RaftNodeError): boolean {
    return this.port.node.failure !== undefined || this.port.isFinal?.(error) === true;
  }
}
