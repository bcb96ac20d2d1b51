// The peer network of a process. All groups share one transport and one record of data folder identities.

import type { SecureClientSessionOptions } from "node:http2";
import type { NodeId } from "../../../raft/core/types.js";
import type { Clock, Logger } from "../../../raft/runtime/ports.js";
import { createHostTransport, type HostTransport } from "../../../raft/transport/host-transport.js";
import { ReceivedMetrics } from "../../../raft/transport/transport-metrics.js";
import type { Cleanup } from "../../../util/cleanup.js";
import { advertisedAddress } from "../addresses.js";
import { logFolder } from "../host-folder.js";
import type { ListeningOptions } from "../host-options.js";
import { DuplicateNodeDetector } from "./duplicate-node-detector.js";
import { HostIdentities } from "./host-identities.js";

export interface HostNetwork {
  readonly transport: HostTransport;
  readonly received: ReceivedMetrics;
  readonly identities: HostIdentities;
  readonly duplicates: DuplicateNodeDetector;
  /** The address that each member has named in its latest request. */
  readonly advertised: Map<NodeId, { readonly address: string; readonly atMs: number }>;
}

export interface HostNetworkOptions {
  readonly options: ListeningOptions;
  readonly incarnation: string;
  /** Whether the folder contains group 0, open or not. */
  readonly hasGroup0: boolean;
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
  hasGroup0,
  ...common
}: HostNetworkOptions): Promise<HostNetwork> {
  const { clock, logger } = common;
  const { id, clusterId, dataDir, electionTimeoutMs, transportLimits: limits } = options;
  const dir = logFolder(dataDir);
  const identities = await HostIdentities.open({ dir, self: id, hasGroup0, clock, logger });
  cleanup.add(() => identities.close());
  const received = new ReceivedMetrics();
  const transport = createHostTransport({
    ...common,
    id,
    clusterId,
    limits,
    electionTimeoutMs,
    received,
    identityHeader: () => identities.identityHeader(),
    advertisedAddress: advertisedAddress(options),
  });
  cleanup.add(() => transport.close());
  const isMember = identities.isMember.bind(identities);
  const duplicates = new DuplicateNodeDetector({ clock, logger, isMember });
  return { transport, received, identities, duplicates, advertised: new Map() };
}
