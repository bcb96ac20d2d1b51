// What an operator asks of one node, whichever node leads: a snapshot of its state, and the compaction of its log.

import { withJson } from "../../core/json-view.js";
import type { LogIndex } from "../../core/types.js";
import { toError } from "../../util/thrown.js";
import { RaftNodeError } from "../errors.js";
import type { NodeContext } from "../node-context.js";
import type { RaftNodeOptions } from "../options.js";
import type { Snapshot, SnapshotReader } from "../ports.js";
import { isSamePosition, openBody } from "../snapshots/snapshot-bodies.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";
import type { NodeState } from "../status.js";
import type { CallOptions } from "./calls.js";
import { nodeStopped, stateLost } from "./request-errors.js";

const MAX_OPEN_ATTEMPTS = 3;

export interface MaintenanceContext extends Pick<NodeContext, "calls" | "logger" | "space"> {
  readonly isStateLost: boolean;
  readonly options: Pick<RaftNodeOptions, "log" | "snapshots" | "stateMachine">;
  readonly snapshotting: Pick<Snapshotting, "compact" | "take">;
  readonly state: NodeState;
}

/** A snapshot and its body, which stays on the disk until the reader is closed. */
export interface OpenSnapshot {
  readonly snapshot: Snapshot;
  readonly body: SnapshotReader;
}

export interface OpenSnapshotOptions extends CallOptions {
  /** Make a new one first. Default: the newest that there is, or a new one when there is none. */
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
  return waitFor(context, options, () => context.snapshotting.take(), "the snapshot is made all the same");
}

export async function openSnapshot(
  context: MaintenanceContext,
  options: OpenSnapshotOptions,
): Promise<OpenSnapshot> {
  const { snapshots } = context.options;
  let latest = options.take === true ? undefined : snapshots.latest();
  for (let attempt = 0; attempt < MAX_OPEN_ATTEMPTS; attempt += 1) {
    const snapshot = latest ?? (await takeSnapshot(context, options));
    try {
      return { snapshot, body: await openBody(snapshot, snapshots) };
    } catch (error) {
      // A compaction, or a snapshot from the leader, may have removed it meanwhile. What is there now is newer.
      latest = snapshots.latest();
      if (latest !== undefined && isSamePosition(latest, snapshot)) throw error;
    }
  }
  throw new RaftNodeError("readDropped", "snapshots were replaced before they could be opened; try again");
}

export interface CompactLogOptions extends CallOptions {
  /** Compact the log up to this entry, at most. Default: as far as it may be compacted. */
  readonly upTo?: LogIndex | undefined;
  /** Also write the files of the log and the state anew without their free pages, if that can be done now. Default false. */
  readonly file?: boolean | undefined;
}

export interface CompactedLog {
  /** The first entry that the log still holds. */
  readonly firstIndex: LogIndex;
  /** The size of the log's file, and what of it is free for entries to come. 0 of a log without a file. */
  readonly fileBytes: number;
  readonly freeBytes: number;
  /** The file was to be written anew, and stays as it is: there is no room for a copy, or entries come too fast. */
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
      // An operator who is short of space has to know; for others, the files may stay as they are.
      if (context.space !== "ok") throw error;
      context.logger.warn({ error }, "the files of the state machine could not be compacted");
    }
    return isKept;
  };
  const fileKept = await waitFor(context, options, work, "the work continues");
  const { fileBytes, freeBytes } = log.stats?.() ?? { fileBytes: 0, freeBytes: 0 };
  return withJson({ firstIndex: log.storage.firstIndex(), fileBytes, freeBytes, fileKept });
}

/** A stop does not wait for the compaction of files: log and state machine may be closed by now. */
function requireOpen({ state }: MaintenanceContext): void {
  if (state !== "running") throw nodeStopped("not all files were compacted");
}

/** For work that is not begun again and not given up because a caller stops waiting for it. */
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
