// Creates the parts of a node, in order. Each gets the finished `NodeBase` and the earlier parts that it needs. Where one needs a later
// part, it gets a function, which it must not call while it is being created.

import { GroupQueue } from "../../shared/group-queue.js";
import { createStanding } from "../comparison/create-comparison.js";
import type { Standing } from "../comparison/standing.js";
import { SpaceMonitor } from "../health/space-monitor.js";
import { ElectionGrace } from "../leadership/election-grace.js";
import { coreStorage } from "../loop/core-storage.js";
import type { Membership } from "../membership/membership.js";
import { createRequests } from "../requests/create-requests.js";
import type { Requests } from "../requests/requests.js";
import type { RuntimeOptions } from "../runtime-options.js";
import { createMessageParts, type MessageParts } from "./message-parts.js";
import { createMonitors, type Monitors } from "./monitors.js";
import { NodeBase, type NodeOwner } from "./node-base.js";
import { createStateParts, type StateParts } from "./state-parts.js";

export interface Parts {
  readonly base: NodeBase;
  readonly requests: Requests;
  readonly standing: Standing;
  readonly monitors: Monitors;
  readonly state: StateParts;
  readonly messages: MessageParts;
  readonly spaceMonitor: SpaceMonitor;
}

export function createParts(options: RuntimeOptions, membership: Membership, owner: NodeOwner): Parts {
  const storage = coreStorage(options, {
    isQuarantined: () => standing.isQuarantined,
    provide: (requestIndex, to) => state.snapshotting.provide(requestIndex, to),
  });
  const base: NodeBase = new NodeBase(options, membership, storage, owner);
  const { clock, electionTimeoutMs } = base.settings;
  const queue = options.liveness && (options.liveness.queue ?? new GroupQueue(clock, electionTimeoutMs));
  const grace = new ElectionGrace(clock, electionTimeoutMs);
  const requests = createRequests(base, grace, () => messages.transport);
  const standing = createStanding(base, () => state.snapshotting.take());
  const monitors = createMonitors(base, {
    requests,
    standing,
    grace,
    state: () => state,
    writes: () => messages.loop.inFlight,
    isAsleep: () => messages.sleep?.isAsleep === true,
  });
  const state: StateParts = createStateParts(base, {
    requests,
    standing,
    queue,
    applyMonitor: monitors.health.applies,
    failState: owner.failState,
    transport: () => messages.transport,
    send: (signals) => messages.outbox.send(signals),
    takeReadys: () => messages.loop.run(),
  });
  const messages: MessageParts = createMessageParts(base, {
    requests,
    standing,
    grace,
    queue,
    monitors,
    state,
  });
  // It comes last, because the log may report its space at once.
  const spaceMonitor = new SpaceMonitor(base, {
    automaticTransfer: monitors.automaticTransfer,
    snapshotting: state.snapshotting,
  });
  return { base, requests, standing, monitors, state, messages, spaceMonitor };
}
