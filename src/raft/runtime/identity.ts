// Refuses a log or a state that another node, group or cluster has written. Their indexes may well fit, and the node would then vote
// with another's log, or serve foreign data.

import type { NodeId } from "../core/types.js";
import { adviceOf, remedy } from "../remedies/remedy.js";
import { invalid } from "./errors.js";
import type { DurableLog } from "./ports/log.js";
import type { HookedMachine, StateOwner } from "./ports/machine-hooks.js";

export interface StartingNode {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly log: DurableLog;
  readonly stateMachine: HookedMachine;
  readonly formerClusterIds?: (() => Promise<readonly string[]>) | undefined;
}

/**
 * Checks what the log and the state machine have recorded, and then tells the machine its owner.
 * @throws RaftNodeError `invalidArgument`
 */
export async function adoptIdentity(node: StartingNode): Promise<void> {
  const { id, clusterId, log, stateMachine, formerClusterIds = async () => [] } = node;
  const { identity } = log;
  // A user's log may have a member of this name for a purpose of its own.
  if (typeof identity?.nodeId === "bigint" && typeof identity.clusterId === "string") {
    if (identity.nodeId !== id || identity.clusterId !== clusterId) {
      throw invalid(
        `the log belongs to node ${identity.nodeId} of cluster "${identity.clusterId}", but this is node ${id} of cluster ` +
          `"${clusterId}": give the node and its log the same ids, and each node its own folder`,
      );
    }
  }
  const found = stateMachine.stateOwner;
  const owner = {
    clusterId,
    groupId: typeof log.groupId === "bigint" ? log.groupId : (found?.groupId ?? 0n),
  };
  const problem = await foreignState(found, owner, formerClusterIds);
  if (problem !== undefined) throw invalid(`${problem}. What to do: ${adviceOf(remedy("foreignState"))}`);
  stateMachine.setStateOwner?.(owner);
}

/**
 * Describes a state of another owner.
 * @param found undefined for a new state, a restored backup, or a file that records no owner. Such a state is accepted.
 * @param formerClusterIds `recover` can give a cluster a new id, but cannot open the states of its groups
 */
export async function foreignState(
  found: StateOwner | undefined,
  { clusterId, groupId }: StateOwner,
  formerClusterIds: () => Promise<readonly string[]>,
): Promise<string | undefined> {
  if (found === undefined) return undefined;
  const isOfCluster = found.clusterId === clusterId || (await formerClusterIds()).includes(found.clusterId);
  if (isOfCluster && found.groupId === groupId) return undefined;
  return `the state belongs to group ${found.groupId} of cluster "${found.clusterId}", this replica to group ${groupId} of cluster "${clusterId}"`;
}
