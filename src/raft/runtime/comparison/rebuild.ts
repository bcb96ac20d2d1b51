// Replaces the state of a diverged replica with a snapshot from a leader that belongs to the majority.

import type { NodeId, StepOutcome } from "../../core/types.js";
import type { CallOptions } from "../calls/calls.js";
import { invalid } from "../errors.js";
import type { NodeContext } from "../node-context.js";
import { proposalDropped } from "../requests/request-errors.js";
import type { EventHub } from "../status/events.js";
import type { Comparison } from "./comparison.js";
import type { StateComparison } from "./verdict.js";

/** Options for `RaftNode.rebuildState`. The deadline applies to each step. */
export interface RebuildOptions extends CallOptions {
  /** Takes the leader's state whatever the members' digests are, also if no majority agrees with it. Default false. */
  readonly force?: boolean | undefined;
}

/** The result of `RaftNode.rebuildState`. */
export interface RebuildResult {
  /** False if the state already agreed with the majority. */
  readonly rebuilt: boolean;
  /** The comparison that followed. */
  readonly comparison: StateComparison;
}

export interface RebuildContext extends Pick<NodeContext, "calls" | "leaderId" | "logger"> {
  readonly events: Pick<EventHub, "on">;
  readonly options: { readonly id: NodeId };
  requestSnapshot(): StepOutcome;
}

const CHOOSE = "transfer leadership to a node whose state is right";

export async function rebuildState(
  context: RebuildContext,
  comparison: Comparison,
  options: RebuildOptions,
): Promise<RebuildResult> {
  const { id } = context.options;
  if (options.force !== true) {
    const before = await comparison.compare(options);
    if (before.majority.includes(id)) return { rebuilt: false, comparison: before };
    requireSource(context.leaderId, before);
  }
  if (context.leaderId === id) throw invalid(`node ${id} leads, so it cannot receive a snapshot: ${CHOOSE}`);
  context.logger.warn({ from: context.leaderId }, "rebuilding the state from a snapshot of the leader");
  await installSnapshot(context, options);
  return { rebuilt: true, comparison: await comparison.compare(options) };
}

function requireSource(leaderId: NodeId | undefined, { index, majority }: StateComparison): void {
  if (majority.length === 0) {
    throw invalid(
      `no majority had equal states at index ${index}: start the nodes that are down, or ${CHOOSE} and use force`,
    );
  }
  if (leaderId !== undefined && majority.includes(leaderId)) return;
  throw invalid(
    `the leader is not among the nodes that agree: transfer leadership to node ${majority.join(" or ")}`,
  );
}

function installSnapshot(context: RebuildContext, options: CallOptions): Promise<void> {
  const call = context.calls.open<void>("wait", options, {
    outcome: () => "the snapshot is still being fetched",
    ended: () => stopListening(),
  });
  const stopListening = context.events.on("snapshot", ({ kind }) => kind === "installed" && call.resolve());
  const outcome = context.requestSnapshot();
  if (!outcome.accepted) call.reject(proposalDropped(outcome.reason, context.leaderId));
  return call.promise;
}
