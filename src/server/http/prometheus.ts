// Renders the metrics of an embedded node for Prometheus. Metrics that etcd also has use etcd's names with a different prefix.
// docs/reference/metrics.md lists them all.

import { differs } from "../../raft/runtime/comparison/standing.js";
import type { NodeMetricsView } from "../../raft/runtime/metrics.js";
import type { SpaceState } from "../../raft/runtime/ports/log.js";
import type { NodeStatus, Stuck } from "../../raft/runtime/status/status.js";
import type { LogFileStats } from "../../raft/storage/log/log-file.js";
import type { PeerMetricsView, ReceivedMetricsView } from "../../raft/transport/transport-metrics.js";
import type { DialledRpcView } from "../../rpc/dialing/http2-dialer.js";
import type { MemoryBudget } from "../../rpc/memory/memory-budget.js";
import type { EmbedMetricsView } from "../embedded-node.js";
import type { OpenFilesView } from "../monitoring/open-files.js";
import type { CertificateExpiry } from "../security/expiry.js";
import { PrometheusText } from "../services/monitoring/prometheus-text.js";

export const METRICS_PREFIX = "raftnode_";
/** Computed once, because the system clock can be adjusted and a changed start time would look like a restart. */
const START_SECONDS = performance.timeOrigin / 1_000;

export interface PrometheusInput {
  /** Absent in a process with many groups, where `metrics` holds their sums. */
  readonly status?: NodeStatus | undefined;
  readonly metrics: Omit<EmbedMetricsView, "log"> & {
    readonly log: LogFileStats & { readonly entries?: number };
  };
  /** The log size above which new commands are rejected. */
  readonly quotaBytes: number;
  readonly version: string;
  /** Writes the application's own metrics. */
  readonly more?: ((text: PrometheusText) => void) | undefined;
}

export const STUCK_CAUSES: readonly Stuck["cause"][] = ["impaired", "unconfirmed", "notApplying"];

/** Returns the response body for a scrape. */
export function prometheusText({ status, metrics, quotaBytes, version, more }: PrometheusInput): string {
  const text = new PrometheusText(METRICS_PREFIX);
  text.gauge("build_info", "The version of the package and of Node.js.", 1, {
    version,
    node: process.version,
  });
  writeServer(text, status, metrics.node);
  text.gauge("server_quota_backend_bytes", "Quota of the data in the log.", quotaBytes);
  writeDisk(text, metrics.node, metrics.log);
  for (const peer of metrics.transport.peers) writePeer(text, peer);
  for (const received of metrics.transport.received) writeReceived(text, received);
  for (const forwarded of metrics.forwarded) writeForwarded(text, forwarded);
  text.gauge(
    "network_active_peers",
    "Peers with an open connection.",
    metrics.transport.peers.filter(({ connected }) => connected).length,
  );
  text.counter(
    "server_heartbeat_send_failures_total",
    "Heartbeats that could not be delivered.",
    metrics.transport.lostHeartbeats,
  );
  for (const [code, count] of Object.entries(metrics.transport.rejectedRequests)) {
    text.counter("network_refused_requests_total", "Requests from peers that were rejected.", count, {
      code,
    });
  }
  text.histogram(
    "process_event_loop_delay_seconds",
    "Delay of the event loop: how late a timer fires.",
    metrics.eventLoopDelay,
  );
  if (metrics.certificates !== undefined) writeCertificates(text, metrics.certificates);
  writeProcess(text, metrics.openFiles);
  more?.(text);
  return text.toString();
}

function writeServer(
  text: PrometheusText,
  status: NodeStatus | undefined,
  { counters, receipts, keptResults, ...durations }: NodeMetricsView,
): void {
  if (status !== undefined) writeStatus(text, status);
  text.counter(
    "server_leader_changes_seen_total",
    "Leader changes seen by this node.",
    counters.leaderChanges,
  );
  text.counter("server_entries_applied_total", "Log entries applied by this node.", counters.entriesApplied);
  text.counter(
    "server_proposals_failed_total",
    "Proposals of this node that failed.",
    counters.proposalsFailed,
  );
  text.counter(
    "server_proposals_refused_total",
    "Commands that this node refused because of overload.",
    counters.proposalsRefused,
  );
  text.counter(
    "server_proposals_repeated_total",
    "Writes whose idempotency key had a receipt, and that were not applied again.",
    counters.proposalsRepeated,
  );
  text.gauge("server_receipts", "Idempotency keys of write that this node remembers.", receipts);
  text.gauge(
    "server_receipt_results",
    "Idempotency keys of write whose result this node still has.",
    keptResults,
  );
  text.counter("server_slow_apply_total", "Slow calls of the state machine's apply.", counters.slowApplies);
  text.counter("server_slow_appends_total", "Slow writes to the log.", counters.slowAppends);
  text.counter("server_read_indexes_total", "Linearizable reads served by this node.", counters.readsServed);
  text.counter("server_read_indexes_failed_total", "Linearizable reads that failed.", counters.readsFailed);
  text.counter("server_read_rounds_total", "ReadIndex rounds that were started.", counters.readRounds);
  text.counter(
    "server_slow_read_indexes_total",
    "ReadIndex rounds without a response for an election timeout.",
    counters.slowReadRounds,
  );
  text.counter(
    "server_reads_without_round_total",
    "Reads served without a ReadIndex round, by lease or with staleness allowed.",
    counters.readsWithoutRound,
  );
  text.counter("server_stalls_total", "Stalls of the event loop.", counters.stalls);
  text.counter(
    "server_inbox_rejections_total",
    "Batches of messages from peers rejected because the inbox was full.",
    counters.inboxRejections,
  );
  text.counter(
    "server_membership_changes_total",
    "Membership changes applied by this node.",
    counters.membershipChanges,
  );
  text.histogram(
    "server_proposal_duration_seconds",
    "Duration of proposals, until they are applied.",
    durations.proposalDuration,
  );
  text.histogram(
    "server_apply_duration_seconds",
    "Duration of calls of the state machine's apply.",
    durations.applyDuration,
  );
  text.histogram("server_read_duration_seconds", "Duration of linearizable reads.", durations.readDuration);
}

function writeStatus(text: PrometheusText, status: NodeStatus): void {
  text.gauge("server_has_leader", "1 if this node knows a leader.", Number(status.leaderId !== undefined));
  text.gauge("server_is_leader", "1 if this node leads.", Number(status.role === "leader"));
  text.gauge("server_is_learner", "1 if this node is a learner.", Number(status.role === "learner"));
  text.gauge(
    "server_impaired",
    "1 while this node cannot serve: its state machine or disk hangs, or its state is lost or has diverged.",
    Number(status.impairment !== undefined),
  );
  for (const cause of STUCK_CAUSES) {
    const value = Number(status.stuck?.cause === cause);
    text.gauge("server_stuck", "1 while this node makes no progress, by cause.", value, { cause });
  }
  text.gauge(
    "server_diverged",
    "1 while the state of this node differs from that of another replica.",
    Number(differs(status.agreement)),
  );
  writeHealth(text, status.state === "running", status.space);
  text.gauge("server_term", "The current term.", status.term);
  // These are gauges, as in etcd: after a restart they resume from the values on disk.
  text.gauge("server_proposals_committed_total", "The commit index of this node.", status.commit);
  text.gauge("server_proposals_applied_total", "The applied index of this node.", status.applied);
  text.gauge("server_proposals_pending", "Proposals in flight on this node.", status.pendingProposals);
  text.gauge("server_reads_pending", "Linearizable reads in flight.", status.pendingReads);
}

/** Writes the health gauges of a node, or of a process with many groups. */
export function writeHealth(text: PrometheusText, isRunning: boolean, space: SpaceState): void {
  text.gauge(
    "server_running",
    "1 while this node runs, 0 once it has failed or is stopping.",
    isRunning ? 1 : 0,
  );
  const help = "1 while this node is out of space for its log: as the leader it refuses new commands.";
  text.gauge("server_out_of_space", help, space === "ok" ? 0 : 1);
}

function writeDisk(
  text: PrometheusText,
  { counters, appendDuration }: NodeMetricsView,
  log: PrometheusInput["metrics"]["log"],
): void {
  text.histogram(
    "disk_wal_fsync_duration_seconds",
    "Duration of writes to the log, fsync included.",
    appendDuration,
  );
  text.gauge("disk_log_total_size_bytes", "Size of the log file.", log.fileBytes);
  text.gauge("disk_log_in_use_size_bytes", "Bytes of the log file that are in use.", log.usedBytes);
  text.gauge(
    "disk_log_free_size_bytes",
    "Bytes of the log file that are free for later writes.",
    log.freeBytes,
  );
  text.gauge(
    "disk_log_quota_size_bytes",
    "Bytes in use above which new commands are refused.",
    log.limits.quotaBytes,
  );
  text.counter(
    "disk_log_file_compactions_total",
    "Compactions of the log file, which return free pages to the file system.",
    log.fileCompactions,
  );
  if (log.diskFreeBytes !== undefined) {
    text.gauge("disk_free_size_bytes", "Free bytes in the file system of the log.", log.diskFreeBytes);
  }
  text.gauge(
    "disk_min_free_size_bytes",
    "Free bytes below which new commands are refused.",
    log.limits.minFreeBytes,
  );
  if (log.entries !== undefined) text.gauge("disk_log_entries", "Entries in the log.", log.entries);
  text.counter("disk_log_batches_total", "Batches written to the log, one fsync each.", log.batches);
  text.counter(
    "server_state_comparisons_total",
    "Comparisons of states that this node took part in.",
    counters.comparisons,
  );
  text.counter(
    "server_state_divergences_total",
    "Times that the state of this node was found to differ from that of the majority.",
    counters.divergences,
  );
  text.counter("snap_created_total", "Snapshots created by this node.", counters.snapshotsCreated);
  text.counter(
    "snap_failures_total",
    "Snapshots that this node failed to create.",
    counters.snapshotFailures,
  );
  text.counter("snap_installed_total", "Snapshots installed from a leader.", counters.snapshotsInstalled);
  text.counter(
    "snap_log_compactions_total",
    "Compactions of the log, which remove entries.",
    counters.compactions,
  );
}

function writePeer(text: PrometheusText, peer: PeerMetricsView): void {
  const labels = { To: `${peer.id}` };
  const { sendRaftMessage, installSnapshot } = peer;
  text.histogram(
    "network_peer_round_trip_time_seconds",
    "Round trip of SendRaftMessage calls to this peer.",
    sendRaftMessage.duration,
    labels,
  );
  text.counter(
    "network_peer_sent_bytes_total",
    "Bytes of Raft messages sent to this peer.",
    sendRaftMessage.bytes,
    labels,
  );
  text.counter(
    "network_peer_sent_messages_total",
    "Raft messages delivered to this peer.",
    sendRaftMessage.messages,
    labels,
  );
  text.gauge("network_peer_queued_bytes", "Bytes queued for this peer.", peer.queuedBytes, labels);
  text.counter(
    "network_peer_dropped_messages_total",
    "Messages to this peer that were dropped.",
    peer.droppedMessages,
    labels,
  );
  for (const [reason, count] of Object.entries(peer.failures)) {
    text.counter(
      "network_peer_sent_failures_total",
      "Failed calls to this peer, by class of failure.",
      count,
      {
        ...labels,
        reason,
      },
    );
  }
  text.gauge(
    "network_snapshot_send_inflights_total",
    "Snapshots being sent to this peer.",
    installSnapshot.inFlight,
    labels,
  );
  text.counter(
    "network_snapshot_sent_bytes_total",
    "Bytes of snapshots sent to this peer.",
    installSnapshot.bytes,
    labels,
  );
  const failed = Object.values(installSnapshot.failures).reduce((sum, count) => sum + count, 0);
  text.counter(
    "network_snapshot_send_success_total",
    "Snapshots delivered to this peer.",
    installSnapshot.calls - failed,
    labels,
  );
  text.counter(
    "network_snapshot_send_failures_total",
    "Snapshots that could not be delivered to this peer.",
    failed,
    labels,
  );
}

function writeReceived(
  text: PrometheusText,
  { from, sendRaftMessage, installSnapshot }: ReceivedMetricsView,
): void {
  const labels = { From: `${from}` };
  text.counter(
    "network_peer_received_bytes_total",
    "Bytes of Raft messages received from this peer.",
    sendRaftMessage.bytes,
    labels,
  );
  const refused = Object.values(sendRaftMessage.refusals).reduce((sum, count) => sum + count, 0);
  text.counter(
    "network_peer_received_failures_total",
    "SendRaftMessage calls of this peer that were rejected.",
    refused,
    labels,
  );
  text.gauge(
    "network_snapshot_receive_inflights_total",
    "Snapshots being received from this peer.",
    installSnapshot.inFlight,
    labels,
  );
  text.counter(
    "network_snapshot_received_bytes_total",
    "Bytes of snapshots received from this peer.",
    installSnapshot.bytes,
    labels,
  );
}

/** Writes the number of calls that the memory limit has cancelled, and of those that wait for memory. */
export function writeEvictions(text: PrometheusText, { evictions, waitingCalls }: MemoryBudget): void {
  text.gauge("rpc_waiting_for_memory", "Calls that wait for memory for their responses.", waitingCalls);
  for (const [share, count] of evictions) {
    text.counter("rpc_evictions_total", "Calls that were cancelled to stay within the memory limit.", count, {
      share,
    });
  }
}

function writeCertificates(text: PrometheusText, { certificateMs, authorityMs }: CertificateExpiry): void {
  const name = "tls_certificate_expiry_timestamp_seconds";
  const help = "When the first certificate of the file expires, in seconds since the epoch.";
  text.gauge(name, help, certificateMs / 1_000, { file: "certificate" });
  if (authorityMs !== undefined) text.gauge(name, help, authorityMs / 1_000, { file: "authorities" });
}

function writeForwarded(
  text: PrometheusText,
  { address, rpc, calls, failures, inFlight, duration }: DialledRpcView,
): void {
  const labels = { To: address, rpc };
  text.counter("network_forwarded_calls_total", "Calls forwarded to another node.", calls, labels);
  for (const [reason, count] of Object.entries(failures)) {
    text.counter(
      "network_forwarded_failures_total",
      "Forwarded calls that failed, by class of failure.",
      count,
      {
        ...labels,
        reason,
      },
    );
  }
  text.gauge("network_forwarded_inflights_total", "Forwarded calls in flight.", inFlight, labels);
  text.histogram("network_forwarded_duration_seconds", "Duration of forwarded calls.", duration, labels);
}

/** Writes the process metrics under the standard names of Prometheus clients. */
function writeProcess(text: PrometheusText, openFiles: OpenFilesView | undefined): void {
  const { user, system } = process.cpuUsage();
  const { rss, heapUsed, external } = process.memoryUsage();
  text.raw("process_cpu_seconds_total", "counter", "User and system CPU time.", (user + system) / 1e6);
  text.raw("process_resident_memory_bytes", "gauge", "Resident memory of the process.", rss);
  text.raw(
    "process_start_time_seconds",
    "gauge",
    "Start time of the process, in seconds since the epoch.",
    START_SECONDS,
  );
  if (openFiles !== undefined) {
    text.raw("process_open_fds", "gauge", "Open file descriptors, connections included.", openFiles.open);
    if (openFiles.max !== undefined) {
      text.raw("process_max_fds", "gauge", "Limit of open file descriptors.", openFiles.max);
    }
  }
  text.raw("nodejs_heap_size_used_bytes", "gauge", "Used part of the JavaScript heap.", heapUsed);
  text.raw("nodejs_external_memory_bytes", "gauge", "Memory outside of the JavaScript heap.", external);
}
