// Enables the newest format of the log once every node of the cluster can read it. Each node has its own file, so the format needs
// no agreement. The wait only keeps the way back open while the cluster is upgraded node by node.

import { Code, ConnectError } from "@connectrpc/connect";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { FOREIGN_MEMBER } from "../../raft/runtime/receipts/keyed-writes.js";
import type { GroupLogs } from "../../raft/storage/group-logs.js";
import { NEWEST_LOG_FORMAT } from "../../raft/storage/log/records/log-format.js";
import { CLUSTER_HEADER, clusterHeader, FROM_HEADER } from "../../raft/transport/headers.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { Cleanup } from "../../util/cleanup.js";
import type { Cancel, Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import type { HostNetwork } from "./peers/host-network.js";

interface UpgradeHost {
  readonly options: { readonly id: NodeId; readonly clusterId: string };
  readonly logs: GroupLogs;
  readonly network: Pick<HostNetwork, "identities">;
  readonly dialer: PeerDialer;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly cleanup: Cleanup;
}

type Peer = readonly [id: NodeId, address: string];

const RESPONSE_TIMEOUT_MS = 1_000;
/** The nodes of a new cluster start within moments of each other, while an upgrade may pause for days. */
const FIRST_DELAY_MS = 100;
const MAX_DELAY_MS = 5_000;

export class LogUpgrade {
  /** Whether version 0.14.0 could open the file when this process started, and so may have been the last to run on it. */
  readonly hadOlderFormat: boolean;
  #delayMs = FIRST_DELAY_MS;
  /** The node that has prevented the last attempt. It is asked first, so that a long wait costs one call each time. */
  #obstacle: NodeId | undefined;
  #cancel: Cancel | undefined;
  #isStopped = false;
  #nodes: (() => Iterable<Peer>) | undefined;

  constructor(private readonly host: UpgradeHost) {
    this.hadOlderFormat = !host.logs.hasNewestFormat;
  }

  /**
   * Call this once the groups in the folder are open.
   * @param nodes returns the addresses of the cluster's nodes, with or without this one
   */
  start(nodes: () => Iterable<Peer>): void {
    this.#nodes = nodes;
    if (this.host.logs.hasNewestFormat) return;
    this.host.cleanup.add(async () => {
      this.#isStopped = true;
      this.#cancel?.();
    });
    this.#attempt();
  }

  /**
   * Returns why a group with these members must not take its first idempotency key, which enables the format on all of them. Once
   * the format is enabled here, a node that does not respond is taken to support it still.
   */
  async findObstacleToKeys(members: Iterable<Peer>): Promise<string | undefined> {
    const { logs, options } = this.host;
    const isEnabled = logs.hasNewestFormat;
    if (!isEnabled && this.#nodes === undefined) return `node ${options.id} is still starting`;
    const group = new Map(members);
    const peers = new Map([...(isEnabled ? [] : (this.#nodes?.() ?? [])), ...group]);
    peers.delete(options.id);
    const obstacles = [...peers].map(async ([id, address]) => {
      const support = await this.#supportOf([id, address]);
      if (support === "older") return `node ${id} runs an older version, so upgrade every node first`;
      if (support === "foreign" && group.has(id)) return `node ${id} ${FOREIGN_MEMBER}`;
      if (support !== "silent" || isEnabled) return undefined;
      return `node ${id} does not respond, and may run an older version, so start it or remove it from the cluster`;
    });
    return (await Promise.all(obstacles)).find((obstacle) => obstacle !== undefined);
  }

  readonly #attempt = (): void => {
    // The log reports a failed write by itself.
    this.#enableIfSupported().catch(() => {});
  };

  async #enableIfSupported(): Promise<void> {
    const { logs, logger, clock } = this.host;
    const isSupported = await this.#isSupportedByAll();
    if (this.#isStopped) return;
    if (isSupported) {
      await logs.enableNewestFormat();
      logger.info({}, "all nodes support a newer format of the log: it is enabled");
    } else {
      this.#cancel = clock.after(this.#delayMs, this.#attempt);
      this.#delayMs = Math.min(2 * this.#delayMs, MAX_DELAY_MS);
    }
  }

  async #isSupportedByAll(): Promise<boolean> {
    const { options, network } = this.host;
    // A node that waits to be added does not know its cluster yet.
    if (!network.identities.isMember(options.id)) return false;
    const peers = [...(this.#nodes?.() ?? [])].filter(([id]) => id !== options.id);
    const obstacle = peers.find(([id]) => id === this.#obstacle);
    if (obstacle !== undefined && !(await this.#supportsFormat(obstacle))) return false;
    const answers = await Promise.all(peers.map((peer) => this.#supportsFormat(peer)));
    this.#obstacle = peers[answers.indexOf(false)]?.[0];
    return this.#obstacle === undefined;
  }

  async #supportsFormat(peer: Peer): Promise<boolean> {
    const support = await this.#supportOf(peer);
    return support === "current" || support === "foreign";
  }

  async #supportOf([id, address]: Peer): Promise<"current" | "older" | "foreign" | "silent"> {
    try {
      const transport = this.host.dialer.dial(address);
      const metrics = await callUnary(
        transport,
        RaftMetricsService.method.metrics,
        {},
        { timeoutMs: RESPONSE_TIMEOUT_MS },
      );
      if (metrics.id !== id) return "silent";
      return metrics.logFormat >= NEWEST_LOG_FORMAT ? "current" : "older";
    } catch (error) {
      // A member without this service is another implementation of Raft, which is not upgraded with the others. But a proxy
      // responds in the same way for a member that is stopped.
      const isUnserved = ConnectError.from(error).code === Code.Unimplemented;
      return isUnserved && (await this.#acceptsHeartbeat(address)) ? "foreign" : "silent";
    }
  }

  async #acceptsHeartbeat(address: string): Promise<boolean> {
    const { options, dialer } = this.host;
    const headers = { [CLUSTER_HEADER]: clusterHeader(options.clusterId), [FROM_HEADER]: `${options.id}` };
    const { sendRaftMessage } = PlacementCenterService.method;
    try {
      await callUnary(dialer.dial(address), sendRaftMessage, {}, { headers, timeoutMs: RESPONSE_TIMEOUT_MS });
      return true;
    } catch {
      return false;
    }
  }
}
