// Warns of envelopes that this node rejects because their sender is no RaftNode, such as a loop around RawNode. Otherwise only that
// sender would learn why this node never joins or catches up.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { messageOf } from "../../../util/thrown.js";

/** A sender repeats a rejected envelope at every tick. */
const WARN_EVERY_MS = 60_000;

export class ForeignSenders {
  readonly #warnedMs = new Map<string, number>();

  constructor(private readonly parts: { readonly logger: Logger; readonly clock: Clock }) {}

  rejectedHeaders(error: unknown): void {
    this.#warn("rejected Raft messages from a sender that does not name its cluster", {
      problem: messageOf(error),
      remedy: "if it is a member, let it send the headers raft-cluster-id, raft-from and raft-address",
    });
  }

  rejectedSnapshot({ from }: Message, error: unknown): void {
    this.#warn("rejected a snapshot from a leader that is no RaftNode, so this node cannot catch up", {
      peer: from.toString(),
      problem: messageOf(error),
      remedy:
        "RaftNode cannot restore the inline snapshots of a loop around RawNode, or of raft-rs: run the leader's program on " +
        "this node too, or transfer the leadership to a RaftNode",
    });
  }

  #warn(message: string, fields: Readonly<Record<string, string>>): void {
    const { logger, clock } = this.parts;
    const nowMs = clock.nowMs();
    if (nowMs - (this.#warnedMs.get(message) ?? Number.NEGATIVE_INFINITY) < WARN_EVERY_MS) return;
    this.#warnedMs.set(message, nowMs);
    logger.warn({ ...fields, needsAction: true }, message);
  }
}
