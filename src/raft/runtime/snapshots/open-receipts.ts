// Makes the receipts complete before a node starts. A crash may have taken the latest ones, or interrupted those of a snapshot.
// Version 0.14.0 applied a keyed entry like any other, and stored no receipt.

import type { Snapshot } from "../../../gen/eraftpb_pb.js";
import type { Clock } from "../../../util/clock.js";
import { runInBackground, type Work } from "../../../util/work.js";
import { InvariantViolation } from "../../core/errors.js";
import { snapshotPosition } from "../../core/messages.js";
import { maxOf } from "../../core/types.js";
import type { ApplyGuard } from "../apply/apply-guard.js";
import type { SnapshotStore } from "../ports/snapshot-store.js";
import type { KeyedWrites } from "../receipts/keyed-writes.js";
import { isKeyed, type Receipts } from "../receipts/receipts.js";
import { isStateLost, type RecoveryParts } from "./recovery.js";
import { chunksOf, isBootstrap, openBody } from "./snapshot-bodies.js";

interface Replica extends Pick<RecoveryParts, "log" | "snapshots" | "stateMachine"> {
  readonly applyGuard?: Pick<ApplyGuard, "withoutSkipped"> | undefined;
}

const SCAN_BYTES = 1024 * 1024;
const AT_ONCE = { purpose: "other", canAsync: false } as const;

/** Call it after `recover`. @throws InvariantViolation if receipts are lost */
export async function openReceipts(replica: Replica, keys: KeyedWrites, clock: Clock): Promise<void> {
  const { receipts } = keys;
  // Most groups have nothing to read, and need not wait for their turn.
  const work = receipts.load();
  const first = work.next();
  const isWhole =
    first.done === true ? first.value : await runInBackground(work, clock, () => receipts.pace());
  // The leader's snapshot will bring the receipts with the state.
  if (isStateLost(replica)) return;
  await finishImport(replica, receipts, isWhole);
  if (!isWhole && !receipts.hasKeys) {
    throw new InvariantViolation(
      "the receipts of idempotency keys are incomplete, and the snapshot that has them is gone: replace this node with an empty one",
    );
  }
  if (receipts.hasKeys || keys.mayHaveMissedKeys === true)
    await runInBackground(scanLog(replica, receipts), clock);
}

async function finishImport(replica: Replica, receipts: Receipts, isWhole: boolean): Promise<void> {
  const { log, snapshots, stateMachine } = replica;
  const installed = log.installedSnapshot;
  const latest = snapshots.latest();
  if (installed === undefined || latest === undefined || isBootstrap(installed)) return;
  if (receipts.through >= snapshotPosition(installed).index) return;
  // A snapshot that the log does not have yet may never become part of this node's history.
  if (isWhole && snapshotPosition(latest).index > stateMachine.appliedIndex) return;
  try {
    await importReceipts(receipts, latest, snapshots);
  } catch (error) {
    // The store withdraws a damaged snapshot. A group without keys does not need it.
    if (receipts.hasKeys || snapshots.latest() !== undefined) throw error;
  }
}

async function importReceipts(
  receipts: Receipts,
  snapshot: Snapshot,
  snapshots: SnapshotStore,
): Promise<void> {
  const body = await openBody(snapshot, snapshots);
  await receipts.import(snapshotPosition(snapshot).index, chunksOf(body, true)).finally(() => body.close());
}

/** The log still has the keys of the entries that were applied just before a crash, but not their results. */
function* scanLog({ log, stateMachine, applyGuard }: Replica, receipts: Receipts): Work<void> {
  const end = stateMachine.appliedIndex + 1n;
  for (let next = maxOf(receipts.through + 1n, log.storage.firstIndex()); next < end;) {
    const entries = log.storage.entries(next, end, SCAN_BYTES, AT_ONCE);
    const keyed = entries.filter(isKeyed);
    for (const entry of applyGuard?.withoutSkipped(keyed) ?? keyed) receipts.applied(entry, undefined);
    next += BigInt(entries.length);
    yield;
  }
}
