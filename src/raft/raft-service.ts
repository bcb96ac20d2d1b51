// The receiving side of the network for a process with one group.

import type { ConnectError, ConnectRouter } from "@connectrpc/connect";
import { systemClock } from "../util/system-clock.js";
import { givenId } from "./core/input/given-id.js";
import { plainOptions } from "./core/plain-options.js";
import type { NodeId } from "./core/types.js";
import type { Clock, Logger, SnapshotStore } from "./runtime/ports.js";
import { DEFAULT_LOGGER } from "./shared/default-logger.js";
import { type GroupRoutesOptions, groupRoutes } from "./transport/group-calls.js";
import { type HostServiceOptions, hostRoutes } from "./transport/host-service.js";
import type { OpenGroup } from "./transport/peers/open-groups.js";
import { ReceivedMetrics } from "./transport/transport-metrics.js";

/** Options for `raftRoutes`. */
export interface RaftServiceOptions
  extends Omit<HostServiceOptions, "groups" | "onUnknownGroup" | "logger" | "clock">,
    GroupRoutesOptions {
  /** @deprecated It is not used. */
  readonly incarnation?: string | undefined;
  /** Default: problems that need a person become process warnings. */
  readonly logger?: Logger | undefined;
  /** Default: the system's clock. */
  readonly clock?: Clock | undefined;
  /** Stores the snapshots that peers send. */
  readonly snapshots: SnapshotStore;
  /** @deprecated the old name of `verifyPeer` */
  readonly objection?: ((id: NodeId, introduction: string) => string | ConnectError | undefined) | undefined;
}

/** Returns the routes that serve peers. Pass them to `listenHttp2`, which also serves the streams that peers prefer. */
export function raftRoutes(options: RaftServiceOptions): (router: ConnectRouter) => void {
  const {
    inbox,
    snapshots,
    verifyPeer = options.objection,
    logger = DEFAULT_LOGGER,
    clock = systemClock,
  } = options;
  const group: OpenGroup = { id: 0n, inbox, snapshots, tasks: new Set() };
  const groups = { find: (id: bigint) => (id === 0n ? group : undefined) };
  const received = options.received ?? new ReceivedMetrics();
  const common = { ...plainOptions(options), id: givenId(options.id), verifyPeer, received };
  const mounts = [hostRoutes({ ...common, groups, logger, clock }), groupRoutes(common)];
  return (router) => {
    for (const mount of mounts) mount(router);
  };
}
