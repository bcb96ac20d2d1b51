// Operator requests that work on any node, leader or not: taking a snapshot and compacting the log.

import type { Snapshot } from "../../../gen/eraftpb_pb.js";
import { toError } from "../../../util/thrown.js";
import { withJson } from "../../core/json-view.js";
import type { LogIndex } from "../../core/types.js";
import type { CallOptions } from "../calls/calls.js";
import { RaftNodeError } from "../errors.js";
import type { NodeContext } from "../node-context.js";
import type { RaftNodeOptions } from "../options.js";
import type { SnapshotReader } from "../ports/snapshot-store.js";
import { isSamePosition, openBody } from "../snapshots/snapshot-bodies.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";
import type { NodeState } from "../status/status.js";
import { nodeStopped, stateLost } from "./request-errors.js";

const MAX_OPEN_ATTEMPTS = 3;

export interface MaintenanceContext extends Pick<NodeContext, "calls" | "logger" | "space"> {
  readonly isStateLost: boolean;
  readonly options: Pick<RaftNodeOptions, "log" | "snapshots" | "stateMachine">;
  readonly snapshotting: Pick<Snapshotting, "compact" | "take" | "lacksReceipts">;
  readonly state: NodeState;
}

/** A snapshot and its body, which stays on the disk until the reader is closed. */
export interface OpenSnapshot {
  readonly snapshot: Snapshot;
  readonly body: SnapshotReader;
}

/** Options for `NodeInternals.openSnapshot`. */
export interface OpenSnapshotOptions extends CallOptions {
  /** Takes a new snapshot first. By default the newest one is opened, and one is taken only if there is none. */
  readonly take?: boolean | undefined;
}

export function takeSnapshot(
  context: MaintenanceContext,
  options: CallOptions | undefined,
): Promise<Snapshot> {
  if (context.isStateLost) throw stateLost("readDropped");
  if (context.options.stateMachine.appliedIndex === 0n) {
    throw new RaftNodeError(
      "readDropped",
      "this node waits to be added to a cluster and has no data yet: use another node",
    );
  }
  return waitFor(context, options, () => context.snapshotting.take(), "the snapshot is still being created");
}

export async function openSnapshot(
  context: MaintenanceContext,
  options: OpenSnapshotOptions,
): Promise<OpenSnapshot> {
  const { snapshots } = context.options;
  let latest = options.take === true ? undefined : snapshots.latest();
  for (let attempt = 0; attempt < MAX_OPEN_ATTEMPTS; attempt += 1) {
    const fit = latest !== undefined && context.snapshotting.lacksReceipts(latest) ? undefined : latest;
    const snapshot = fit ?? (await takeSnapshot(context, options));
    try {
      return { snapshot, body: await openBody(snapshot, snapshots) };
    } catch (error) {
      // A compaction or a snapshot from the leader may have removed it meanwhile, so retry with the newer one.
      latest = snapshots.latest();
      if (latest !== undefined && isSamePosition(latest, snapshot)) throw error;
    }
  }
  throw new RaftNodeError("readDropped", "snapshots were replaced before they could be opened; try again");
}

/** Options for `RaftNode.compact`. */
export interface CompactLogOptions extends CallOptions {
  /** The highest index to compact. Default: as far as is safe. */
  readonly upTo?: LogIndex | undefined;
  /** Also rewrites the files of the log and the state without their free pages, if that is possible now. Default false. */
  readonly file?: boolean | undefined;
}

/** The result of `RaftNode.compact`. */
export interface CompactedLog {
  /** The first entry that the log still holds. */
  readonly firstIndex: LogIndex;
  /** The size of the log's file. `freeBytes` is the part of it that new entries can reuse. Both are 0 if the log has no file. */
  readonly fileBytes: number;
  readonly freeBytes: number;
  /** True if a requested rewrite of the file was skipped, because there is no space for a copy or entries arrive too fast. */
  readonly fileKept?: boolean | undefined;
}

export async function compactLog(
  context: MaintenanceContext,
  options: CompactLogOptions,
): Promise<CompactedLog> {
  const { log, stateMachine } = context.options;
  const work = async () => {
    await context.snapshotting.compact(options.upTo);
    if (options.file !== true) return false;
    requireOpen(context);
    const isKept = (await log.compactFile?.()) === false;
    requireOpen(context);
    try {
      await stateMachine.compactFile?.();
    } catch (error) {
      // An operator who is short of space needs to see the error. Otherwise, leaving the files as they are is harmless.
      if (context.space !== "ok") throw error;
      context.logger.warn({ error }, "the files of the state machine could not be compacted");
    }
    return isKept;
  };
  const fileKept = await waitFor(context, options, work, "the work continues");
  const { fileBytes, freeBytes } = log.stats?.() ?? { fileBytes: 0, freeBytes: 0 };
  return withJson({ firstIndex: log.storage.firstIndex(), fileBytes, freeBytes, fileKept });
}

/** A stop does not wait for file compaction, so the log and the state machine may already be closed. */
function requireOpen({ state }: MaintenanceContext): void {
  if (state !== "running") throw nodeStopped("not all files were compacted");
}

/** Waits for work that is neither restarted nor cancelled when the caller stops waiting. */
function waitFor<T>(
  context: MaintenanceContext,
  options: CallOptions | undefined,
  work: () => Promise<T>,
  outcome: string,
): Promise<T> {
  const call = context.calls.open<T>("wait", options, { outcome: () => outcome });
  work().then(
    (result) => call.resolve(result),
    (error: unknown) => call.reject(toError(error)),
  );
  return call.promise;
}
