// Delivers a node's events to listeners and streams. Listeners run inside the node's cycle, so they must return quickly. Their
// errors are logged and not rethrown. Streams can be read at any pace.

import type { Cancel } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { withJson } from "../../core/json-view.js";
import type { LogIndex, NodeId, Term } from "../../core/types.js";
import type { Membership } from "../membership/membership.js";
import type { SpaceState } from "../ports/log.js";
import { BufferedEvents, type EventStream, type EventStreamOptions } from "./event-stream.js";
import type { Divergence, NodeRole } from "./status.js";

/** The events that a node emits, with their payloads. */
export interface NodeEvents {
  /** The leader known to this node changed. `leaderId` is undefined if there is none. */
  readonly leader: { readonly leaderId: NodeId | undefined; readonly term: Term };
  readonly role: { readonly role: NodeRole; readonly term: Term };
  /** This node, the leader, is about to transfer leadership. Commands that a listener proposes precede the transfer. */
  readonly transfer: { readonly to: NodeId };
  /** This node applied a membership. `removed` is true if the node was in the previous membership but is not in this one. */
  readonly membership: { readonly membership: Membership; readonly removed: boolean };
  /** This node created a snapshot for a peer, or installed a peer's snapshot. */
  readonly snapshot: {
    readonly kind: "created" | "installed";
    readonly index: LogIndex;
    readonly term: Term;
  };
  /** The event loop was blocked for `stalledMs`. `skippedTicks` is the number of ticks that Raft did not count. */
  readonly stall: { readonly stalledMs: number; readonly skippedTicks: number };
  /** The node started or stopped rejecting new commands for lack of space. */
  readonly space: { readonly state: SpaceState };
  /** The state of this replica was found to differ from that of a majority. */
  readonly divergence: Divergence;
  /** The node has failed. It acknowledges nothing after this event. */
  readonly fatal: { readonly error: Error };
}

type Listener<K extends keyof NodeEvents> = (event: NodeEvents[K]) => void;
type Listeners<Names extends keyof NodeEvents = keyof NodeEvents> = { [K in Names]?: Set<Listener<K>> };

export class EventHub {
  /** Each set is created with its first listener, because most groups have few. */
  readonly #listeners: Listeners = {};
  /** One function per open stream, which ends it. */
  readonly #streams = new Set<() => void>();
  #ended = false;

  constructor(private readonly logger: Logger) {}

  on<K extends keyof NodeEvents>(name: K, listener: Listener<K>): Cancel {
    const byName: Listeners<K> = this.#listeners;
    const listeners = byName[name] ?? new Set();
    byName[name] = listeners;
    // The wrapper lets the same function be registered twice, and each registration be cancelled separately.
    const own: Listener<K> = (event) => listener(event);
    listeners.add(own);
    return () => {
      listeners.delete(own);
    };
  }

  /** @throws RaftNodeError `invalidArgument` for a capacity out of range. */
  stream<K extends keyof NodeEvents>(name: K, options: EventStreamOptions): EventStream<NodeEvents[K]> {
    const end = () => stream.end();
    const stream = new BufferedEvents<NodeEvents[K]>(options, () => {
      cancel();
      this.#streams.delete(end);
    });
    const cancel = this.on(name, (event) => stream.push(event));
    this.#streams.add(end);
    if (this.#ended || options.signal?.aborted === true) stream.end();
    return stream;
  }

  /** Ends all streams. Streams that are opened later end immediately. */
  end(): void {
    this.#ended = true;
    for (const end of [...this.#streams]) end();
  }

  emit<K extends keyof NodeEvents>(name: K, event: NodeEvents[K]): void {
    const listeners: Set<Listener<K>> | undefined = this.#listeners[name];
    if (listeners === undefined) return;
    withJson(event);
    for (const listener of [...listeners]) {
      try {
        const result: unknown = listener(event);
        if (result instanceof Promise) result.catch((error: unknown) => this.#logListenerError(error, name));
      } catch (error) {
        this.#logListenerError(error, name);
      }
    }
  }

  #logListenerError(error: unknown, event: keyof NodeEvents): void {
    this.logger.error({ error, event }, "an event listener threw an error");
  }
}
