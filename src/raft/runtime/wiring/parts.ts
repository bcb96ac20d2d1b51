// Creates the parts of a node, in order. Each gets the finished `NodeBase` and the earlier parts that it needs. Where one needs a later
// part, it gets a function, which it must not call while it is being created.

import { StorageError } from "../../core/errors.js";
import type { Storage } from "../../core/log/storage.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex } from "../../core/types.js";
import { GroupQueue } from "../../shared/group-queue.js";
import { checkProposal } from "../apply/machine-checks.js";
import { createStanding } from "../comparison/create-comparison.js";
import type { Standing } from "../comparison/standing.js";
import { SpaceMonitor } from "../health/space-monitor.js";
import type { InternalOptions } from "../internal-options.js";
import { ElectionGrace } from "../leadership/election-grace.js";
import type { Membership } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { PeerTransport } from "../ports/transport.js";
import { type Evaluate, evaluateHookOf } from "../requests/evaluation.js";
import { Requests } from "../requests/requests.js";
import type { NodeSettings } from "../resolve-options.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";
import { CommandTimes } from "../time/command-times.js";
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

export function createParts(options: InternalOptions, membership: Membership, owner: NodeOwner): Parts {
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

interface RequestsContext extends NodeContext {
  readonly options: Pick<InternalOptions, "id" | "stateMachine" | "keyedWrites" | "memberClocks">;
  readonly node: RawNode;
  readonly settings: NodeSettings;
  readonly peers: Pick<Peers, "membership">;
  readonly commit: LogIndex;
}

/** Connects a node's pending requests with its state machine and the limits of its transport. */
function createRequests(
  context: RequestsContext,
  grace: { timed(evaluate: Evaluate): Evaluate },
  transport: () => Pick<PeerTransport, "maxCommandBytes">,
): Requests {
  const { options, settings, peers } = context;
  const { id, stateMachine } = options;
  const evaluate = evaluateHookOf(stateMachine);
  // Reads wait for a jump, or their callers would get a position from which they cannot continue. A follower leaves that to its
  // leader.
  const holdsReads = (): boolean =>
    peers.membership.pendingJumps !== undefined && (context.isLeader || context.leaderId === undefined);
  return new Requests(context, {
    id,
    settings,
    keyedWrites: options.keyedWrites,
    isForeignResult: (index) => index <= (stateMachine.foreignResultsUpTo ?? 0n),
    times: stateMachine.usesTime === true ? new CommandTimes(context, options.memberClocks) : undefined,
    appliedIndex: () => (holdsReads() ? 0n : stateMachine.appliedIndex),
    committedIndex: () => context.commit,
    membershipIndex: () => peers.membership.index,
    maxCommandBytes: () => {
      const { maxProposalBytes } = settings.limits;
      const { maxCommandBytes = maxProposalBytes } = transport();
      const isAlone = peers.membership.addresses.size < 2;
      return isAlone ? maxProposalBytes : Math.min(maxProposalBytes, maxCommandBytes);
    },
    checkProposal: (command) => checkProposal(stateMachine, command),
    evaluate: evaluate && grace.timed(evaluate),
    evaluatesWhenFull: stateMachine.evaluatesWhenFull,
  });
}

interface SnapshotSource extends Pick<Snapshotting, "provide"> {
  isQuarantined(): boolean;
}

/** The storage that the core reads. It is the log, except for snapshots, which are created on demand. */
function coreStorage(
  { log: { storage }, applyGuard }: Pick<InternalOptions, "log" | "applyGuard">,
  source: SnapshotSource,
): Storage {
  return {
    initialState: () => storage.initialState(),
    entries: (low, high, maxBytes, context) => {
      const entries = storage.entries(low, high, maxBytes, context);
      return applyGuard?.withoutSkipped(entries) ?? entries;
    },
    term: (index) => storage.term(index),
    firstIndex: () => storage.firstIndex(),
    lastIndex: () => storage.lastIndex(),
    snapshot: (requestIndex, to) => {
      if (source.isQuarantined()) throw new StorageError("snapshotTemporarilyUnavailable");
      return source.provide(requestIndex, to);
    },
  };
}
