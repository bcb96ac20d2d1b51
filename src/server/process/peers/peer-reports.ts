// The clocks and formats of the other processes. Every group that uses the time asks for them before its first command and regularly
// afterwards, so the groups share the responses.

import type { MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import type { MemberReport } from "../../../protocol/machine-version.js";
import type { NodeId } from "../../../raft/core/types.js";
import type { PeerLiveness } from "../../../raft/runtime/ports/transport.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import type { Clock } from "../../../util/clock.js";
import { memberMetrics } from "../../services/query-peer.js";

const RESPONSE_TIMEOUT_MS = 1_000;
/** Commands wait for the response. A process that seems lost is still asked, because it may have just started. */
const LOST_TIMEOUT_MS = 200;
/** Too short for a process to be replaced by an older version. */
const VALID_MS = 500;

export interface PeerReport extends MemberReport {
  /** The newest format of entries that its version of raft-node reads. */
  readonly entryFormat: number;
}

interface Response {
  readonly report: PeerReport;
  readonly receivedMs: number;
}

export class PeerReports {
  readonly #responses = new Map<NodeId, Response>();
  readonly #queries = new Map<NodeId, Promise<PeerReport | undefined>>();

  constructor(
    private readonly dialer: PeerDialer,
    private readonly liveness: Pick<PeerLiveness, "isAlive">,
    private readonly clock: Pick<Clock, "nowMs">,
  ) {}

  /**
   * Resolves with undefined if the process does not respond.
   * @param seemsAlive only a process with many groups watches its peers, and so knows that by itself
   */
  async of(
    id: NodeId,
    address: string | undefined,
    seemsAlive = this.liveness.isAlive(id),
  ): Promise<PeerReport | undefined> {
    const { report, receivedMs = 0 } = this.#responses.get(id) ?? {};
    const ageMs = this.clock.nowMs() - receivedMs;
    if (report !== undefined && ageMs < VALID_MS)
      return { ...report, wallClockMs: report.wallClockMs + ageMs };
    if (address === undefined) return undefined;
    const query =
      this.#queries.get(id) ?? this.#query(id, address, seemsAlive ? RESPONSE_TIMEOUT_MS : LOST_TIMEOUT_MS);
    this.#queries.set(id, query);
    return query;
  }

  /** Returns the last response of a process, however old. */
  lastOf(id: NodeId): PeerReport | undefined {
    return this.#responses.get(id)?.report;
  }

  async #query(id: NodeId, address: string, timeoutMs: number): Promise<PeerReport | undefined> {
    const metrics = await memberMetrics(this.dialer, id, address, timeoutMs);
    const report = metrics && memberReport(metrics);
    this.#queries.delete(id);
    if (report !== undefined) this.#responses.set(id, { report, receivedMs: this.clock.nowMs() });
    return report;
  }
}

export function memberReport({ nowMs, typedMachineFormat, entryFormat }: MetricsResponse): PeerReport {
  return { wallClockMs: Number(nowMs), format: Math.max(typedMachineFormat, 1), entryFormat };
}
