// The streams of a view go to any healthy node instead of the leader, and notice by themselves when it fails. So their nodes are not
// probed while they run, which would be most of the cost of an idle client.

import type { DescMethod } from "@bufbuild/protobuf";
import { createContextKey } from "@connectrpc/connect";
import { errorDetail } from "../../protocol/connect-errors.js";
import type { AttemptFailure } from "../error.js";
import { isHookUnavailable, isRefusalOfRelease } from "../failure-table.js";

/** The transport records here where a view's stream is, so that its other calls can follow. */
export class NodeAffinity {
  /** The node of the last stream that has responded. */
  endpoint: string | undefined;
  /** Why the view has no stream. */
  problem: { readonly message: string; readonly cause?: unknown } | undefined;

  /** Orders the nodes at random. The stream's node comes first for a call about that stream, and last for its successor. */
  order({ methodKind }: DescMethod, candidates: readonly string[], random: () => number): string[] {
    const ownRank = methodKind === "unary" ? -1 : 1;
    return [...new Set(candidates)]
      .map((endpoint) => ({ endpoint, rank: endpoint === this.endpoint ? ownRank : random() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ endpoint }) => endpoint);
  }

  /** Whether another node may open a stream that this one has refused. Some release has accepted the input of a view that was open. */
  triesOthers({ methodKind }: DescMethod, error: unknown): boolean {
    if (methodKind === "unary" || this.endpoint === undefined) return false;
    return isRefusalOfRelease(error) || isHookUnavailable(error);
  }

  /** A node that lacks the view does not explain a wait, and one that is down explains less than one that has responded. */
  noteFailure(failure: AttemptFailure, signal: AbortSignal | undefined): void {
    if (signal?.aborted === true || failure.isPermanentThere) return;
    if (this.problem === undefined || errorDetail(failure.cause) !== undefined) this.problem = failure;
  }
}

export const NODE_AFFINITY = createContextKey<NodeAffinity | undefined>(undefined);
