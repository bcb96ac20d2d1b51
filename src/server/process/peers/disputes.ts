// Decides who is at fault when two nodes know different folders for one node id. See the table in docs/internals/decisions/0016.

import {
  areDifferentClusters,
  disputedNodes,
  hasSeenElection,
  type Report,
  shareFolder,
} from "../../../protocol/folder-records.js";
import type { NodeId } from "../../../raft/core/types.js";

/**
 * - `sender`: the receiver knows the sender with another folder.
 * - `receiver`: the sender knows the receiver with another folder, and may be right.
 * - `cluster`: they belong to different clusters.
 */
export type Dispute = "sender" | "receiver" | "cluster";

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
 * Whether a witness knows better than a report about `node`. A newer membership may have given the id to a new node. A cluster that
 * has other folders than the report names is a different one, unless it has never held an election: several nodes may have lost
 * their folders together.
 */
export function overrules(witness: Report, report: Report, node: NodeId): boolean {
  if (witness.asOf > report.asOf) return true;
  const isOtherCluster =
    !shareFolder(witness.folders, report.folders) &&
    disputedNodes(witness.folders, report.folders).some((id) => id !== node);
  return isOtherCluster && hasSeenElection(witness);
}
