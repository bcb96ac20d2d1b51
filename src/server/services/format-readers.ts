// Finds out which command formats the members of a group can read. A format stays allowed after a rollback, so the state alone
// does not show that a command is safe to write.

import type { MetricsResponse } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { isVoter, type Membership, memberIds } from "../../raft/runtime/membership/membership.js";
import type { PeerDialer } from "../../rpc/dialing/peer-dialer.js";
import type { Clock } from "../../util/clock.js";
import { memberMetrics } from "./query-peer.js";

export interface SurveyedMember {
  readonly id: NodeId;
  /** Undefined if the member did not respond. */
  readonly metrics: MetricsResponse | undefined;
}

interface FormatReadersOptions {
  readonly node: { readonly id: NodeId; readonly membership: Membership };
  readonly dialer: PeerDialer;
  readonly clock: Clock;
}

const RESPONSE_TIMEOUT_MS = 1_000;
/** Writes share a confirmation for this long, so that they do not each ask the members. */
const CONFIRMATION_MS = 2_000;

/** Returns 0 for a member that did not respond. Versions that predate formats report 0, and read format 1. */
export function newestFormatOf({ metrics }: SurveyedMember): number {
  return metrics === undefined ? 0 : Math.max(metrics.commandFormat, 1);
}

/** Explains why a member keeps a format from being used. */
export function obstacleOf({ id, metrics }: SurveyedMember): Error {
  if (metrics === undefined) {
    const problem = `node ${id} does not respond, and may run a version that cannot read this write`;
    return new RaftNodeError("proposalDropped", `${problem}: start it, or remove it from the cluster`);
  }
  return new ServiceError(
    "unsupported",
    `node ${id} runs an older version, which cannot read this write: upgrade every node first`,
  );
}

export class FormatReaders {
  /** The latest check of each format that is in flight or has succeeded. */
  readonly #checks = new Map<number, { readonly confirmed: Promise<void>; readonly untilMs: number }>();
  /** The newest format that the last check of it has confirmed. */
  #confirmedFormat = 1;

  constructor(private readonly options: FormatReadersOptions) {}

  /** Starts a query of each other member. None of them rejects. */
  ask(): Promise<SurveyedMember>[] {
    const { node, dialer } = this.options;
    const { membership } = node;
    const others = memberIds(membership).filter((id) => id !== node.id);
    return others.map(async (id) => {
      const address = membership.addresses.get(id);
      if (address === undefined) return { id, metrics: undefined };
      return { id, metrics: await memberMetrics(dialer, id, address, RESPONSE_TIMEOUT_MS) };
    });
  }

  /** Resolves if a majority would survive a command in a format that this node reads. @throws as `obstacleOf` */
  requireMajority(format: number): Promise<void> {
    const nowMs = this.options.clock.nowMs();
    const known = this.#checks.get(format);
    if (known !== undefined && nowMs < known.untilMs) return known.confirmed;
    const confirmed = this.#confirm(format);
    this.#checks.set(format, { confirmed, untilMs: nowMs + CONFIRMATION_MS });
    confirmed.catch(() => this.#checks.delete(format));
    return confirmed;
  }

  async #confirm(format: number): Promise<void> {
    const lacking = await this.#lackingVoters(format);
    const older = lacking.find(({ metrics }) => metrics !== undefined);
    if (older !== undefined) {
      this.#confirmedFormat = Math.min(this.#confirmedFormat, newestFormatOf(older));
      throw obstacleOf(older);
    }
    // Members that are merely slow must not stop a format that is in use.
    if (lacking[0] !== undefined && format > this.#confirmedFormat) throw obstacleOf(lacking[0]);
    this.#confirmedFormat = Math.max(this.#confirmedFormat, format);
  }

  /** Returns the voters that are older or silent, or none as soon as a majority reads the format, so a frozen member costs no time. */
  async #lackingVoters(format: number): Promise<readonly SurveyedMember[]> {
    const { id, membership } = this.options.node;
    const readers = new Set([id]);
    const isMajorityOf = (voters: readonly NodeId[]): boolean =>
      voters.length === 0 || 2 * voters.filter((voter) => readers.has(voter)).length > voters.length;
    const lacking: SurveyedMember[] = [];
    const pending = new Map(this.ask().map((query, at) => [at, query.then((member) => ({ at, member }))]));
    while (!isMajorityOf(membership.voters) || !isMajorityOf(membership.votersOutgoing)) {
      if (pending.size === 0) return lacking;
      const { at, member } = await Promise.race(pending.values());
      pending.delete(at);
      if (newestFormatOf(member) >= format) readers.add(member.id);
      else if (isVoter(membership, member.id)) lacking.push(member);
    }
    return [];
  }
}
