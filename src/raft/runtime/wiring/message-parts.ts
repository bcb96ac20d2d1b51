// Creates the parts between the transport and the core, and holds the list of all parts that see messages and ticks.

import type { GroupQueue } from "../../shared/group-queue.js";
import type { BootstrapGuard } from "../bootstrap/bootstrap-guard.js";
import { createBootstrapGuard } from "../bootstrap/create-bootstrap-guard.js";
import { FormingGuard } from "../bootstrap/forming-guard.js";
import { Readmission } from "../bootstrap/readmission.js";
import { ForkGuard } from "../comparison/fork-guard.js";
import type { Standing } from "../comparison/standing.js";
import { FitnessReport } from "../health/fitness-report.js";
import type { ElectionGrace } from "../leadership/election-grace.js";
import { createLeaderLossDetector, type LeaderLossDetector } from "../leadership/leader-loss.js";
import { CoreFeed } from "../loop/core-feed.js";
import { Inbox } from "../loop/inbox.js";
import { createMessageGate } from "../loop/message-gate.js";
import { Outbox } from "../loop/outbox.js";
import { NodeInbox } from "../loop/peer-inbox.js";
import { ReadyLoop } from "../loop/ready-loop.js";
import { HookList } from "../message-hooks.js";
import { maxTicksAtOnce } from "../options.js";
import type { PeerTransport } from "../ports/transport.js";
import type { Requests } from "../requests/requests.js";
import { Sleep, type SleepParts } from "../sleep/sleep.js";
import { Ticker } from "../ticker.js";
import type { Monitors } from "./monitors.js";
import type { NodeBase } from "./node-base.js";
import type { StateParts } from "./state-parts.js";

export interface MessageParts {
  readonly ticker: Ticker;
  readonly inbox: Inbox;
  readonly transport: PeerTransport;
  readonly outbox: Outbox;
  readonly forming: FormingGuard;
  readonly bootstrapGuard: BootstrapGuard;
  readonly forkGuard: ForkGuard;
  readonly leaderLoss: LeaderLossDetector;
  /** Undefined if this replica never sleeps. */
  readonly sleep: Sleep | undefined;
  readonly loop: ReadyLoop;
  readonly feed: CoreFeed;
}

interface Needs {
  readonly requests: Requests;
  readonly standing: Standing;
  readonly grace: ElectionGrace;
  readonly queue: GroupQueue | undefined;
  readonly monitors: Monitors;
  readonly state: StateParts;
}

export function createMessageParts(base: NodeBase, needs: Needs): MessageParts {
  const { requests, standing, grace, monitors, state } = needs;
  const { logger, node, options, peers, settings } = base;
  const { id, log, snapshots } = options;
  // It is declared early, because a transport may use its inbox at once.
  let sleep: Sleep | undefined;
  // Create the transport before subscribing to anything: if it throws, the caller owns the log again.
  const { inbox, transport } = connect(base, state, () => sleep?.isAsleep === true);
  const outbox: Outbox = new Outbox(base, {
    node,
    transport,
    hooks: () => hooks,
    tickIntervalMs: settings.tickIntervalMs,
    isAwaited: () => !requests.indexWaits.isEmpty || (options.isAwaited?.() ?? true),
  });
  const { send } = outbox;
  const ticker = createTicker(base, monitors);
  const forming = new FormingGuard(base);
  const bootstrapGuard = createBootstrapGuard(base, node, send);
  const readmission = new Readmission({ id, node, log, peers, send });
  const forkGuard = new ForkGuard({ node, peers, standing, logger });
  const leaderLoss = createLeaderLossDetector(base, node, transport, grace);
  const loop = createLoop(base, needs, outbox, forming);
  sleep = createSleep(base, needs, { leaderLoss, ticker, send });
  const fitnessReport = new FitnessReport({
    log: node.raft.log,
    applyLag: monitors.applyLag,
    isEligibleAsLeader: () => monitors.health.isFitToLead && !base.isLeaving && sleep?.isCutOff !== true,
  });

  // Each hook of `MessageHooks` runs in this order.
  const hooks = new HookList([
    state.comparison,
    outbox,
    // It reads `commit`, which an invitation of `readmission` overwrites.
    fitnessReport,
    // A node that ignores its peers must not respond to their introductions either.
    forming,
    // The next two trust the terms and indexes of a message, which mean nothing if its sender began differently.
    bootstrapGuard,
    readmission,
    forkGuard,
    leaderLoss,
    // It acts on what the earlier parts have noted and marked.
    sleep,
  ]);

  const gate = createMessageGate(base, node, { hooks, reads: requests.reads });
  const feed = new CoreFeed(base, {
    node,
    inbox,
    hooks,
    gate,
    leaderLoss,
    loop,
    ticker,
    requests,
    forming,
    indexJump: state.indexJump,
    snapshots,
    sleep,
  });
  return {
    ticker,
    inbox,
    transport,
    outbox,
    forming,
    bootstrapGuard,
    forkGuard,
    leaderLoss,
    sleep,
    loop,
    feed,
  };
}

function connect(
  base: NodeBase,
  { applyHandler }: StateParts,
  isAsleep: () => boolean,
): Pick<MessageParts, "inbox" | "transport"> {
  const { options, peers, settings } = base;
  const inbox = new Inbox({
    capacityMessages: settings.limits.inboxCapacityMessages,
    capacityBytes: settings.limits.inboxCapacityBytes,
  });
  const peerInbox = new NodeInbox(base, {
    id: options.id,
    inbox,
    peers,
    stateMachine: options.stateMachine,
    open: () => !base.hasEnded,
    received: () => base.wakeForMessages(),
    isAsleep,
    reportedRemoved: () => applyHandler.reportedRemoved(),
  });
  return { inbox, transport: options.transport(peerInbox) };
}

function createTicker(base: NodeBase, { health }: Monitors): Ticker {
  const { clock, tickIntervalMs, config } = base.settings;
  return new Ticker({
    clock,
    tickIntervalMs,
    maxTicksAtOnce: maxTicksAtOnce(config),
    wake: () => base.wake(),
    stalled: (stalledMs, skippedTicks) => health.stalled(stalledMs, skippedTicks),
  });
}

function createLoop(base: NodeBase, needs: Needs, outbox: Outbox, forming: FormingGuard): ReadyLoop {
  const { requests, monitors, state } = needs;
  return new ReadyLoop(base, {
    node: base.node,
    log: base.options.log,
    outbox,
    installBody: (snapshot) => state.snapshotting.install(snapshot),
    applier: state.applier,
    receipts: base.options.keyedWrites?.receipts,
    reads: requests.reads,
    forming,
    maxInFlight: base.settings.limits.maxReadysInFlight,
    appendMonitor: monitors.health.appends,
    stateChanged: (soft, hard) => {
      if (soft?.raftState === "leader") base.isLeaving = false;
      if (hard !== undefined) requests.proposals.committed(hard.commit);
      base.leadership.changed(soft, hard, requests);
    },
  });
}

function createSleep(
  base: NodeBase,
  { queue, monitors, state }: Needs,
  { leaderLoss, ticker, send }: Pick<SleepParts, "leaderLoss" | "send" | "ticker">,
): Sleep | undefined {
  const { id, liveness, preferredLeader, fastFirstElection = false } = base.options;
  if (liveness === undefined || queue === undefined) return undefined;
  return new Sleep(base, {
    id,
    liveness,
    queue,
    preferredLeader,
    fastFirstElection,
    electionTimeoutMs: base.settings.electionTimeoutMs,
    randomInt: base.settings.randomInt,
    isFitToLead: () => monitors.health.isFitToLead,
    rested: () => {
      monitors.progress.reset();
      state.comparison?.rested();
    },
    leaderLoss,
    node: base.node,
    ticker,
    peers: base.peers,
    isRemoved: () => base.isRemoved,
    isBusy: () => state.comparison?.isBusy === true || state.indexJump.isPending,
    send,
  });
}
