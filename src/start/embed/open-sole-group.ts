// The second step of `embedRaftNode`: opens group 0, and prepares the discovery of its cluster.

import { isMember, type Membership, wasRemoved } from "../../raft/runtime/membership/membership.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { type HostDiscovery, prepareDiscovery } from "../../server/discovery/host-discovery.js";
import type { RunningGroup } from "../../server/group/open-group.js";
import { GROUP_ZERO } from "../../server/group-zero.js";
import { HostedGroups } from "../../server/host/groups/hosted-groups.js";
import type { HostProcess } from "../../server/process/host-process.js";
import type { MemberList } from "../../server/process/node-options.js";
import type { Logger } from "../../util/logger.js";
import type { NodePlan } from "./node-plan.js";

export interface SoleGroup<M extends StateMachine> {
  readonly open: RunningGroup<M>;
  /** Undefined without `addresses`. */
  readonly discovery: HostDiscovery | undefined;
  /** Closes the group and its process. */
  readonly close: () => Promise<void>;
}

export async function openSoleGroup<M extends StateMachine>(
  host: HostProcess,
  { kind, options, list, addressLog, ignoresAddresses }: NodePlan<M>,
): Promise<SoleGroup<M>> {
  const { members } = options;
  if (ignoresAddresses) warnOfIgnoredAddresses(host.logger);
  const discover = list && (await prepareDiscovery(host, list.addresses));
  let discovery: HostDiscovery | undefined;
  const groups = new HostedGroups<M>(host, () => ({
    kind,
    options,
    // The application's `onOpen` may send commands, which must wait for the cluster.
    onStarted: (group, membership) => {
      addressLog?.follow(group.node);
      discovery = discover?.(group, membership);
    },
  }));
  const open = await groups.open(GROUP_ZERO, { members });
  warnOfIgnoredMembers(members, open.group.node.membership, host.logger);
  host.network.identities.allOpen();
  return { open, discovery, close: () => groups.close() };
}

function warnOfIgnoredAddresses(logger: Logger): void {
  logger.warn(
    { needsAction: true },
    "addresses is ignored, because id is set: omit id to let this node form or join its cluster by itself",
  );
}

/** If the ignored nodes start with the same list, they stay without a leader. */
function warnOfIgnoredMembers(members: MemberList, membership: Membership, logger: Logger): void {
  const ignored = members.filter(({ id }) => !isMember(membership, id) && !wasRemoved(membership, id));
  if (ignored.length === 0 || membership.voters.length === 0) return;
  logger.warn(
    { ignored: ignored.map(({ id }) => id.toString()), needsAction: true },
    "members lists nodes that do not belong to this folder's cluster: the list only applies to an empty folder. " +
      "Start each new node without members, and add it (docs/operate/nodes-with-ids.md, Add a node)",
  );
}
