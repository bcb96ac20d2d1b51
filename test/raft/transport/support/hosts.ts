// Test hosts with many groups, over real HTTP/2 sockets on the loopback.

import { onTestFinished } from "vitest";
import type { GroupId, NodeId } from "../../../../src/raft/core/types.js";
import type { PeerTransport } from "../../../../src/raft/runtime/ports/transport.js";
import { type HostServiceOptions, hostRoutes } from "../../../../src/raft/transport/host-service.js";
import {
  createHostTransport,
  type HostTransport,
  type HostTransportOptions,
} from "../../../../src/raft/transport/host-transport.js";
import type { TransportLimits } from "../../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { ReceivedMetrics } from "../../../../src/raft/transport/transport-metrics.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { RecordingInbox } from "../../../../src/testing/recording-inbox.js";
import { RecordingLogger, systemClock } from "./doubles.js";
import { LONG_TIMEOUTS } from "./pair.js";

export interface TestGroup {
  readonly inbox: RecordingInbox;
  readonly snapshots: MemorySnapshots;
  readonly transport: PeerTransport;
}

export interface TestHost {
  readonly id: NodeId;
  readonly address: string;
  readonly transport: HostTransport;
  readonly logger: RecordingLogger;
  group(id: GroupId, members?: ReadonlyMap<NodeId, string>): TestGroup;
  close(): Promise<void>;
}

export interface TestHostOptions {
  readonly incarnation?: string;
  readonly port?: number;
  readonly limits?: Partial<TransportLimits>;
  readonly sending?: Partial<HostTransportOptions>;
  readonly receiving?: Partial<HostServiceOptions>;
}

/** The host is closed when the test ends. */
export async function startTestHost(id: NodeId, options: TestHostOptions = {}): Promise<TestHost> {
  const { incarnation = `i-${id}`, port = 0 } = options;
  const limits = { ...LONG_TIMEOUTS, ...options.limits };
  const logger = new RecordingLogger();
  const received = new ReceivedMetrics();
  const common = { id, clusterId: "test-cluster", incarnation, logger, clock: systemClock, limits, received };
  let transport: HostTransport | undefined;
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port,
    logger,
    limits,
    shutdownGraceMs: 200,
    routes: hostRoutes({
      ...common,
      groups: { find: (group) => transport?.groups.find(group) },
      learnAddress: (from, address) => transport?.learnAddress(from, address),
      observeIncarnation: (from, seen) => transport?.observeIncarnation(from, seen),
      ...options.receiving,
    }),
  });
  const address = `127.0.0.1:${listener.address.port}`;
  const host = createHostTransport({ ...common, advertisedAddress: address, ...options.sending });
  transport = host;
  const close = async (): Promise<void> => {
    await host.close();
    await listener.close();
  };
  onTestFinished(close);
  return {
    id,
    address,
    transport: host,
    logger,
    group: (group, members) => {
      const inbox = new RecordingInbox(id);
      const snapshots = new MemorySnapshots();
      const own = host.group(group, inbox, snapshots);
      if (members !== undefined) own.setMembers(members);
      return { inbox, snapshots, transport: own };
    },
    close,
  };
}
