// Recognises a tunnel to processes with many groups. A survey works through one, because the endpoint asks its peers.

import { createClient } from "@connectrpc/connect";
import { type ProcessReport, RaftHostService } from "../../gen/raftnode/host_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import type { HostFacts } from "../diagnosis/group-view.js";

/** Returns the endpoints of the survey by their processes, or undefined if any process can be reached at its own address. */
export async function tunnelsOf(
  dialer: PeerDialer,
  { processes, endpoints }: HostFacts,
  timeoutMs: number,
): Promise<ReadonlyMap<NodeId, string> | undefined> {
  const running = processes.filter(({ metrics }) => metrics !== undefined);
  if (running.some(({ id, address }) => endpoints?.get(id) === address)) return undefined;
  const isReached = ({ address, metrics }: ProcessReport): Promise<boolean> =>
    createClient(RaftHostService, dialer.dial(address))
      .processes({ onlyAsked: true }, { timeoutMs })
      .then(({ processes: [found] }) => found?.metrics?.incarnation === metrics?.incarnation)
      .catch((error: unknown) => !dialer.neverSent(error));
  return (await Promise.all(running.map(isReached))).includes(true) ? undefined : endpoints;
}
