// Creates the parts between the transport and the core, and holds the list of all parts that see messages and ticks.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { RaftLog } from "../../core/log/raft-log.js";
import type { RawNode } from "../../core/raw-node.js";
import type { GroupQueue } from "../../shared/group-queue.js";
import { BootstrapGuard, type BootstrapGuardParts } from "../bootstrap/bootstrap-guard.js";
import { FirstContacts } from "../bootstrap/first-contacts.js";
import { FirstElection } from "../bootstrap/first-election.js";
import { FormingGuard } from "../bootstrap/forming-guard.js";
import { Readmission } from "../bootstrap/readmission.js";
import { ForkGuard } from "../comparison/fork-guard.js";
import type { Standing } from "../comparison/standing.js";
import type { ApplyLag } from "../health/apply-lag.js";
import type { InternalOptions } from "../internal-options.js";
import type { ElectionGrace } from "../leadership/election-grace.js";
import { createLeaderLossDetector, type LeaderLossDetector } from "../leadership/leader-loss.js";
import { CoreFeed } from "../loop/core-feed.js";
import { Inbox } from "../loop/inbox.js";
import { createMessageGate } from "../loop/message-gate.js";
import { NodeInbox } from "../loop/peer-inbox.js";
import { PeerOutbox } from "../loop/peer-outbox.js";
import { ReadyLoop } from "../loop/ready-loop.js";
import type { Peers } from "../membership/peers.js";
import { HookList, type MessageHooks } from "../message-hooks.js";
import type { NodeContext } from "../node-context.js";
import { maxTicksAtOnce } from "../options.js";
import type { PeerTransport } from "../ports/transport.js";
import type { Requests } from "../requests/requests.js";
import type { NodeSettings } from "../resolve-options.js";
import { markApplied, markDeclinesLeadership, markLagging, markRestoring } from "../signals.js";
import { Sleep, type SleepParts } from "../sleep/sleep.js";
import { Ticker } from "../ticker.js";
import type { Monitors } from "./monitors.js";
import type { NodeBase } from "./node-base.js";
import type { StateParts } from "./state-parts.js";

export interface MessageParts {
  readonly ticker: Ticker;
  readonly inbox: Inbox;
  readonly transport: PeerTransport;
  readonly outbox: PeerOutbox;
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
  const outbox: PeerOutbox = new PeerOutbox(base, {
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
    state.indexJump,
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

function createLoop(base: NodeBase, needs: Needs, outbox: PeerOutbox, forming: FormingGuard): ReadyLoop {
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

interface BootstrapContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly options: Pick<
    InternalOptions,
    "id" | "log" | "formsWithAllVoters" | "fastFirstElection" | "preferredLeader" | "beginning"
  >;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  readonly peers: Pick<Peers, "membership" | "hasRemoved">;
}

/** Gives a node's bootstrap guard the rules of the first election that its options ask for. */
function createBootstrapGuard(
  context: BootstrapContext,
  node: RawNode,
  send: BootstrapGuardParts["send"],
): BootstrapGuard {
  const { options, settings, peers } = context;
  const parts = { id: options.id, peers, electionTimeoutMs: settings.electionTimeoutMs };
  return new BootstrapGuard(context, {
    ...parts,
    node,
    log: options.log,
    send,
    firstContacts: options.formsWithAllVoters === true ? new FirstContacts(context, parts) : undefined,
    firstElection:
      options.fastFirstElection === true
        ? new FirstElection(node, peers, options.preferredLeader, options.beginning)
        : undefined,
  });
}

interface FitnessReportParts {
  readonly log: Pick<RaftLog, "applied" | "committed" | "isRestoring">;
  readonly applyLag: Pick<ApplyLag, "furthestApplied" | "lags">;
  /** Whether leaders may transfer leadership to this node. */
  readonly isEligibleAsLeader: () => boolean;
}

/** Tells the peers how far this node has applied, and whether it is fit to lead. Leaders choose their successors by that. */
class FitnessReport implements MessageHooks {
  constructor(private readonly parts: FitnessReportParts) {}

  mark(messages: readonly Message[]): void {
    const { log, applyLag, isEligibleAsLeader } = this.parts;
    if (log.isRestoring) markRestoring(messages, log.applied);
    if (!isEligibleAsLeader()) markDeclinesLeadership(messages);
    else if (applyLag.lags()) markLagging(messages, log.committed - log.applied);
    markApplied(messages, applyLag.furthestApplied);
  }
}
