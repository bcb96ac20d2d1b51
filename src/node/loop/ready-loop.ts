// Deals with what the core hands out, in the order that core/ready.ts asks for, and without waiting: while one
// Ready is on its way to the disk, the next ones are taken, sent and applied.

import { hasPendingConfChange } from "../../core/raft/membership/proposed-changes.js";
import type { RawNode } from "../../core/raw-node.js";
import type { Ready } from "../../core/ready.js";
import type { NodeId, SoftState, Term } from "../../core/types.js";
import type { NodeContext } from "../node-context.js";
import type { DurableLog, HardState, Message, PeerTransport, Snapshot } from "../ports.js";
import type { Reads } from "../requests/reads.js";
import { markDeclinesLeadership, markDeferrable, markRestoring } from "../signals.js";
import type { Applier } from "./applier.js";
import { CommitNotices } from "./commit-notices.js";
import type { SlownessMonitor } from "./slowness-monitor.js";

export interface ReadyLoopParts {
  readonly node: RawNode;
  readonly log: DurableLog;
  readonly transport: Pick<PeerTransport, "send">;
  /** Makes the body of a snapshot that the core has accepted the latest one. */
  readonly installBody: (snapshot: Snapshot) => Promise<void>;
  readonly applier: Applier;
  readonly reads: Reads;
  /** Readys that may be on their way to the disk; beyond it the node waits until one is durable. */
  readonly maxInFlight: number;
  /** A leadership transfer is under way. */
  readonly isTransferringLeadership: () => boolean;
  /** Whether leaders may transfer leadership to this node. */
  readonly isEligibleAsLeader: () => boolean;
  readonly appendMonitor: SlownessMonitor;
  /** Whether callers wait for what is applied here. */
  readonly isAwaited: () => boolean;
  /** Writes into messages that are about to leave what the runtimes of the group tell each other. */
  readonly mark: (messages: readonly Message[]) => void;
  /** Role, leader or term may be others now. */
  readonly stateChanged: (softState: SoftState | undefined, hardState: HardState | undefined) => void;
}

/** What is left to do of a Ready. Not the Ready itself: its messages may hold thousands of entries. */
interface InFlight extends Pick<Ready, "number" | "persistedMessages"> {
  readonly term: Term | undefined;
  durable: boolean;
}

export class ReadyLoop {
  readonly #inFlight: InFlight[] = [];
  readonly #notices: CommitNotices;
  #durableTerm: Term;
  #running = false;
  #again = false;
  #halted = false;
  /** The snapshot whose body is being, or has been, made the latest one. */
  #installing: Snapshot | undefined;
  #installed = true;

  constructor(
    private readonly context: NodeContext,
    private readonly parts: ReadyLoopParts,
  ) {
    this.#durableTerm = parts.log.storage.initialState().hardState.term;
    this.#notices = new CommitNotices({
      clock: context.clock,
      wake: () => context.wake(),
      isUrgent: (to) => isChangingMembership(parts.node) || isProbed(parts.node, to),
    });
  }

  /** What the disk holds; the core may be ahead. */
  get durableTerm(): Term {
    return this.#durableTerm;
  }

  get inFlight(): number {
    return this.#inFlight.length;
  }

  /** Whether the node may be given more to do. */
  get hasRoom(): boolean {
    const { maxInFlight, isTransferringLeadership } = this.parts;
    const isFull = this.#inFlight.length >= maxInFlight;
    // A node whose disk hangs can still transfer leadership, and hear of the next leader. Its core takes no commands meanwhile.
    return (
      this.#installed && (!isFull || (isTransferringLeadership() && this.#inFlight.length < 2 * maxInFlight))
    );
  }

  halt(): void {
    this.#halted = true;
    this.#notices.halt();
  }

  /** A message from a peer that the core is about to be given. */
  received(message: Message): void {
    this.#notices.onReceived(message);
  }

  /** Before the node takes in what came from outside. */
  beginTurn(): void {
    this.#notices.beginTurn();
  }

  endTurn(): void {
    this.run();
    this.#send(this.#notices.endTurn());
  }

  /** Takes every Ready there is. Called from inside of itself, by an applier that answers at once, it goes round again. */
  run(): void {
    this.#again = true;
    if (this.#running) return;
    this.#running = true;
    try {
      while (this.#again && !this.#halted) {
        this.#again = false;
        while (!this.#halted && this.hasRoom && this.parts.node.hasReady() && this.#bodyIsInstalled()) {
          this.#take();
        }
      }
    } catch (error) {
      this.context.fail(error);
    } finally {
      this.#running = false;
    }
  }

  readonly #fail = (error: unknown): void => this.context.fail(error);

  /** One Ready: the contract of core/ready.ts, line by line. */
  #take(): void {
    const { node, applier, reads, stateChanged } = this.parts;
    const ready = node.ready();
    const { number, persistedMessages, hardState } = ready;
    const flight: InFlight = { number, persistedMessages, term: hardState?.term, durable: false };
    this.#inFlight.push(flight);

    // 1. What promises nothing goes out before the disk is even asked.
    this.#send(this.#notices.deferNotices(ready.messages));
    // 2. Snapshot, entries and hard state, as one write. The log serves them from here on.
    const durable = this.#write(ready);
    node.advanceAppendAsync(ready);
    // 3. Votes and acknowledgements: once this Ready, and every earlier one, is durable.
    if (durable === undefined) this.#persisted(flight);
    else durable.then(() => this.#persistedLater(flight), this.#fail);
    // 4. Apply what is committed, beside the disk; the applier calls advanceApplyTo.
    if (ready.snapshot !== undefined) applier.restore(ready.snapshot, durable ?? Promise.resolve());
    applier.apply(ready.committedEntries);

    stateChanged(ready.softState, hardState);
    reads.confirmed(ready.readStates);
    this.context.metrics.count("readys");
  }

  /** Undefined: there is nothing to wait for. A write that need not be synced goes along with the next one. */
  #write(ready: Ready): Promise<void> | undefined {
    const { snapshot, entries, hardState, mustSync } = ready;
    if (snapshot === undefined && entries.length === 0 && hardState === undefined) return undefined;
    const { log, appendMonitor } = this.parts;
    const { metrics } = this.context;
    metrics.count("appends");
    const written = log.append({ snapshot, entries, hardState, mustSync });
    if (!mustSync) {
      written.catch(this.#fail);
      return undefined;
    }
    const measurement = appendMonitor.begin();
    return written.then(() => metrics.appendDuration.record(appendMonitor.end(measurement)));
  }

  #persistedLater(flight: InFlight): void {
    if (this.#halted) return;
    const wasFull = !this.hasRoom;
    try {
      this.#persisted(flight);
    } catch (error) {
      this.context.fail(error);
      return;
    }
    // There is room again for what waited meanwhile.
    if (wasFull) this.context.wake();
    this.run();
  }

  #persisted(flight: InFlight): void {
    flight.durable = true;
    for (let first = this.#inFlight[0]; first?.durable === true; first = this.#inFlight[0]) {
      this.#inFlight.shift();
      this.#durableTerm = first.term ?? this.#durableTerm;
      this.parts.node.onPersistReady(first.number);
      if (first.persistedMessages.length > 0 && !this.parts.isAwaited())
        markDeferrable(first.persistedMessages);
      this.#send(first.persistedMessages);
    }
  }

  #send(messages: readonly Message[]): void {
    if (messages.length === 0 || this.#halted) return;
    this.context.metrics.count("messagesSent", messages.length);
    const { log } = this.parts.node.raft;
    if (log.isRestoring) markRestoring(messages, log.applied);
    if (!this.parts.isEligibleAsLeader()) markDeclinesLeadership(messages);
    this.parts.mark(messages);
    this.parts.transport.send(messages);
  }

  /**
   * Before a Ready with a snapshot is taken, its body becomes the latest one: if it did so only after the log was
   * replaced, a crash in between would leave a log that begins behind every state there is.
   */
  #bodyIsInstalled(): boolean {
    const { node, installBody } = this.parts;
    const snapshot = node.snap();
    if (snapshot === undefined) return true;
    if (this.#installing !== undefined && isSame(this.#installing, snapshot)) return this.#installed;
    if (!this.#installed) return false;
    this.#installing = snapshot;
    this.#installed = false;
    installBody(snapshot).then(() => {
      this.#installed = true;
      this.run();
    }, this.#fail);
    return false;
  }
}

/** A member that is being removed is told so at once, or never: soon it is sent nothing any more. */
function isChangingMembership({ raft }: RawNode): boolean {
  return raft.role.kind === "leader" && hasPendingConfChange(raft, raft.role);
}

/** The answer to an append is what ends the probing, whatever the append says. */
function isProbed({ raft }: RawNode, id: NodeId): boolean {
  return raft.tracker.get(id)?.state !== "Replicate";
}

function isSame(a: Snapshot, b: Snapshot): boolean {
  return a.metadata?.index === b.metadata?.index && a.metadata?.term === b.metadata?.term;
}
