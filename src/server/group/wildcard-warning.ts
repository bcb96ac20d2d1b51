// Warns of a wildcard as this node's address. It is not refused, because it works while all nodes share a machine.

import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { isWildcardAddress } from "../../util/same-address.js";
import type { HostProcess } from "../process/host-process.js";

/** One line is enough for a process with many groups. */
const warned = new WeakSet<object>();

export function warnOfWildcard(
  host: Pick<HostProcess, "options" | "logger">,
  { id, membership }: Pick<RaftNode, "id" | "membership">,
): void {
  const address = [host.options.advertise ?? "", membership.addresses.get(id) ?? ""].find(isWildcardAddress);
  if (address === undefined || warned.has(host)) return;
  warned.add(host);
  host.logger.warn(
    { address, needsAction: true },
    `this node's advertised or recorded address ${address} is a wildcard, so nodes on other machines dial themselves. Keep it only in ` +
      "listen. Set advertise, and its entry in addresses or members, to a host:port at which they reach this node. If it is already a member, also run `member update`",
  );
}
