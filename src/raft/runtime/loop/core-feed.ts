// Feeds the core the input that arrived since the last cycle: messages, then ticks, then callers' requests. Messages come first
// because a queued heartbeat must count before the time that passed while it waited.

import type { RawNode } from "../../core/raw-node.js";
import type { FormingGuard } from "../bootstrap/forming-guard.js";
import type { Comparison } from "../comparison/comparison.js";
import type { LeaderLossDetector } from "../leadership/leader-loss.js";
import type { NodeContext } from "../node-context.js";
import type { SnapshotStore } from "../ports/snapshot-store.js";
import type { Requests } from "../requests/requests.js";
import type { Sleep } from "../sleep/sleep.js";
import { releaseUnlessAccepted } from "../snapshots/snapshot-bodies.js";
import type { Ticker } from "../ticker.js";
import type { Inbox } from "./inbox.js";
import type { MessageGate } from "./message-gate.js";
import type { ReadyLoop } from "./ready-loop.js";

/** Maximum message bytes per cycle. A peer that is catching up receives megabytes at once, which would delay other work. */
const MAX_CYCLE_BYTES = 256 * 1024;

export interface CoreFeedParts {
  readonly node: RawNode;
  readonly inbox: Inbox;
  readonly gate: MessageGate;
  readonly leaderLoss: Pick<LeaderLossDetector, "check" | "received" | "isInGrace">;
  readonly loop: Pick<ReadyLoop, "acceptsEntries" | "received" | "wakeAfterWrite">;
  readonly ticker: Ticker;
  readonly requests: Requests;
  readonly forming: Pick<FormingGuard, "holdsProposals">;
  readonly snapshots: SnapshotStore;
  /** Undefined if the node never sleeps. */
  readonly sleep: Sleep | undefined;
  readonly comparison: Pick<Comparison, "intercepts" | "ticked"> | undefined;
}

export class CoreFeed {
  /** The number of queued messages that arrived before the due ticks. */
  #beforeTicks = 0;

  constructor(
    private readonly context: Pick<NodeContext, "metrics" | "wake">,
    private readonly parts: CoreFeedParts,
  ) {}

  feed(): void {
    const { sleep } = this.parts;
    if (sleep === undefined) this.#feedAll();
    else sleep.around(() => this.#feedAll());
  }

  #feedAll(): void {
    const { node, requests, forming, sleep, leaderLoss, loop } = this.parts;
    this.#feedMessages();
    this.#feedReports();
    // A message of the leader that is still queued would end the early election. A sleeping group waits in the queue.
    if (this.parts.inbox.size === 0 && sleep?.isAsleep !== true) leaderLoss.check();
    this.#feedTicks();
    // Group commit: proposals cannot be written before the write in flight ends, so they may share their messages too.
    const isCollecting = requests.prefersLargerBatch && loop.wakeAfterWrite();
    requests.flush(node, loop.acceptsEntries && !isCollecting && !forming.holdsProposals);
  }

  #feedMessages(): void {
    const { node, inbox, gate, loop, ticker, sleep, snapshots, leaderLoss } = this.parts;
    const { acceptsEntries } = loop;
    if (this.#beforeTicks === 0 && ticker.isDue) this.#beforeTicks = inbox.size;
    const messages = acceptsEntries ? inbox.takeMessages(MAX_CYCLE_BYTES) : inbox.takeAllButAppends();
    this.#beforeTicks = acceptsEntries ? Math.max(0, this.#beforeTicks - messages.length) : 0;
    for (const message of messages) {
      if (this.parts.comparison?.intercepts(message) === true) continue;
      loop.received(message);
      if (!gate.deliver(message, node)) this.context.metrics.count("messagesDropped");
      if (message.snapshot !== undefined) releaseUnlessAccepted(message, node.snap(), snapshots);
      leaderLoss.received(message);
      sleep?.received(message);
    }
    if (acceptsEntries && inbox.size > 0) this.context.wake();
  }

  #feedReports(): void {
    const { node, inbox, sleep } = this.parts;
    for (const report of inbox.takeReports()) {
      if (report.kind === "unreachable") {
        node.reportUnreachable(report.id);
        sleep?.unreachable(report.id);
      } else node.reportSnapshot(report.id, report.delivered ? "finish" : "failure");
    }
  }

  #feedTicks(): void {
    const { node, ticker, sleep, leaderLoss } = this.parts;
    if (this.#beforeTicks > 0) return;
    for (let due = ticker.take(); due > 0 && sleep?.isAsleep !== true; due -= 1) {
      this.context.metrics.count("ticks");
      if (!leaderLoss.isInGrace) node.tick();
      this.parts.comparison?.ticked();
      sleep?.ticked();
    }
  }
}
