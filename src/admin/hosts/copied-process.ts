// Tells a process that runs on a copied folder from one that has moved. Both report the processes at the recorded addresses as their
// peers, so a command that is aimed at a copy would change the original cluster.

import { createClient } from "@connectrpc/connect";
import { type ProcessesResponse, RaftHostService } from "../../gen/raftnode/host_pb.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { HostOperationError } from "./operation.js";

/** @throws HostOperationError `refused` if the peers of the process at `endpoint` reach another process under its id */
export async function refuseCopy(
  dialer: PeerDialer,
  endpoint: string,
  { id, processes }: ProcessesResponse,
  timeoutMs: number,
): Promise<void> {
  const own = processes.find((report) => report.id === id)?.metrics;
  const peer = processes.find((report) => report.id !== id && report.metrics !== undefined);
  if (own?.copyWarning === undefined || peer === undefined) return;
  const original = await createClient(RaftHostService, dialer.dial(peer.address))
    .processes({}, { timeoutMs })
    .then(
      (response) => response.processes.find((report) => report.id === id),
      // The command cannot change a cluster that it cannot reach.
      () => undefined,
    );
  if (original?.metrics === undefined || original.metrics.incarnation === own.incarnation) return;
  const problem = `node ${id} runs both at ${original.address} and at ${endpoint}, which reports: ${own.copyWarning}`;
  throw new HostOperationError("refused", problem);
}
