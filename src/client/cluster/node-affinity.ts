// The streams of a view go to any healthy node instead of the leader, and notice by themselves when it fails. So their nodes are not
// probed while they run, which would be most of the cost of an idle client.

import type { DescMethod } from "@bufbuild/protobuf";
import { createContextKey } from "@connectrpc/connect";
import { errorDetail } from "../../protocol/connect-errors.js";
import type { AttemptFailure } from "../error.js";

/** The transport records here where a view's stream is, so that its other calls can follow. */
export class NodeAffinity {
  /** The node of the last stream that has responded. */
  #endpoint: string | undefined;
  /** The nodes that have refused a call since then, with the latest at the end. */
  #refusing: readonly string[] = [];
  /** Why the view has no stream. */
  problem: { readonly message: string; readonly cause?: unknown } | undefined;

  /**
   * Orders the nodes at random. The stream's node comes first for a call about that stream, and late for its successor. Nodes that have
   * refused come last and in turn, because the cause may be their release, or their link to a service that `expose.authorize` needs.
   */
  order({ methodKind }: DescMethod, candidates: readonly string[], random: () => number): string[] {
    const rankOf = (endpoint: string): number =>
      methodKind === "unary" && endpoint === this.#endpoint
        ? Number.NEGATIVE_INFINITY
        : [this.#endpoint, ...this.#refusing].lastIndexOf(endpoint) + random();
    return [...new Set(candidates)]
      .map((endpoint) => ({ endpoint, rank: rankOf(endpoint) }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ endpoint }) => endpoint);
  }

  noteStream(endpoint: string): void {
    [this.#endpoint, this.#refusing] = [endpoint, []];
  }

  /** A node that lacks the view does not explain a wait, and one that is down explains less than one that has responded. */
  noteFailure(failure: AttemptFailure, signal: AbortSignal | undefined): void {
    if (signal?.aborted === true || failure.isPermanentThere) return;
    const { endpoint, isTransient } = failure;
    if (!isTransient) this.#refusing = [...this.#refusing.filter((other) => other !== endpoint), endpoint];
    if (this.problem === undefined || errorDetail(failure.cause) !== undefined) this.problem = failure;
  }
}

export const NODE_AFFINITY = createContextKey<NodeAffinity | undefined>(undefined);
