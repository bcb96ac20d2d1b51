// Who may do what can change while a call waits, and a node may hear of that late. A call was checked when it came. When this node
// has caught up, and right before the call is done, this asks whether the rules are still the same.

import type { HandlerContext } from "@connectrpc/connect";
import { RaftNodeError } from "../../node/errors.js";
import type { CallOptions } from "../../node/requests/calls.js";
import { RulesChanged } from "../connect-errors.js";
import type { LeaderOperation } from "./forwarding.js";
import type { RoutedNode } from "./leader-calls.js";

/** Added to the options of a write, so that the state machine can check the permission again when it applies the command. */
export interface AuthorizedCall extends CallOptions {
  readonly authorized?: { readonly context: HandlerContext; readonly rulesRevision: bigint | undefined };
}

export class CurrentRules {
  /** Of the leader, as far as this node knows. */
  #changes = 0;
  /** Since that change this node has applied all that was committed before it. */
  #caughtUpWith: number | undefined;

  constructor(
    private readonly node: Pick<RoutedNode, "readIndex" | "on">,
    /** Changes whenever permissions do. Undefined: every caller may do everything. */
    private readonly revision: () => bigint | undefined,
  ) {
    node.on("leader", () => {
      this.#changes += 1;
    });
  }

  /** Returns how to ask, later on, whether they still hold. That throws RulesChanged if not: the client is to call again. */
  hold(): () => void {
    const known = this.revision();
    return () => {
      if (this.revision() !== known) throw new RulesChanged();
    };
  }

  /** The same write, done only if they still hold then. */
  guard<T>(operation: LeaderOperation<T>, context: HandlerContext): LeaderOperation<T> {
    const authorized = { context, rulesRevision: this.revision() };
    const requireSame = this.hold();
    return {
      ...operation,
      here: async (options) => {
        requireSame();
        const call: AuthorizedCall = { ...options, authorized };
        return operation.here(call);
      },
    };
  }

  /** A former leader may have changed them, also where there are none as far as this node knows. */
  get areCurrent(): boolean {
    return this.#caughtUpWith === this.#changes;
  }

  /** @throws RaftNodeError. Nothing was written, however long it took */
  async catchUp(options: CallOptions): Promise<void> {
    const change = this.#changes;
    try {
      await this.node.readIndex(options);
    } catch (error) {
      if (!(error instanceof RaftNodeError && error.code === "deadlineExceeded")) throw error;
      throw new RaftNodeError("noLeader", "the new leader has not caught up yet: retry", { cause: error });
    }
    this.#caughtUpWith = change;
  }
}
