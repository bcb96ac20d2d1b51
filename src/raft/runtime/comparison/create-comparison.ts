// Sets up the comparison of states for a replica that takes part in it.

import type { NodeContext } from "../node-context.js";
import type { RaftNodeOptions } from "../options.js";
import type { NodeSettings } from "../settings.js";
import { Comparison, type ComparisonParts } from "./comparison.js";
import { completeComparison } from "./options.js";
import { Standing, type StandingContext } from "./standing.js";

export interface ComparisonContext extends NodeContext, StandingContext, Pick<ComparisonParts, "peers"> {
  readonly options: Pick<
    RaftNodeOptions,
    "id" | "stateMachine" | "snapshots" | "comparison" | "divergenceStore"
  >;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  readonly snapshotting: { take(): Promise<unknown> };
}

/** Returns undefined if comparisons are turned off, or the state machine cannot list its contents. */
export function createComparison(
  context: ComparisonContext,
  parts: Pick<ComparisonParts, "node" | "applier" | "send" | "queue">,
): Comparison | undefined {
  const { id, stateMachine, snapshots, comparison, divergenceStore: store } = context.options;
  const { mode, intervalMs } = completeComparison(comparison);
  if (mode === "off" || stateMachine.contents === undefined) return undefined;
  const renewSnapshot = async (): Promise<unknown> => snapshots.latest() && context.snapshotting.take();
  return new Comparison(context, {
    ...parts,
    id,
    stateMachine,
    peers: context.peers,
    standing: new Standing(context, { id, quarantines: mode === "quarantine", store, renewSnapshot }),
    intervalMs,
    electionTimeoutMs: context.settings.electionTimeoutMs,
  });
}
