// Feeds the core the input that arrived since the last cycle: messages, then ticks, then callers' requests. Messages come first
// because a queued heartbeat must count before the time that passed while it waited. `#receive` is the only way into the core for
// a peer's message.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { RawNode } from "../../core/raw-node.js";
import type { FormingGuard } from "../bootstrap/forming-guard.js";
import type { LeaderLossDetector } from "../leadership/leader-loss.js";
import type { HookList } from "../message-hooks.js";
import type { NodeContext } from "../node-context.js";
import type { SnapshotStore } from "../ports/snapshot-store.js";
import type { Requests } from "../requests/requests.js";
import type { Sleep } from "../sleep/sleep.js";
import type { IndexJump } from "../snapshots/index-jump.js";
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
  readonly hooks: HookList;
  readonly gate: MessageGate;
  readonly leaderLoss: Pick<LeaderLossDetector, "check" | "isInGrace">;
  readonly loop: Pick<ReadyLoop, "acceptsEntries" | "wakeAfterWrite">;
  readonly ticker: Ticker;
  readonly requests: Requests;
  readonly forming: Pick<FormingGuard, "holdsProposals">;
  readonly indexJump: Pick<IndexJump, "isPending" | "review">;
  readonly snapshots: SnapshotStore;
  /** Undefined if the node never sleeps. */
  readonly sleep: Pick<Sleep, "around" | "isAsleep"> | undefined;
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
    const { node, requests, forming, indexJump, sleep, leaderLoss, loop } = this.parts;
    this.#feedMessages();
    this.#feedReports();
    // A message of the leader that is still queued would end the early election. A sleeping group waits in the queue.
    if (this.parts.inbox.size === 0 && sleep?.isAsleep !== true) leaderLoss.check();
    this.#feedTicks();
    indexJump.review();
    // Group commit: proposals cannot be written before the write in flight ends, so they may share their messages too.
    const isCollecting = requests.prefersLargerBatch && loop.wakeAfterWrite();
    const holdsProposals = forming.holdsProposals || indexJump.isPending;
    requests.flush(node, loop.acceptsEntries && !isCollecting && !holdsProposals);
  }

  #feedMessages(): void {
    const { inbox, loop, ticker } = this.parts;
    const { acceptsEntries } = loop;
    if (this.#beforeTicks === 0 && ticker.isDue) this.#beforeTicks = inbox.size;
    const messages = acceptsEntries ? inbox.takeMessages(MAX_CYCLE_BYTES) : inbox.takeAllButAppends();
    this.#beforeTicks = acceptsEntries ? Math.max(0, this.#beforeTicks - messages.length) : 0;
    for (const message of messages) this.#receive(message);
    if (acceptsEntries && inbox.size > 0) this.context.wake();
  }

  #receive(message: Message): void {
    const { node, hooks, gate, snapshots } = this.parts;
    if (hooks.intercepts(message)) return;
    hooks.arriving(message);
    // The gate validates the message, and asks `hooks.accepts`, before the core steps it.
    if (!gate.deliver(message, node)) this.context.metrics.count("messagesDropped");
    if (message.snapshot !== undefined) releaseUnlessAccepted(message, node.snap(), snapshots);
    hooks.received(message);
  }

  #feedReports(): void {
    const { node, inbox, hooks } = this.parts;
    for (const report of inbox.takeReports()) {
      if (report.kind === "unreachable") {
        node.reportUnreachable(report.id);
        hooks.unreachable(report.id);
      } else node.reportSnapshot(report.id, report.delivered ? "finish" : "failure");
    }
  }

  #feedTicks(): void {
    const { node, ticker, hooks, sleep, leaderLoss } = this.parts;
    if (this.#beforeTicks > 0) return;
    for (let due = ticker.take(); due > 0 && sleep?.isAsleep !== true; due -= 1) {
      this.context.metrics.count("ticks");
      if (!leaderLoss.isInGrace) node.tick();
      hooks.ticked();
    }
  }
}
