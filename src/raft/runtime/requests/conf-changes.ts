// Tracks pending membership changes. Each resolves when its entry is applied on this node. Raft allows one change at a time and
// replaces any other with an empty entry, which is how its proposer learns of the rejection.

import type { ConfChangeV2, Entry } from "../../../gen/eraftpb_pb.js";
import { confChangeProposal } from "../../core/confchange/conf-change.js";
import { ConfChangeError } from "../../core/errors.js";
import type { EntryId } from "../../core/log/raft-log.js";
import type { RawNode } from "../../core/raw-node.js";
import type { ConfChangeOutcome } from "../apply/applier.js";
import type { Call, CallOptions } from "../calls/calls.js";
import { RaftNodeError } from "../errors.js";
import { isJoint, type Membership } from "../membership/membership.js";
import { refused } from "../membership/membership-change.js";
import type { NodeContext } from "../node-context.js";
import { EntryCalls } from "./entry-calls.js";
import { droppedBy, tooManyWaiting } from "./request-errors.js";

/** Maximum number of pending changes. Only one runs at a time anyway. */
const MAX_PENDING = 64;

interface PendingChange {
  readonly change: ConfChangeV2;
  readonly call: Call<Membership>;
  /** Whether to resolve only after the group has left the joint configuration that this change enters. */
  readonly untilLeft: boolean;
  entryId: EntryId | undefined;
}

export class ConfChanges {
  readonly #entries: EntryCalls<PendingChange>;
  /** Applied changes that are waiting for the group to leave the joint configuration. */
  #joint: PendingChange[] = [];

  constructor(private readonly context: NodeContext) {
    this.#entries = new EntryCalls(context, "the change");
  }

  submit(
    change: ConfChangeV2,
    untilLeft: boolean,
    callOptions: CallOptions | undefined,
  ): Promise<Membership> {
    const { count } = this.#entries;
    if (count >= MAX_PENDING) throw tooManyWaiting(count, "membership changes");
    const call: Call<Membership> = this.context.calls.open("membership", callOptions, {
      outcome: () => this.#entries.outcomeOf(pending),
      isNotApplied: () => pending.entryId === undefined,
      ended: () => this.#ended(pending),
    });
    const pending: PendingChange = { change, call, untilLeft, entryId: undefined };
    this.#entries.add(pending);
    return call.promise;
  }

  flush(node: RawNode): void {
    for (const pending of this.#entries.takeQueued()) this.#propose(node, pending);
  }

  /**
   * Rejects queued changes, because they were checked and encoded against the previous membership. Raft would accept them: an
   * address update for a node that was just removed would add it again.
   */
  membershipChanged(): void {
    for (const { call } of this.#entries.takeQueued()) {
      this.context.metrics.count("membershipRefusals");
      call.reject(new RaftNodeError("membershipRefused", "another change was applied meanwhile; retry"));
    }
  }

  /** Called for an applied entry that is not a membership change. Rejects the change that was waiting at its position. */
  passed(entry: Entry): void {
    const own = this.#entries.takeApplied(entry);
    if (own === undefined) return;
    this.context.metrics.count("membershipRefusals");
    own.call.reject(
      refused(
        "another change is pending, or this one does not fit a joint configuration; retry when it has completed",
        { condition: "changePending" },
      ),
    );
  }

  applied(entry: Entry, outcome: ConfChangeOutcome): void {
    const own = this.#entries.takeApplied(entry);
    if (outcome.kind === "refused") {
      const { error } = outcome;
      this.context.metrics.count("membershipRefusals");
      own?.call.reject(new RaftNodeError("membershipRefused", error.message, { cause: error }));
      return;
    }
    if (own !== undefined) this.#joint.push(own);
    this.settle(outcome.membership);
  }

  /** Resolves the calls whose change is complete. */
  settle(membership: Membership): void {
    const joint = isJoint(membership);
    for (const { call, untilLeft } of [...this.#joint]) {
      if (!joint || !untilLeft) call.resolve(membership);
    }
  }

  skippedBySnapshot(index: bigint): void {
    this.#entries.skippedBySnapshot(index);
  }

  #propose(node: RawNode, pending: PendingChange): void {
    try {
      // Unlike `proposeConfChange`, `step` turns a second change into an empty entry, so its call fails only once the first is applied.
      const outcome = node.step(confChangeProposal(pending.change));
      if (!outcome.accepted) {
        pending.call.reject(droppedBy(node, outcome.reason));
      } else if (outcome.appended === undefined) {
        pending.call.reject(new RaftNodeError("outcomeUnknown", "the change was forwarded"));
      } else {
        this.#entries.appended(pending, outcome.appended);
      }
    } catch (error) {
      if (!(error instanceof ConfChangeError)) throw error;
      pending.call.reject(new RaftNodeError("invalidArgument", error.message, { cause: error }));
    }
  }

  #ended(pending: PendingChange): void {
    this.#entries.ended(pending);
    this.#joint = this.#joint.filter((other) => other !== pending);
  }
}
