// Stops a node: transfers leadership, ends its calls, then closes its resources. Every step has a timeout.

import { delay, endsWithin } from "../../util/delay.js";
import { toError } from "../../util/thrown.js";
import type { NodeId } from "../core/types.js";
import type { RaftNodeOptions } from "./options.js";
import type { Requests } from "./requests/requests.js";
import { canTakeOver, mostUpToDate, type TransferContext, transferLeadership } from "./requests/transfer.js";
import type { NodeSettings } from "./settings.js";
import { type FinalSnapshotContext, saveFinalSnapshot } from "./snapshots/final-snapshot.js";
import type { NodeState } from "./status/status.js";

/** Options for `RaftNode.stop`. */
export interface StopOptions {
  /**
   * The timeout for transferring leadership, and again for pending proposals to end. 0 skips both steps. Default: one election
   * timeout.
   */
  readonly handOverMs?: number | undefined;
  /** The timeout for closing each of the transport, the log and the state machine. Default 30,000. */
  readonly closeMs?: number | undefined;
  /**
   * The timeout for saving a state in memory as a snapshot, so that the next start applies no command again. Keep it below
   * `closeMs`. Default 0, which skips this step.
   */
  readonly saveMs?: number | undefined;
}

export interface StopContext extends TransferContext, FinalSnapshotContext {
  readonly isMajorityDown: boolean;
  state: NodeState;
  readonly options: Pick<RaftNodeOptions, "id" | "log" | "stateMachine">;
  readonly requests: Pick<Requests, "proposals" | "transfers">;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  announceLeaving(): void;
  closeTransport(): Promise<void>;
  interruptSleep(): void;
  shutDown(): Promise<void>;
}

const DEFAULT_CLOSE_MS = 30_000;
const DRAIN_POLL_MS = 10;

/** @throws AggregateError for the parts that did not close. */
export async function stopInOrder(context: StopContext, options: StopOptions = {}): Promise<void> {
  const { clock, logger, state } = context;
  const closeMs = options.closeMs ?? DEFAULT_CLOSE_MS;
  if (state === "running") {
    context.state = "stopping";
    const handOverMs = options.handOverMs ?? context.settings.electionTimeoutMs;
    if (handOverMs > 0) {
      await handOver(context, handOverMs);
      await drain(context, handOverMs);
    }
  }
  const { log, stateMachine } = context.options;
  const failures: Error[] = [];
  const save = async (): Promise<void> => {
    const { saveMs = 0 } = options;
    if (saveMs > 0 && context.state !== "failed" && failures.length === 0)
      await saveFinalSnapshot(context, saveMs);
  };
  const steps: readonly (readonly [string, () => Promise<void>])[] = [
    ["the calls in flight", () => context.shutDown()],
    ["the transport", () => context.closeTransport()],
    ["the final snapshot", save],
    ["the log", () => log.close()],
    ["the state machine", () => stateMachine.close()],
  ];
  for (const [what, close] of steps) {
    try {
      if (!(await endsWithin(clock, closeMs, close())))
        throw new Error(`${what} did not close within ${closeMs} ms`);
    } catch (error) {
      logger.error({ error }, `${what} did not close`);
      failures.push(toError(error));
    }
  }
  if (context.state !== "failed") context.state = "stopped";
  if (failures.length > 0) throw new AggregateError(failures, "the node stopped, but not everything closed");
}

/**
 * Transfers leadership, and resolves with whether this node was the leader and had another voter. Leaders prefer other nodes from
 * now on.
 */
export async function handOver(context: StopContext, deadlineMs: number): Promise<boolean> {
  const { peers, options } = context;
  context.announceLeaving();
  const others = peers.membership.voters.filter((id) => id !== options.id);
  if (!context.isLeader || others.length === 0) return false;
  context.interruptSleep();
  try {
    await transferLeadership(context, chooseSuccessor(context), { deadlineMs });
  } catch (error) {
    // Nobody is left to elect, as when all nodes stop together.
    if (context.isMajorityDown) return true;
    context.logger.warn(
      { error },
      "leadership was not transferred before the stop; the other nodes will elect a leader",
    );
  }
  return true;
}

/** Returns the target of the transfer in progress or, if that node cannot lead yet, the best candidate now. */
function chooseSuccessor(context: StopContext): NodeId | undefined {
  const { options, peers, requests } = context;
  const { transfers } = requests;
  const core = context.coreStatus();
  const named = core.progress?.find(({ id }) => id === transfers.target);
  if (named !== undefined && peers.isActive(named.id) && canTakeOver(named, core.firstIndex)) return named.id;
  const best = mostUpToDate(core, options.id, peers);
  if (best !== transfers.target)
    transfers.abandon("this node is about to stop, and transfers leadership to a voter that has caught up");
  return best;
}

/** Waits for pending proposals, most of which the new leader commits shortly after the transfer. */
export async function drain(context: StopContext, deadlineMs: number): Promise<void> {
  const { clock, requests, state } = context;
  const untilMs = clock.nowMs() + deadlineMs;
  while (requests.proposals.count > 0 && clock.nowMs() < untilMs && context.state === state) {
    await delay(clock, DRAIN_POLL_MS);
  }
}
