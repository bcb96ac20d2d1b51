// Membership changes on their way: proposed one by one, and answered when their entry is applied here. Raft lets
// one pass at a time; the place of another is taken by an empty entry, and that is how its proposer learns of it.

import { ConfChangeError } from "../../core/errors.js";
import type { EntryId } from "../../core/log/raft-log.js";
import type { RawNode } from "../../core/raw-node.js";
import type { ConfChangeV2, Entry } from "../../gen/eraftpb_pb.js";
import { RaftNodeError } from "../errors.js";
import type { ConfChangeOutcome } from "../loop/applier.js";
import type { NodeContext } from "../node-context.js";
import type { Call, CallOptions } from "../requests/calls.js";
import { EntryCalls } from "../requests/entry-calls.js";
import { droppedBy, tooManyWaiting } from "../requests/request-errors.js";
import { isJoint, type Membership } from "./membership.js";

/** Changes that wait at most; one is carried out at a time anyway. */
const MAX_PENDING = 64;
const NO_CONTEXT = new Uint8Array(0);

interface PendingChange {
  readonly change: ConfChangeV2;
  readonly call: Call<Membership>;
  /** Answer only when the joint configuration that it begins has been left again. */
  readonly untilLeft: boolean;
  entryId: EntryId | undefined;
}

export class ConfChanges {
  readonly #entries: EntryCalls<PendingChange>;
  /** Applied; those of them that stay wait for the joint configuration to be left. */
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
   * Changes that are still queued were checked and encoded for the membership before. Raft would let them pass now: a new address
   * for a node that has just been removed would add it again.
   */
  membershipChanged(): void {
    for (const { call } of this.#entries.takeQueued()) {
      this.context.metrics.count("membershipRefusals");
      call.reject(new RaftNodeError("membershipRefused", "another change was applied meanwhile; retry"));
    }
  }

  /** An entry that changes no membership was applied: a change that waited at its place has lost it. */
  passed(entry: Entry): void {
    const own = this.#entries.takeApplied(entry);
    if (own === undefined) return;
    this.context.metrics.count("membershipRefusals");
    own.call.reject(
      new RaftNodeError(
        "membershipRefused",
        "another change is pending, or this one does not fit a joint configuration; retry when it is done",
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

  /** Answers those whose change is in force for good. */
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
      const outcome = node.proposeConfChange(NO_CONTEXT, pending.change);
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
