// Protects a cluster that forms by itself, from `addresses`. If a node restarts with the first membership but without a commit, its
// members may have formed another cluster meanwhile. It then ignores Raft until discovery has asked them.
//
// A cluster that was in use must not wait like that after a power cut, but a commit index normally reaches the disk only with the
// next write. So the first one is stored at once, and commands wait for it: whoever stores a command has also stored a commit.
// See docs/internals/decisions/0051.

import type { LogIndex } from "../../core/types.js";
import { BOOTSTRAP_INDEX } from "../membership/membership.js";
import type { MessageHooks } from "../message-hooks.js";
import type { NodeContext } from "../node-context.js";

export class FormingGuard implements MessageHooks {
  /** While this is set, the node neither votes, acknowledges nor wins an election. */
  ignoresPeers = false;
  /** Says why a sole voter must refuse commands, if it must. */
  refusal: (() => string | undefined) | undefined;
  #awaitsFirstCommit = false;

  constructor(private readonly context: Pick<NodeContext, "wake"> & { readonly commit: LogIndex }) {}

  /** Whether a leader must keep its proposals queued. */
  get holdsProposals(): boolean {
    return this.#awaitsFirstCommit;
  }

  /** Without this call, the guard does nothing. */
  enable(): void {
    this.#awaitsFirstCommit = this.context.commit <= BOOTSTRAP_INDEX;
  }

  accepts(): boolean {
    return !this.ignoresPeers;
  }

  /** Call it for each commit index that goes to the log. Returns whether it must be stored at once. */
  committed(index: LogIndex): boolean {
    if (!this.#awaitsFirstCommit || index <= BOOTSTRAP_INDEX) return false;
    this.#awaitsFirstCommit = false;
    this.context.wake();
    return true;
  }
}
