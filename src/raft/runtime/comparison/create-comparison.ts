// Sets up the comparison of states for a replica that takes part in it.

import type { NodeContext } from "../node-context.js";
import { completeComparison, type RaftNodeOptions } from "../options.js";
import type { NodeSettings } from "../resolve-options.js";
import { Comparison, type ComparisonParts } from "./comparison.js";
import { Standing, type StandingContext } from "./standing.js";

export interface ComparisonContext extends NodeContext, StandingContext, Pick<ComparisonParts, "peers"> {
  readonly options: Pick<
    RaftNodeOptions,
    "id" | "stateMachine" | "snapshots" | "comparison" | "divergenceStore"
  >;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
}

/** Every replica has a standing, because its log can fork even if its state is never compared. */
export function createStanding(context: ComparisonContext, takeSnapshot: () => Promise<unknown>): Standing {
  const { id, stateMachine, snapshots, comparison, divergenceStore: store } = context.options;
  const mode = stateMachine.contents === undefined ? "off" : completeComparison(comparison).mode;
  const renewSnapshot = async (): Promise<unknown> => snapshots.latest() && takeSnapshot();
  return new Standing(context, { id, mode, store, renewSnapshot });
}

/** Returns undefined if comparisons are turned off, or the state machine cannot list its contents. */
export function createComparison(
  context: ComparisonContext,
  parts: Pick<ComparisonParts, "node" | "applier" | "standing" | "send" | "queue">,
): Comparison | undefined {
  const { id, stateMachine, comparison } = context.options;
  const { intervalMs } = completeComparison(comparison);
  if (!parts.standing.isCompared) return undefined;
  return new Comparison(context, {
    ...parts,
    id,
    stateMachine,
    peers: context.peers,
    intervalMs,
    electionTimeoutMs: context.settings.electionTimeoutMs,
  });
}
