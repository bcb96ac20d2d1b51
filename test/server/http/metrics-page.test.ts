// The source of each value on `/metrics`, on `/status` and in RaftMetricsService.Metrics. All numbers differ, so that a missing
// or mixed-up value shows.

import { createClient, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { NodeMetrics } from "../../../src/raft/runtime/metrics.js";
import type { NodeRole, NodeStatus } from "../../../src/raft/runtime/status/status.js";
import { ReceivedMetrics } from "../../../src/raft/transport/transport-metrics.js";
import { RpcMetrics } from "../../../src/rpc/dialing/rpc-metrics.js";
import { type PrometheusInput, prometheusText } from "../../../src/server/http/prometheus.js";
import { usageOf } from "../../../src/server/monitoring/node-usage.js";
import type { CertificateExpiry } from "../../../src/server/security/expiry.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { metricsRoutes } from "../../../src/server/services/monitoring/metrics-service.js";
import { statusPage } from "../../../src/server/services/monitoring/operator-pages.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { nodeStatus } from "../../support/node-status.js";

const rpc = () => ({ ...new RpcMetrics(new ManualClock()).view(), failures: { refused: 0 } });
const durations = () => new NodeMetrics().view().readDuration;

function metrics(): PrometheusInput["metrics"] {
  const received = new ReceivedMetrics();
  received.from(3n);
  return {
    node: new NodeMetrics().view(),
    transport: {
      peers: [
        {
          id: 2n,
          address: "peer",
          connected: true,
          sendingSnapshot: false,
          lastError: undefined,
          queued: 0,
          queuedBytes: 0,
          inFlight: 0,
          droppedMessages: 0,
          lostHeartbeats: 0,
          sendRaftMessage: rpc(),
          installSnapshot: rpc(),
          failures: { killed: 0 },
        },
      ],
      ...received.view(),
      lostHeartbeats: 0,
      rejectedRequests: { unavailable: 0 },
    },
    forwarded: [{ address: "leader", rpc: "Write", ...rpc() }],
    log: {
      fileBytes: 0,
      usedBytes: 0,
      freeBytes: 0,
      batches: 0,
      changes: 0,
      garbageKeys: 0,
      fileCompactions: 0,
      space: "ok",
      diskFreeBytes: 0,
      entries: 0,
      limits: { quotaBytes: 0, minFreeBytes: 0, reserveBytes: 0 },
    },
    eventLoopDelay: durations(),
    openFiles: { open: 0, max: 0 },
    certificates: { certificateMs: 0, authorityMs: 0 },
  };
}

/** Replaces each 0 with a unique number and records its path. */
function number(value: object, path: string, places: Map<string, string>): void {
  for (const [key, each] of Object.entries(value)) {
    const place = path === "" ? key : `${path}.${key}`;
    if (each === 0 || each === 0n) {
      const figure = 1_001_000 + 1_000 * places.size;
      places.set(`${figure}`, place);
      Reflect.set(value, key, each === 0 ? figure : BigInt(figure));
    } else if (typeof each === "object" && each !== null && key !== "counts" && key !== "boundsMs") {
      number(each, place, places);
    }
  }
}

test("every metric comes from the right field", () => {
  const places = new Map<string, string>();
  const input = { status: structuredClone(nodeStatus()), metrics: structuredClone(metrics()) };
  number(input, "", places);
  const text = prometheusText({ ...input, quotaBytes: 7, version: "1" });
  const lines = text.split("\n").flatMap((line) => {
    const [, name = "", figure = ""] = /^(\w+)\S* (\d+)$/.exec(line) ?? [];
    // Durations are shown in seconds.
    const place = places.get(figure) ?? places.get(`${figure}000`);
    return place === undefined ? [] : `${name.replace("raftnode_", "")} = ${place}`;
  });
  expect(lines).toMatchInlineSnapshot(`
    [
      "server_term = status.term",
      "server_proposals_committed_total = status.commit",
      "server_proposals_applied_total = status.applied",
      "server_proposals_pending = status.pendingProposals",
      "server_reads_pending = status.pendingReads",
      "server_leader_changes_seen_total = metrics.node.counters.leaderChanges",
      "server_entries_applied_total = metrics.node.counters.entriesApplied",
      "server_proposals_failed_total = metrics.node.counters.proposalsFailed",
      "server_proposals_refused_total = metrics.node.counters.proposalsRefused",
      "server_proposals_repeated_total = metrics.node.counters.proposalsRepeated",
      "server_receipts = metrics.node.receipts",
      "server_receipt_results = metrics.node.keptResults",
      "server_slow_apply_total = metrics.node.counters.slowApplies",
      "server_slow_appends_total = metrics.node.counters.slowAppends",
      "server_read_indexes_total = metrics.node.counters.readsServed",
      "server_read_indexes_failed_total = metrics.node.counters.readsFailed",
      "server_read_rounds_total = metrics.node.counters.readRounds",
      "server_slow_read_indexes_total = metrics.node.counters.slowReadRounds",
      "server_reads_without_round_total = metrics.node.counters.readsWithoutRound",
      "server_stalls_total = metrics.node.counters.stalls",
      "server_inbox_rejections_total = metrics.node.counters.inboxRejections",
      "server_membership_changes_total = metrics.node.counters.membershipChanges",
      "server_proposal_duration_seconds_bucket = metrics.node.proposalDuration.count",
      "server_proposal_duration_seconds_sum = metrics.node.proposalDuration.sumMs",
      "server_proposal_duration_seconds_count = metrics.node.proposalDuration.count",
      "server_apply_duration_seconds_bucket = metrics.node.applyDuration.count",
      "server_apply_duration_seconds_sum = metrics.node.applyDuration.sumMs",
      "server_apply_duration_seconds_count = metrics.node.applyDuration.count",
      "server_read_duration_seconds_bucket = metrics.node.readDuration.count",
      "server_read_duration_seconds_sum = metrics.node.readDuration.sumMs",
      "server_read_duration_seconds_count = metrics.node.readDuration.count",
      "disk_wal_fsync_duration_seconds_bucket = metrics.node.appendDuration.count",
      "disk_wal_fsync_duration_seconds_sum = metrics.node.appendDuration.sumMs",
      "disk_wal_fsync_duration_seconds_count = metrics.node.appendDuration.count",
      "disk_log_total_size_bytes = metrics.log.fileBytes",
      "disk_log_in_use_size_bytes = metrics.log.usedBytes",
      "disk_log_free_size_bytes = metrics.log.freeBytes",
      "disk_log_quota_size_bytes = metrics.log.limits.quotaBytes",
      "disk_log_file_compactions_total = metrics.log.fileCompactions",
      "disk_free_size_bytes = metrics.log.diskFreeBytes",
      "disk_min_free_size_bytes = metrics.log.limits.minFreeBytes",
      "disk_log_entries = metrics.log.entries",
      "disk_log_batches_total = metrics.log.batches",
      "server_state_comparisons_total = metrics.node.counters.comparisons",
      "server_state_divergences_total = metrics.node.counters.divergences",
      "snap_created_total = metrics.node.counters.snapshotsCreated",
      "snap_failures_total = metrics.node.counters.snapshotFailures",
      "snap_installed_total = metrics.node.counters.snapshotsInstalled",
      "snap_log_compactions_total = metrics.node.counters.compactions",
      "network_peer_round_trip_time_seconds_bucket = metrics.transport.peers.0.sendRaftMessage.duration.count",
      "network_peer_round_trip_time_seconds_sum = metrics.transport.peers.0.sendRaftMessage.duration.sumMs",
      "network_peer_round_trip_time_seconds_count = metrics.transport.peers.0.sendRaftMessage.duration.count",
      "network_peer_sent_bytes_total = metrics.transport.peers.0.sendRaftMessage.bytes",
      "network_peer_sent_messages_total = metrics.transport.peers.0.sendRaftMessage.messages",
      "network_peer_queued_bytes = metrics.transport.peers.0.queuedBytes",
      "network_peer_dropped_messages_total = metrics.transport.peers.0.droppedMessages",
      "network_peer_sent_failures_total = metrics.transport.peers.0.failures.killed",
      "network_snapshot_send_inflights_total = metrics.transport.peers.0.installSnapshot.inFlight",
      "network_snapshot_sent_bytes_total = metrics.transport.peers.0.installSnapshot.bytes",
      "network_snapshot_send_failures_total = metrics.transport.peers.0.installSnapshot.failures.refused",
      "network_peer_received_bytes_total = metrics.transport.received.0.sendRaftMessage.bytes",
      "network_snapshot_receive_inflights_total = metrics.transport.received.0.installSnapshot.inFlight",
      "network_snapshot_received_bytes_total = metrics.transport.received.0.installSnapshot.bytes",
      "network_forwarded_calls_total = metrics.forwarded.0.calls",
      "network_forwarded_failures_total = metrics.forwarded.0.failures.refused",
      "network_forwarded_inflights_total = metrics.forwarded.0.inFlight",
      "network_forwarded_duration_seconds_bucket = metrics.forwarded.0.duration.count",
      "network_forwarded_duration_seconds_sum = metrics.forwarded.0.duration.sumMs",
      "network_forwarded_duration_seconds_count = metrics.forwarded.0.duration.count",
      "server_heartbeat_send_failures_total = metrics.transport.lostHeartbeats",
      "network_refused_requests_total = metrics.transport.rejectedRequests.unavailable",
      "process_event_loop_delay_seconds_bucket = metrics.eventLoopDelay.count",
      "process_event_loop_delay_seconds_sum = metrics.eventLoopDelay.sumMs",
      "process_event_loop_delay_seconds_count = metrics.eventLoopDelay.count",
      "tls_certificate_expiry_timestamp_seconds = metrics.certificates.certificateMs",
      "tls_certificate_expiry_timestamp_seconds = metrics.certificates.authorityMs",
      "process_open_fds = metrics.openFiles.open",
      "process_max_fds = metrics.openFiles.max",
    ]
  `);
});

/** Returns a page's samples without the `raftnode_` prefix. */
function samplesOf(text: string): readonly string[] {
  return text
    .split("\n")
    .flatMap((line) => (line.startsWith("raftnode_") ? line.slice("raftnode_".length) : []));
}

test("sums and flags are correct for every peer and every state", () => {
  const given = metrics();
  const [peer] = given.transport.peers;
  const [from] = given.transport.received;
  if (peer === undefined || from === undefined) throw new Error("expected metrics of a peer and of a sender");
  const sent = { ...peer.installSnapshot, calls: 7, failures: { refused: 1, killed: 2 } };
  const peers = [
    { ...peer, installSnapshot: sent },
    { ...peer, id: 4n, connected: false },
  ];
  const refused = { ...from.sendRaftMessage, refusals: { unavailable: 3, internal: 4 } };
  const transport = { ...given.transport, peers, received: [{ ...from, sendRaftMessage: refused }] };
  const text = (status: NodeStatus) =>
    samplesOf(prometheusText({ status, metrics: { ...given, transport }, quotaBytes: 7, version: "1" }));
  expect(text(nodeStatus())).toEqual(
    expect.arrayContaining([
      "server_quota_backend_bytes 7",
      "network_active_peers 1",
      'network_snapshot_send_success_total{To="2"} 4',
      'network_snapshot_send_failures_total{To="2"} 3',
      'network_snapshot_send_success_total{To="4"} 0',
      'network_peer_received_failures_total{From="3"} 7',
    ]),
  );
  const flags = (change: Partial<NodeStatus>) =>
    text(nodeStatus(change)).flatMap((line) => /^server_(\w+) 1$/.exec(line)?.[1] ?? []);
  expect(flags({})).toEqual(["has_leader", "is_leader", "running"]);
  expect(flags({ role: "follower", leaderId: undefined })).toEqual(["running"]);
  expect(flags({ role: "learner", state: "stopping" })).toEqual(["has_leader", "is_learner"]);
  expect(flags({ role: "candidate", state: "failed", space: "full" })).toEqual([
    "has_leader",
    "out_of_space",
  ]);
});

/** Lists which numbered source field each field of a view shows. */
function placesIn(view: object, places: ReadonlyMap<string, string>, path = ""): readonly string[] {
  return Object.entries(view).flatMap(([key, each]: [string, unknown]) => {
    if (typeof each === "object" && each !== null) return placesIn(each, places, `${path}${key}.`);
    const place = places.get(String(each));
    return place === undefined ? [] : `${path}${key} = ${place}`;
  });
}

function numberedStatus() {
  const places = new Map<string, string>();
  const progress = [1n, 2n].map((id) => ({
    id,
    learner: false,
    matched: 0n,
    nextIdx: 0n,
    state: "Replicate" as const,
    paused: false,
    recentActive: true,
    pendingSnapshot: 0n,
    pendingRequestSnapshot: 0n,
    inflightCount: 0,
    inflightBytes: 0,
    committedIndex: 0n,
    commitGroupId: 0n,
  }));
  const status = structuredClone(nodeStatus({ progress }));
  number(status, "", places);
  return { status, places };
}

function metricsOf(status: NodeStatus, usage?: Parameters<typeof usageOf>[0]) {
  const clock = new ManualClock();
  const dialer = { dial: () => createRouterTransport(() => {}), neverSent: () => false };
  const routed = { ...nodeStatus(), isLeader: true, readIndex: async () => 1n, on: () => () => {} };
  const calls = new LeaderCalls({ node: routed, dialer, clock });
  const routes = metricsRoutes({
    node: { status: () => status },
    calls,
    clock,
    version: "1.2.3",
    incarnation: "run",
    commandFormat: 5,
    duplicateNodes: () => [3n],
    clientsAddressAt: (address) => `clients of ${address}`,
    usage: usage && (() => usageOf(usage)),
    load: () => [{ writes: 9n }],
  });
  return createClient(RaftMetricsService, createRouterTransport(routes));
}

test("every value in RaftMetricsService.Metrics and /status comes from the right field", async () => {
  const { status, places } = numberedStatus();
  expect(placesIn(await metricsOf(status).metrics({}), places)).toMatchInlineSnapshot(`
    [
      "term = term",
      "firstIndex = firstIndex",
      "lastIndex = lastIndex",
      "commit = commit",
      "applied = applied",
      "snapshotIndex = snapshotIndex",
      "peers.0.matched = progress.1.matched",
      "peers.0.nextIndex = progress.1.nextIdx",
      "peers.0.pendingSnapshot = progress.1.pendingSnapshot",
      "pendingProposals = pendingProposals",
    ]
  `);
  expect(placesIn(statusPage(status), places)).toMatchInlineSnapshot(`
    [
      "term = term",
      "firstIndex = firstIndex",
      "lastIndex = lastIndex",
      "persisted = persisted",
      "commit = commit",
      "applied = applied",
      "snapshotIndex = snapshotIndex",
      "pendingProposals = pendingProposals",
      "pendingReads = pendingReads",
      "inboxMessages = inboxMessages",
      "readysInFlight = readysInFlight",
      "peers.0.matched = progress.1.matched",
      "peers.0.nextIndex = progress.1.nextIdx",
    ]
  `);
});

test("RaftMetricsService.Metrics reports role, leader, space and, on request, load", async () => {
  const roles: Readonly<Record<NodeRole, Role>> = {
    follower: Role.FOLLOWER,
    preCandidate: Role.PRE_CANDIDATE,
    candidate: Role.CANDIDATE,
    leader: Role.LEADER,
    learner: Role.LEARNER,
  };
  for (const [name, role] of Object.entries(roles)) {
    const status = nodeStatus({ role: name as NodeRole });
    expect(await metricsOf(status).metrics({})).toMatchObject({ role, leaderId: 1n, outOfSpace: false });
  }
  const troubled = metricsOf(nodeStatus({ leaderId: undefined, leaderAddress: undefined, space: "full" }));
  const reported = await troubled.metrics({ withLoad: true });
  expect(reported).toMatchObject({
    leaderId: 0n,
    outOfSpace: true,
    version: "1.2.3",
    incarnation: "run",
    commandFormat: 5,
    duplicateNodes: [3n],
    clientsAddress: "clients of h1:1",
    load: [{ writes: 9n }],
    membership: {
      members: [{ id: 1n }, { id: 2n, address: "h2:1", learner: false }, { id: 3n, learner: true }],
    },
  });
  expect((await troubled.metrics({})).load).toEqual([]);
  expect(await troubled.leader({})).toMatchObject({ leaderId: 0n, leaderAddress: "" });
});

test("usage reports the log's sizes and the earliest certificate expiry", async () => {
  const { log } = metrics();
  const places = new Map<string, string>();
  number(log, "", places);
  const usage = async (certificates?: CertificateExpiry) =>
    (await metricsOf(nodeStatus(), { log, certificates }).metrics({})).usage ?? {};
  expect(placesIn(await usage(), places)).toEqual([
    "logFileBytes = fileBytes",
    "logUsedBytes = usedBytes",
    "logQuotaBytes = limits.quotaBytes",
    "diskFreeBytes = diskFreeBytes",
  ]);
  const ends = [undefined, { certificateMs: 7 }, { certificateMs: 7, authorityMs: 5 }];
  const reported = await Promise.all([...ends, { certificateMs: 7, authorityMs: 9 }].map(usage));
  expect(reported).toMatchObject([0n, 7n, 5n, 7n].map((certificatesEndMs) => ({ certificatesEndMs })));
});
