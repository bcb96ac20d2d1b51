// Two nodes' transports over real HTTP/2 sockets on the loopback.

import { onTestFinished } from "vitest";
import {
  type ConnectPeerTransport,
  type ConnectTransportOptions,
  createConnectTransport,
} from "../../../../src/raft/connect-transport.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { type RaftServiceOptions, raftRoutes } from "../../../../src/raft/raft-service.js";
import type { TransportLimits } from "../../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { ReceivedMetrics } from "../../../../src/raft/transport/transport-metrics.js";
import type { CallGuard } from "../../../../src/rpc/calls/call-guard.js";
import type { Http2Listener } from "../../../../src/rpc/listeners/http2-server.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { RecordingInbox } from "../../../../src/testing/recording-inbox.js";
import type { Identity } from "./certificates.js";
import { RecordingLogger, systemClock } from "./doubles.js";

/** Nothing is retried here, so a message delayed by a busy machine must not time out. Tests of timeouts set their own limits. */
export const LONG_TIMEOUTS: Partial<TransportLimits> = {
  connectTimeoutMs: 120_000,
  envelopeDeadlineMs: 120_000,
  pingTimeoutMs: 120_000,
};

export interface TestNode {
  readonly id: NodeId;
  readonly inbox: RecordingInbox;
  readonly snapshots: MemorySnapshots;
  readonly logger: RecordingLogger;
  readonly transport: ConnectPeerTransport;
  readonly listener: Http2Listener;
  readonly address: string;
  close(): Promise<void>;
}

export interface TestNodeOptions {
  readonly id: NodeId;
  readonly host?: string;
  readonly port?: number;
  readonly clusterId?: string;
  readonly incarnation?: string;
  readonly limits?: Partial<TransportLimits>;
  readonly shutdownGraceMs?: number;
  /** Enables mutual TLS with this identity. It is called for every dial. */
  readonly identity?: () => Identity;
  readonly allowedPeerNames?: readonly string[];
  readonly requireTlsOffLoopback?: boolean;
  /** Authorizes calls before the node does. */
  readonly guard?: CallGuard;
  readonly proposeConfChange?: (change: Uint8Array, signal: AbortSignal) => Promise<Uint8Array>;
  /** Extra options for the sending and receiving sides. */
  readonly sending?: Partial<ConnectTransportOptions>;
  readonly receiving?: Partial<RaftServiceOptions>;
}

/** The node is closed when the test ends, unless `onEnd` arranges that otherwise. */
export async function startTestNode(
  options: TestNodeOptions,
  onEnd: (close: () => Promise<void>) => void = onTestFinished,
): Promise<TestNode> {
  const { identity } = options;
  const { id, clusterId = "test-cluster", incarnation = `i-${id}` } = options;
  const limits = { ...LONG_TIMEOUTS, ...options.limits };
  const inbox = new RecordingInbox(id);
  const snapshots = new MemorySnapshots();
  const logger = new RecordingLogger();
  const received = new ReceivedMetrics();
  let transport: ConnectPeerTransport | undefined;
  const common = {
    id,
    clusterId,
    incarnation,
    inbox,
    snapshots,
    logger,
    clock: systemClock,
    limits,
    received,
  };
  const listener = await listenHttp2({
    host: options.host ?? "127.0.0.1",
    port: options.port ?? 0,
    routes: raftRoutes({
      ...common,
      allowedPeerNames: options.allowedPeerNames,
      requireTlsOffLoopback: options.requireTlsOffLoopback,
      proposeConfChange: options.proposeConfChange,
      learnAddress: (from, address) => transport?.learnAddress(from, address),
      observeIncarnation: (from, seen) => transport?.observeIncarnation(from, seen),
      ...options.receiving,
    }),
    tls: identity === undefined ? undefined : { ...identity(), requestCert: true, rejectUnauthorized: true },
    guard: options.guard,
    logger,
    limits,
    shutdownGraceMs: options.shutdownGraceMs ?? 200,
  });
  const address = `127.0.0.1:${listener.address.port}`;
  const sending = createConnectTransport({
    ...common,
    tls: identity,
    advertisedAddress: address,
    ...options.sending,
  });
  transport = sending;
  const close = async (): Promise<void> => {
    await sending.close();
    await listener.close();
  };
  onEnd(close);
  return { id, inbox, snapshots, logger, transport: sending, listener, address, close };
}

export function introduce(...nodes: readonly TestNode[]): void {
  const members = new Map(nodes.map((node) => [node.id, node.address]));
  for (const node of nodes) node.transport.setMembers(members);
}
