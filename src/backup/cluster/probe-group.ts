// Asks one process whether it has, or had, a replica of a group.

import { createClient } from "@connectrpc/connect";
import { problemOf } from "../../admin/hosts/survey.js";
import type { GroupId, NodeId } from "../../core/types.js";
import { type ProbeGroupResponse, RaftHostService } from "../../gen/service_pb.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { BackupError } from "../backup-error.js";

export interface Probe {
  readonly recipient: { readonly clusterId: string; readonly processId: NodeId };
  readonly group: GroupId;
}

/** @throws BackupError `unreachable` */
export function probeGroup(
  dialer: PeerDialer,
  address: string,
  probe: Probe,
  timeoutMs: number,
): Promise<ProbeGroupResponse> {
  return createClient(RaftHostService, dialer.dial(address))
    .probeGroup(probe, { timeoutMs })
    .catch((error: unknown) => {
      throw new BackupError("unreachable", problemOf(error, address));
    });
}
