// A PeerInbox that records what a transport delivers and reports.

import type { Message } from "../gen/eraftpb_pb.js";
import type { NodeId } from "../raft/core/types.js";
import type { PeerInbox } from "../raft/runtime/ports/transport.js";
import { systemClock } from "../util/system-clock.js";

const DEFAULT_TIMEOUT_MS = 20_000;

/** Stands in for a node in tests of a transport. */
export class RecordingInbox implements PeerInbox {
  /** Every message that arrived, in order. */
  readonly stepped: Message[] = [];
  /** The number of messages in each call of `step`. */
  readonly batches: number[] = [];
  readonly unreachable: NodeId[] = [];
  readonly snapshotReports: { readonly id: NodeId; readonly delivered: boolean }[] = [];
  /** While this is set, `step` throws it. */
  refusal: Error | undefined;
  admitted: (from: NodeId) => boolean = () => true;
  isClosed = false;
  readonly #waiters: (() => void)[] = [];

  constructor(readonly id: NodeId) {}

  admits(from: NodeId): boolean {
    return !this.isClosed && this.admitted(from);
  }

  step(messages: readonly Message[]): void {
    if (this.refusal !== undefined) throw this.refusal;
    for (const message of messages) this.stepped.push(message);
    this.batches.push(messages.length);
    this.#wake();
  }

  reportUnreachable(id: NodeId): void {
    this.unreachable.push(id);
    this.#wake();
  }

  reportSnapshot(id: NodeId, delivered: boolean): void {
    this.snapshotReports.push({ id, delivered });
    this.#wake();
  }

  /**
   * Resolves when `condition` holds. It is checked after every recorded event.
   * @throws Error after `timeoutMs`, with a summary of the recorded events.
   */
  async until(condition: (inbox: RecordingInbox) => boolean, timeoutMs = DEFAULT_TIMEOUT_MS): Promise<void> {
    let expired = false;
    const cancel = systemClock.after(timeoutMs, () => {
      expired = true;
      this.#wake();
    });
    try {
      while (!condition(this)) {
        if (expired) throw new Error(`timed out after ${timeoutMs} ms; recorded: ${this.#summary()}`);
        await new Promise<void>((resolve) => this.#waiters.push(resolve));
      }
    } finally {
      cancel();
    }
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }

  #summary(): string {
    const reports = this.snapshotReports.map(
      ({ id, delivered }) => `${id} ${delivered ? "" : "not "}delivered`,
    );
    return `${this.stepped.length} messages, unreachable: [${this.unreachable.join(", ")}], snapshots: [${reports.join(", ")}]`;
  }
}
