// Writes a node's metrics under etcd's names, so that etcd's alerts and dashboards work unchanged. docs/reference/metrics.md lists them.

import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { Code, type HandlerContext } from "@connectrpc/connect";
import type { NodeStatus } from "../../raft/runtime/status/status.js";
import type { CallObserver } from "../../rpc/calls/route-table.js";
import type { EmbedContext, EmbedMetricsView } from "../../server/embedded-node.js";
import { isForwarded } from "../../server/services/leader/forwarding.js";
import type { PrometheusText } from "../../server/services/monitoring/prometheus-text.js";
import { Histogram } from "../../util/histogram.js";
import type { KvStateMachine } from "../kv/kv-state-machine.js";
import { ETCD_API_VERSION } from "./etcd-maintenance.js";

/** The default buckets of Prometheus, which etcd uses for calls. */
const BOUNDS_MS = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];
/** The names of gRPC's status codes, by number. */
const CODES = Array.from({ length: Code.Unauthenticated + 1 }, (_, code) => Code[code] ?? "OK");
const TYPES: Readonly<Record<DescMethod["methodKind"], string>> = {
  unary: "unary",
  server_streaming: "server_stream",
  client_streaming: "client_stream",
  bidi_streaming: "bidi_stream",
};

export function writeEtcdMetrics(
  page: PrometheusText,
  { node, stateMachine, metrics }: Pick<EmbedContext<KvStateMachine>, "node" | "stateMachine" | "metrics">,
): void {
  const view = metrics();
  writeServer(page.withPrefix("etcd_server_"), node.status(), view);
  writeStorage(page.withPrefix("etcd_"), stateMachine, view);
  writePeers(page.withPrefix("etcd_network_peer_"), view);
}

function writeServer(text: PrometheusText, status: NodeStatus, { node, transport }: EmbedMetricsView): void {
  const { counters } = node;
  text.gauge("id", "The id of this node.", 1, { server_id: status.id.toString(16) });
  text.gauge("version", "The version of etcd whose API is served.", 1, { server_version: ETCD_API_VERSION });
  text.gauge("has_leader", "1 if this node knows a leader.", Number(status.leaderId !== undefined));
  text.gauge("is_leader", "1 if this node is the leader.", Number(status.role === "leader"));
  text.gauge("is_learner", "1 if this node is a learner.", Number(status.role === "learner"));
  text.gauge("proposals_committed_total", "The commit index.", status.commit);
  text.gauge("proposals_applied_total", "The applied index.", status.applied);
  text.gauge("proposals_pending", "Proposals in flight.", status.pendingProposals);
  text.counter("proposals_failed_total", "Proposals that failed.", counters.proposalsFailed);
  text.counter("leader_changes_seen_total", "Leader changes seen by this node.", counters.leaderChanges);
  text.counter(
    "heartbeat_send_failures_total",
    "Heartbeats that were not delivered.",
    transport.lostHeartbeats,
  );
  text.counter("slow_apply_total", "Slow calls of the state machine.", counters.slowApplies);
  text.counter("slow_read_indexes_total", "ReadIndex rounds that timed out.", counters.slowReadRounds);
  text.counter("read_indexes_failed_total", "Linearizable reads that failed.", counters.readsFailed);
}

function writeStorage(text: PrometheusText, machine: KvStateMachine, { node, log }: EmbedMetricsView): void {
  const { fileBytes, usedBytes, commitDuration } = machine;
  text.histogram("disk_wal_fsync_duration_seconds", "Duration of writes to the log.", node.appendDuration);
  text.histogram(
    "disk_backend_commit_duration_seconds",
    "Duration of writes to the store's file.",
    commitDuration,
  );
  text.gauge("mvcc_db_total_size_in_bytes", "Size of the store's file.", fileBytes);
  text.gauge("mvcc_db_total_size_in_use_in_bytes", "Bytes of the store's file that are in use.", usedBytes);
  text.gauge("debugging_mvcc_keys_total", "Keys in the store.", machine.recordCount);
  text.gauge("debugging_mvcc_current_revision", "The store's revision.", machine.revision);
  text.gauge(
    "debugging_mvcc_compact_revision",
    "The revision of the last compaction.",
    machine.compactedRevision,
  );
  if (log.diskFreeBytes === undefined) return;
  // The store has no quota. etcd's alerts compare its size with this value to warn before writes are refused.
  const limit = fileBytes + Math.max(0, log.diskFreeBytes - log.limits.minFreeBytes);
  text.gauge("server_quota_backend_bytes", "The size at which the store's file would fill the disk.", limit);
}

/** etcd writes member ids in hexadecimal. */
function writePeers(text: PrometheusText, { transport }: EmbedMetricsView): void {
  for (const { id, sendRaftMessage, installSnapshot, failures } of transport.peers) {
    const labels = { To: id.toString(16) };
    const failed = Object.values(failures).reduce((sum, count) => sum + count, 0);
    text.histogram("round_trip_time_seconds", "Round trip to this peer.", sendRaftMessage.duration, labels);
    text.counter(
      "sent_bytes_total",
      "Bytes sent to this peer.",
      sendRaftMessage.bytes + installSnapshot.bytes,
      labels,
    );
    text.counter("sent_failures_total", "Failed calls to this peer.", failed, labels);
  }
  for (const { from, sendRaftMessage, installSnapshot } of transport.received) {
    const bytes = sendRaftMessage.bytes + installSnapshot.bytes;
    text.counter("received_bytes_total", "Bytes received from this peer.", bytes, {
      From: from.toString(16),
    });
  }
}

interface MethodCounts {
  started: number;
  received: number;
  sent: number;
  readonly handled: number[];
  readonly duration: Histogram;
}

/** Counts the calls of etcd's API under the names and labels of etcd's gRPC metrics. */
export class EtcdCallMetrics {
  readonly #methods = new Map<DescMethod, MethodCounts>();
  #receivedBytes = 0;
  #sentBytes = 0;

  /** Every method and code starts at 0, as in etcd, because `rate()` would miss the first value of a new series. */
  constructor(services: readonly DescService[]) {
    for (const method of services.flatMap(({ methods }) => methods)) {
      const handled = CODES.map(() => 0);
      this.#methods.set(method, {
        started: 0,
        received: 0,
        sent: 0,
        handled,
        duration: new Histogram(BOUNDS_MS),
      });
    }
  }

  /** A call that a follower forwards is counted only there. */
  readonly observe = (context: HandlerContext): CallObserver | undefined => {
    const counts = this.#methods.get(context.method);
    if (counts === undefined || isForwarded(context)) return undefined;
    const startedMs = performance.now();
    counts.started += 1;
    return {
      received: (bytes) => {
        counts.received += 1;
        this.#receivedBytes += bytes;
      },
      sent: (bytes) => {
        counts.sent += 1;
        this.#sentBytes += bytes;
      },
      ended: (error) => {
        const code = error?.code ?? 0;
        counts.handled[code] = (counts.handled[code] ?? 0) + 1;
        counts.duration.record(performance.now() - startedMs);
      },
    };
  };

  write(page: PrometheusText): void {
    const network = page.withPrefix("etcd_network_client_grpc_");
    network.counter("received_bytes_total", "Bytes of requests from clients.", this.#receivedBytes);
    network.counter("sent_bytes_total", "Bytes of responses to clients.", this.#sentBytes);
    const text = page.withPrefix("grpc_server_");
    for (const [{ name, parent, methodKind }, counts] of this.#methods) {
      const labels = { grpc_method: name, grpc_service: parent.typeName, grpc_type: TYPES[methodKind] };
      text.counter("started_total", "Calls that have started.", counts.started, labels);
      text.counter("msg_received_total", "Request messages.", counts.received, labels);
      text.counter("msg_sent_total", "Response messages.", counts.sent, labels);
      for (const [code, grpc_code] of CODES.entries()) {
        text.counter("handled_total", "Calls that have ended.", counts.handled[code] ?? 0, {
          grpc_code,
          ...labels,
        });
      }
      if (counts.started > 0)
        text.histogram("handling_seconds", "Duration of calls.", counts.duration.view(), labels);
    }
  }
}
