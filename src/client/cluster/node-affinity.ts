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
  /** The nodes that were asked for that stream and its successors, with the latest at the end. */
  #tried: readonly string[] = [];
  /** Why the view has no stream. */
  problem: { readonly message: string; readonly cause?: unknown } | undefined;

  get endpoint(): string | undefined {
    return this.#endpoint;
  }

  /**
   * Puts the stream's node first for a call about that stream. Otherwise the nodes take turns, in a random order, because a failure
   * may come from one node's release, or from its link to a service that `expose.authorize` needs.
   */
  order({ methodKind }: DescMethod, candidates: readonly string[], random: () => number): string[] {
    const rankOf = (endpoint: string): number =>
      methodKind === "unary" && endpoint === this.#endpoint
        ? Number.NEGATIVE_INFINITY
        : this.#tried.indexOf(endpoint) + random();
    return [...new Set(candidates)]
      .map((endpoint) => ({ endpoint, rank: rankOf(endpoint) }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ endpoint }) => endpoint);
  }

  noteAttempt(endpoint: string): void {
    this.#tried = [...this.#tried.filter((other) => other !== endpoint), endpoint];
  }

  noteStream(endpoint: string): void {
    this.#endpoint = endpoint;
    this.#tried = [endpoint];
  }

  /** A node that lacks the view does not explain a wait, and one that is down explains less than one that has responded. */
  noteFailure(failure: AttemptFailure, signal: AbortSignal | undefined): void {
    if (signal?.aborted === true || failure.isPermanentThere) return;
    if (this.problem === undefined || errorDetail(failure.cause) !== undefined) this.problem = failure;
  }
}

export const NODE_AFFINITY = createContextKey<NodeAffinity | undefined>(undefined);
