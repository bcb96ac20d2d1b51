// Stops a node: transfers leadership, ends its calls, then closes its resources. Every step has a timeout.

import type { Clock } from "../../util/clock.js";
import { delay, endsWithin } from "../../util/delay.js";
import { TaskQueue } from "../../util/task-queue.js";
import { toError } from "../../util/thrown.js";
import type { NodeId } from "../core/types.js";
import type { NodeContext } from "./node-context.js";
import type { RaftNodeOptions } from "./options.js";
import type { Requests } from "./requests/requests.js";
import { canTakeOver, mostUpToDate, type TransferContext, transferLeadership } from "./requests/transfer.js";
import type { NodeSettings } from "./resolve-options.js";
import type { Snapshotting } from "./snapshots/snapshotting.js";
import type { NodeState } from "./status/status.js";

/** Small snapshots mostly wait for the disk, but each needs a file descriptor and buffers. */
const MAX_CONCURRENT_SAVES = 16;
/** How long a cancelled snapshot may take to remove its file. */
const CANCEL_MS = 1_000;

/** The groups of a process share a clock. */
const queues = new WeakMap<Clock, TaskQueue>();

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

interface FinalSnapshotContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly isQuarantined: boolean;
  /** The first failure of the state machine, also after the node has halted. The state may be half changed. */
  readonly stateFailure: Error | undefined;
  readonly snapshotting: Pick<Snapshotting, "hasUnsavedCommands" | "takeFinal">;
}

/**
 * Saves a state in memory when its node stops, so that the next start applies no command again. Call it once the node has halted. It
 * never rejects, because the log still has the commands.
 */
export async function saveFinalSnapshot(context: FinalSnapshotContext, timeoutMs: number): Promise<void> {
  const { clock, logger, snapshotting } = context;
  if (context.isQuarantined || !snapshotting.hasUnsavedCommands) return;
  const untilMs = clock.nowMs() + timeoutMs;
  const requireWanted = (): void => {
    if (context.stateFailure !== undefined) throw context.stateFailure;
    if (clock.nowMs() >= untilMs) throw new Error(`the snapshot was not complete within ${timeoutMs} ms`);
  };
  const queue = queues.getOrInsertComputed(clock, () => new TaskQueue(MAX_CONCURRENT_SAVES));
  const saving = queue.add(() => snapshotting.takeFinal(requireWanted));
  try {
    if (!(await endsWithin(clock, timeoutMs + CANCEL_MS, saving))) requireWanted();
  } catch (error) {
    logger.warn(
      { error, needsAction: true },
      "the state was not saved before the stop: the next start applies recent commands again, so keep their handlers unchanged",
    );
  }
}
