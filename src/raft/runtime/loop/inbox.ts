// Queues incoming messages until the node's next cycle. The queue is bounded by count and by bytes. Messages that do not fit are
// rejected, and the sender retries the ones that matter.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { NodeId } from "../../core/types.js";
import { RaftNodeError } from "../errors.js";

/** The approximate memory overhead of an entry and of a message, excluding the payload. */
const ENTRY_OVERHEAD_BYTES = 48;
const MESSAGE_OVERHEAD_BYTES = 160;

export interface InboxOptions {
  readonly capacityMessages: number;
  readonly capacityBytes: number;
}

/** The transport's report on a delivery. */
export type DeliveryReport =
  | { readonly kind: "unreachable"; readonly id: NodeId }
  | { readonly kind: "snapshot"; readonly id: NodeId; readonly delivered: boolean };

export class Inbox {
  #messages: Message[] = [];
  #bytes = 0;
  /** Keyed by kind and peer, so that repeated reports use no extra memory. */
  #reports: Map<string, DeliveryReport> | undefined;

  constructor(private readonly options: InboxOptions) {}

  get size(): number {
    return this.#messages.length;
  }

  /**
   * Queues all of the messages or none. An empty inbox accepts any batch, or a batch larger than the capacity could never be
   * delivered.
   * @throws RaftNodeError `inboxFull`.
   */
  offer(messages: readonly Message[]): void {
    let bytes = 0;
    for (const message of messages) bytes += weightOf(message);
    const fits =
      this.#messages.length + messages.length <= this.options.capacityMessages &&
      this.#bytes + bytes <= this.options.capacityBytes;
    if (!fits && this.#messages.length > 0) {
      throw new RaftNodeError(
        "inboxFull",
        `the inbox holds ${this.#messages.length} messages of ${this.#bytes} bytes; retry later`,
      );
    }
    for (const message of messages) this.#messages.push(message);
    this.#bytes += bytes;
  }

  report(report: DeliveryReport): void {
    this.#reports ??= new Map();
    this.#reports.set(`${report.kind} ${report.id}`, report);
  }

  /** Removes and returns the oldest messages, up to `maxBytes` but at least one. */
  takeMessages(maxBytes: number): readonly Message[] {
    let count = 0;
    let bytes = 0;
    for (const message of this.#messages) {
      const weight = weightOf(message);
      if (count > 0 && bytes + weight > maxBytes) break;
      count += 1;
      bytes += weight;
    }
    this.#bytes -= bytes;
    return this.#messages.splice(0, count);
  }

  /** Removes and returns the messages that add nothing to the log. They overtake the others, which Raft allows. */
  takeAllButAppends(): readonly Message[] {
    const taken = this.#messages.filter((message) => !addsToLog(message));
    if (taken.length > 0) this.#messages = this.#messages.filter(addsToLog);
    for (const message of taken) this.#bytes -= weightOf(message);
    return taken;
  }

  takeReports(): readonly DeliveryReport[] {
    if (this.#reports === undefined) return [];
    const taken = [...this.#reports.values()];
    this.#reports = undefined;
    return taken;
  }
}

function addsToLog({ msgType }: Message): boolean {
  return msgType === MessageType.MsgAppend || msgType === MessageType.MsgSnapshot;
}

function weightOf(message: Message): number {
  let bytes = MESSAGE_OVERHEAD_BYTES + message.context.length + (message.snapshot?.data.length ?? 0);
  for (const entry of message.entries)
    bytes += ENTRY_OVERHEAD_BYTES + entry.data.length + entry.context.length;
  return bytes;
}
