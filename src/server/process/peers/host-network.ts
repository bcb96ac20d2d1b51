// The peer network of a process. All groups share one transport and one record of data folder identities.

import type { SecureClientSessionOptions } from "node:http2";
import type { GroupId, NodeId } from "../../../raft/core/types.js";
import { DataLossDetected } from "../../../raft/runtime/errors.js";
import { createHostTransport, type HostTransport } from "../../../raft/transport/host-transport.js";
import { ReceivedMetrics } from "../../../raft/transport/transport-metrics.js";
import type { Cleanup } from "../../../util/cleanup.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { GROUP_ZERO, roleOf } from "../../group-zero.js";
import { advertisedAddress } from "../addresses.js";
import { logFolder } from "../host-folder.js";
import type { ListeningOptions } from "../host-options.js";
import { DuplicateNodeDetector } from "./duplicate-node-detector.js";
import { HostIdentities } from "./host-identities.js";
import type { Rejection } from "./member-identities.js";

export interface HostNetwork {
  readonly transport: HostTransport;
  readonly received: ReceivedMetrics;
  readonly identities: HostIdentities;
  /** Stops the process if the rejection means that its folder has lost data. */
  readonly stopIfLost: (rejection: Rejection | undefined) => void;
  readonly duplicates: DuplicateNodeDetector;
  /** The address that each member has named in its latest request. */
  readonly advertised: Map<NodeId, string>;
}

export interface HostNetworkOptions {
  readonly options: ListeningOptions;
  readonly incarnation: string;
  /** The groups that the folder contains. */
  readonly groupIds: readonly GroupId[];
  readonly fail: (error: Error) => void;
  readonly condemn: (error: DataLossDetected) => void;
  readonly tls: (() => SecureClientSessionOptions) | undefined;
  readonly authorization: () => string | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly cleanup: Cleanup;
}

/** The log's folder must exist. @throws StorageFault */
export async function openNetwork({
  options,
  cleanup,
  groupIds,
  fail,
  condemn,
  ...common
}: HostNetworkOptions): Promise<HostNetwork> {
  const { clock, logger } = common;
  const { id, clusterId, dataDir, electionTimeoutMs, transportLimits: limits } = options;
  const dir = logFolder(dataDir);
  const hasGroup0 = groupIds.includes(GROUP_ZERO);
  const hasOtherGroups = groupIds.some((group) => !roleOf(group).definesCluster);
  const identities = await HostIdentities.open({ dir, self: id, hasGroup0, hasOtherGroups, clock, logger });
  cleanup.add(() => identities.close());
  const stopIfLost = (rejection: Rejection | undefined): void => {
    if (rejection?.kind === "dataLoss") condemn(new DataLossDetected(id, rejection.problem));
    if (rejection?.kind === "suspectedLoss") fail(new DataLossDetected(id, rejection.problem));
  };
  const received = new ReceivedMetrics();
  const transport = createHostTransport({
    ...common,
    id,
    clusterId,
    limits,
    electionTimeoutMs,
    received,
    identityHeader: () => identities.identityHeader(),
    onIdentityRejected: (by, header) => stopIfLost(identities.verifyRejection(by, header)),
    advertisedAddress: advertisedAddress(options),
  });
  cleanup.add(() => transport.close());
  const isMember = identities.isMember.bind(identities);
  const duplicates = new DuplicateNodeDetector({ clock, logger, isMember });
  return { transport, received, identities, stopIfLost, duplicates, advertised: new Map() };
}
