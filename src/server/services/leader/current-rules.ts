// Permissions can change while a call waits, and a node may learn of that late. A call is authorized when it arrives. Just before
// it runs, and after this node has caught up, this checks that the permissions are unchanged.

import type { HandlerContext } from "@connectrpc/connect";
import { RulesChanged } from "../../../protocol/connect-errors.js";
import type { RoutedNode } from "../../../raft/routing/leader-router.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";

/** Added to the options of a write, so that the state machine can check the permission again when it applies the command. */
export interface AuthorizedOptions extends CallOptions {
  readonly authorized?: {
    readonly context: HandlerContext;
    /** Advanced when the call is found to be still authorized, so that its later commands are not denied. */
    rulesRevision: bigint | undefined;
  };
  /** Guards writes that the state machine does not check. @throws RulesChanged if permissions have changed since the call arrived */
  readonly requireSameRules?: () => void;
}

export class CurrentRules {
  /** The number of leader changes that this node has seen. */
  #changes = 0;
  /** The leader change after which this node has applied all earlier entries. */
  #caughtUpWith: number | undefined;

  constructor(
    private readonly node: Pick<RoutedNode, "readIndex" | "on">,
    /** Changes whenever permissions do. Returns undefined if users are not enabled. */
    private readonly revision: () => bigint | undefined,
  ) {
    node.on("leader", () => {
      this.#changes += 1;
    });
  }

  /** Returns a function that throws RulesChanged if the permissions have changed since this call. */
  hold(): () => void {
    const known = this.revision();
    return () => {
      if (this.revision() !== known) throw new RulesChanged();
    };
  }

  /** Returns what a write that has just been authorized adds to its options. */
  authorize(context: HandlerContext): AuthorizedOptions {
    return { authorized: { context, rulesRevision: this.revision() }, requireSameRules: this.hold() };
  }

  /** A former leader may have changed the permissions, even if this node knows of none. */
  get areCurrent(): boolean {
    return this.#caughtUpWith === this.#changes;
  }

  /** @throws RaftNodeError, whose outcome is always that nothing was written */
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
