// The hooks through which a part of the runtime sees messages and ticks. `wiring/message-parts.ts` lists the parts that have any.

import type { Message } from "../../gen/eraftpb_pb.js";
import type { NodeId } from "../core/types.js";

/**
 * A part implements the hooks that it needs. They run synchronously, and must be quick. An error that escapes from one during a
 * cycle fails the node.
 */
export interface MessageHooks {
  // A peer's message passes these four, in this order.

  /** Returns true to take the message for this part. Neither the core nor a later hook sees it then. */
  intercepts?(message: Message): boolean;
  /** Sees the message before it is validated. */
  arriving?(message: Message): void;
  /** Returns false to drop the message, before later parts are asked. To Raft, it is lost. */
  accepts?(message: Message): boolean;
  /** Sees the message after the core has stepped it, or after it was dropped. */
  received?(message: Message): void;

  /** The core has learned that a message to this peer was lost. */
  unreachable?(id: NodeId): void;
  /** A tick has passed. A sleeping node has none. */
  ticked?(): void;

  // Outgoing messages pass these two, in this order.

  /** Writes signals into the core's messages. The outbox may still omit a redundant one. */
  mark?(messages: readonly Message[]): void;
  /** Sees every message that leaves, also those of the runtime itself. Returns the messages to send. */
  stamp?(messages: readonly Message[]): readonly Message[];
}

type PartWith<Name extends keyof MessageHooks> = Required<Pick<MessageHooks, Name>>;

/** Calls each hook on the parts that have it, in the order of the list. A message costs nothing for the other parts. */
export class HookList implements Required<MessageHooks> {
  readonly #intercepts: readonly PartWith<"intercepts">[];
  readonly #arriving: readonly PartWith<"arriving">[];
  readonly #accepts: readonly PartWith<"accepts">[];
  readonly #received: readonly PartWith<"received">[];
  readonly #unreachable: readonly PartWith<"unreachable">[];
  readonly #ticked: readonly PartWith<"ticked">[];
  readonly #mark: readonly PartWith<"mark">[];
  readonly #stamp: readonly PartWith<"stamp">[];

  /** @param parts undefined stands for a part that this node does not have */
  constructor(parts: readonly (MessageHooks | undefined)[]) {
    this.#intercepts = partsWith("intercepts", parts);
    this.#arriving = partsWith("arriving", parts);
    this.#accepts = partsWith("accepts", parts);
    this.#received = partsWith("received", parts);
    this.#unreachable = partsWith("unreachable", parts);
    this.#ticked = partsWith("ticked", parts);
    this.#mark = partsWith("mark", parts);
    this.#stamp = partsWith("stamp", parts);
  }

  intercepts(message: Message): boolean {
    for (const part of this.#intercepts) if (part.intercepts(message)) return true;
    return false;
  }

  arriving(message: Message): void {
    for (const part of this.#arriving) part.arriving(message);
  }

  accepts(message: Message): boolean {
    for (const part of this.#accepts) if (!part.accepts(message)) return false;
    return true;
  }

  received(message: Message): void {
    for (const part of this.#received) part.received(message);
  }

  unreachable(id: NodeId): void {
    for (const part of this.#unreachable) part.unreachable(id);
  }

  ticked(): void {
    for (const part of this.#ticked) part.ticked();
  }

  mark(messages: readonly Message[]): void {
    for (const part of this.#mark) part.mark(messages);
  }

  stamp(messages: readonly Message[]): readonly Message[] {
    let stamped = messages;
    for (const part of this.#stamp) stamped = part.stamp(stamped);
    return stamped;
  }
}

function partsWith<Name extends keyof MessageHooks>(
  name: Name,
  parts: readonly (MessageHooks | undefined)[],
): readonly PartWith<Name>[] {
  const found = parts.filter((part): part is MessageHooks & PartWith<Name> => part?.[name] !== undefined);
  // The copy has no spare capacity, which matters in a process with thousands of groups.
  return found.slice();
}
