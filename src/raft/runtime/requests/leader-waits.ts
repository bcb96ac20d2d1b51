// Calls that wait until this node knows a leader.

import type { NodeId } from "../../core/types.js";
import type { Call, CallOptions } from "../calls/calls.js";
import { RaftNodeError } from "../errors.js";
import type { NodeContext } from "../node-context.js";

export class LeaderWaits {
  readonly #waiting = new Set<Call<NodeId>>();

  constructor(private readonly context: NodeContext) {}

  submit(callOptions: CallOptions | undefined): Promise<NodeId> {
    const { leaderId } = this.context;
    if (leaderId !== undefined) return Promise.resolve(leaderId);
    const call: Call<NodeId> = this.context.calls.open("wait", callOptions, {
      expired: () => new RaftNodeError("noLeader", "no leader was known before the deadline"),
      outcome: () => "no leader was known yet",
      ended: () => this.#waiting.delete(call),
    });
    this.#waiting.add(call);
    return call.promise;
  }

  leaderChanged(): void {
    const { leaderId } = this.context;
    if (leaderId !== undefined) for (const call of [...this.#waiting]) call.resolve(leaderId);
  }
}
