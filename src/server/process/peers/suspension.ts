// Keeps a node out of its cluster after a peer has reported that it knows the node's id with another data folder. The node may have
// lost its votes, but the peer may also be out of date, or belong to another cluster. So the report is kept until a peer that
// knows better overrules it, also across restarts.

import { join } from "node:path";
import {
  areDifferentClusters,
  disputedNodes,
  formatRecords,
  hasSeenElection,
  parseRecords,
  type Report,
  shareFolder,
} from "../../../protocol/folder-records.js";
import type { NodeId } from "../../../raft/core/types.js";
import { REBUILD_REMEDY, StorageFault } from "../../../raft/storage/storage-fault.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { DurableTextFile } from "../../files/durable-text-file.js";

export interface SuspensionOptions {
  /** The log's folder. */
  readonly dir: string;
  readonly self: NodeId;
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

/** Holds the peer's id and its records. It is empty once the suspension has ended. */
export const SUSPENSION_FILE = "suspended";
/** A peer that is merely behind catches up much sooner than this. */
const PERSISTENT_MS = 5_000;

export class Suspension {
  /** When this run first received a report that still stands. */
  #reportedMs: number | undefined;

  private constructor(
    private readonly options: SuspensionOptions,
    private readonly file: DurableTextFile,
    private report: Report | undefined,
  ) {}

  /** @throws StorageFault if the file is invalid, or a file system error */
  static async open(options: SuspensionOptions): Promise<Suspension> {
    const path = join(options.dir, SUSPENSION_FILE);
    const file = new DurableTextFile(path, options.logger);
    const text = (await file.read()) ?? "";
    if (text === "") return new Suspension(options, file, undefined);
    const [, from = "", header = ""] = /^([0-9]{1,20}) (.*)$/.exec(text) ?? [];
    const records = parseRecords(header);
    if (records === undefined) {
      const problem = "the file does not contain the report of a peer";
      throw new StorageFault("inconsistent", { file: path, problem, remedy: REBUILD_REMEDY });
    }
    const suspension = new Suspension(options, file, { ...records, from: BigInt(from) });
    suspension.#logSuspended();
    return suspension;
  }

  /** The peer whose report has suspended this node. Undefined if it is not suspended. */
  get by(): NodeId | undefined {
    return this.report?.from;
  }

  /** Whether peers have kept repeating the report, so that it is unlikely to be overruled. */
  get isPersistent(): boolean {
    return this.#reportedMs !== undefined && this.options.clock.nowMs() - this.#reportedMs >= PERSISTENT_MS;
  }

  /** Suspends this node, and keeps the report with the newest membership. */
  begin(report: Report): void {
    this.#reportedMs ??= this.options.clock.nowMs();
    if (this.report !== undefined && this.report.asOf >= report.asOf) return;
    this.#save(report);
    this.#logSuspended();
  }

  /** Ends the suspension if a peer that accepts this node's folder has made the report itself, or overrules it. */
  reconsider(witness: Report): void {
    const { report } = this;
    if (report === undefined) return;
    const isRetracted = witness.folders.get(witness.from)?.id === report.folders.get(report.from)?.id;
    if (!isRetracted && !overrules(witness, report, this.options.self)) return;
    this.#reportedMs = undefined;
    this.#save(undefined);
    this.options.logger.info(
      { peer: witness.from.toString() },
      "this node is no longer suspended: a peer with better information accepts its data folder",
    );
  }

  /** Resolves when all pending writes are durable. */
  idle(): Promise<void> {
    return this.file.idle();
  }

  #save(report: Report | undefined): void {
    this.report = report;
    this.file.writeSoon(() => (report === undefined ? "" : `${report.from} ${formatRecords(report)}`));
  }

  #logSuspended(): void {
    this.options.logger.warn(
      { peer: this.by?.toString(), needsAction: true },
      "this node is suspended, and rejects its peers: one of them knows it with another data folder. If it has lost its folder, " +
        "replace it. If that peer is out of date or belongs to another cluster, the leader ends the suspension",
    );
  }
}

/**
 * - `sender`: the receiver knows the sender with another folder.
 * - `receiver`: the sender knows the receiver with another folder, and may be right.
 * - `cluster`: they belong to different clusters.
 */
type Dispute = "sender" | "receiver" | "cluster";

/** Returns undefined if the records agree, or differ only because one side is out of date. */
export function disputeBetween(receiver: Report, sender: Report): Dispute | undefined {
  const disputed = disputedNodes(receiver.folders, sender.folders);
  const areStrangers = areDifferentClusters(receiver.folders, sender.folders);
  // A newer membership of the same cluster may have given the id of a removed node to the sender.
  if (disputed.includes(sender.from) && (areStrangers || sender.asOf <= receiver.asOf)) return "sender";
  if (disputed.includes(receiver.from)) {
    if (!overrules(receiver, sender, receiver.from)) return "receiver";
    return areStrangers ? "cluster" : undefined;
  }
  // A member that starts late may have met only a node that has lost its folder.
  return areStrangers && hasSeenElection(receiver) && hasSeenElection(sender) ? "cluster" : undefined;
}

/**
 * Decides who is at fault when two nodes know different folders for one node id. See the table in docs/internals/decisions/0016.
 *
 * Whether a witness knows better than a report about `node`. A newer membership may have given the id to a new node. A cluster that
 * has other folders than the report names is a different one, unless it has never held an election: several nodes may have lost
 * their folders together.
 */
function overrules(witness: Report, report: Report, node: NodeId): boolean {
  if (witness.asOf > report.asOf) return true;
  const isOtherCluster =
    !shareFolder(witness.folders, report.folders) &&
    disputedNodes(witness.folders, report.folders).some((id) => id !== node);
  return isOtherCluster && hasSeenElection(witness);
}
