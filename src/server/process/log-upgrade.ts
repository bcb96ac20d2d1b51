// Enables the newest format of the log once every node of the cluster can read it. Each node has its own file, so the format needs
// no agreement. The wait only keeps the way back open while the cluster is upgraded node by node.

import { Code, ConnectError } from "@connectrpc/connect";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { NEWEST_LOG_FORMAT } from "../../raft/storage/log/records/log-format.js";
import { CLUSTER_HEADER, clusterHeader, FROM_HEADER } from "../../raft/transport/headers.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { Cancel } from "../../util/clock.js";
import type { HostProcess } from "./host-process.js";

type Peer = readonly [id: NodeId, address: string];

const RESPONSE_TIMEOUT_MS = 1_000;
/** The nodes of a new cluster start within moments of each other, while an upgrade may pause for days. */
const FIRST_DELAY_MS = 100;
const MAX_DELAY_MS = 5_000;

export class LogUpgrade {
  #delayMs = FIRST_DELAY_MS;
  /** The node that has prevented the last attempt. It is asked first, so that a long wait costs one call each time. */
  #obstacle: NodeId | undefined;
  #cancel: Cancel | undefined;
  #isStopped = false;

  /** @param nodes returns the addresses of the cluster's nodes, with or without this one */
  constructor(
    private readonly host: Pick<
      HostProcess,
      "options" | "logs" | "network" | "dialer" | "clock" | "logger" | "cleanup"
    >,
    private readonly nodes: () => Iterable<Peer>,
  ) {}

  /** Call this once the groups in the folder are open. */
  start(): void {
    if (this.host.logs.hasNewestFormat) return;
    this.host.cleanup.add(async () => {
      this.#isStopped = true;
      this.#cancel?.();
    });
    this.#attempt();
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
    const peers = [...this.nodes()].filter(([id]) => id !== options.id);
    const obstacle = peers.find(([id]) => id === this.#obstacle);
    if (obstacle !== undefined && !(await this.#supportsFormat(obstacle))) return false;
    const answers = await Promise.all(peers.map((peer) => this.#supportsFormat(peer)));
    this.#obstacle = peers[answers.indexOf(false)]?.[0];
    return this.#obstacle === undefined;
  }

  async #supportsFormat([id, address]: Peer): Promise<boolean> {
    try {
      const transport = this.host.dialer.dial(address);
      const metrics = await callUnary(
        transport,
        RaftMetricsService.method.metrics,
        {},
        { timeoutMs: RESPONSE_TIMEOUT_MS },
      );
      return metrics.id === id && metrics.logFormat >= NEWEST_LOG_FORMAT;
    } catch (error) {
      // A member without this service is another implementation of Raft, which is not upgraded with the others. But a proxy
      // responds in the same way for a member that is stopped.
      return ConnectError.from(error).code === Code.Unimplemented && (await this.#acceptsHeartbeat(address));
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
