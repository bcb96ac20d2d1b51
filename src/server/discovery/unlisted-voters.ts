// Warns of voters that do not respond and are not in this node's `addresses`, as after a StatefulSet was scaled down. Nothing will
// start them again, yet they count towards the majority. Only a person can tell that case from a stale list, so nobody is removed.
//
// Every node checks its own list, because the leader may still have the old one, or there may be no leader.

import type { NodeId } from "../../raft/core/types.js";
import { isVoter } from "../../raft/runtime/membership/membership.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { isSameAddress } from "../../util/same-address.js";
import type { MemberAddress } from "../services/membership/reachability.js";
import { unlistedVoterWarning } from "./advice.js";
import { PeriodicVisits } from "./periodic-visits.js";
import type { DiscoveringNode, Sighting, Visit } from "./ports.js";
import { ELECTION_TIMEOUTS_BEFORE_WARNING, REPEAT_WARNING_MS } from "./wait-log.js";

export interface UnlistedVotersOptions {
  readonly node: Pick<
    DiscoveringNode,
    "electionTimeoutMs" | "isLeader" | "leaderId" | "membership" | "internals"
  >;
  readonly addresses: readonly string[];
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

interface Silence {
  /** When the first call failed. */
  readonly sinceMs: number;
  readonly warnedAtMs?: number;
}

export class UnlistedVoters {
  readonly #options: UnlistedVotersOptions;
  readonly #visits: PeriodicVisits;
  readonly #silences = new Map<NodeId, Silence>();

  constructor(options: UnlistedVotersOptions, visit: Visit) {
    this.#options = options;
    this.#visits = new PeriodicVisits(visit, options.clock, options.node.electionTimeoutMs);
  }

  /** The unlisted voters that this node has warned of, and that have not responded since. */
  get silent(): MemberAddress[] {
    return this.#suspects().filter(({ id }) => this.#silences.get(id)?.warnedAtMs !== undefined);
  }

  /** Call it in every round. */
  check(): void {
    const suspects = this.#suspects();
    for (const id of this.#silences.keys())
      if (!suspects.some((suspect) => suspect.id === id)) this.#silences.delete(id);
    this.#visits.call(
      suspects.map(({ address }) => address),
      (sighting) => this.#onResult(sighting),
    );
  }

  /** Returns the unlisted voters from which Raft has no recent message. On a follower, that is usually all but the leader. */
  #suspects(): MemberAddress[] {
    const { node, addresses } = this.#options;
    return [...node.membership.addresses]
      .map(([id, address]) => ({ id, address }))
      .filter(({ address }) => !addresses.some((listed) => isSameAddress(listed, address)))
      .filter(({ id }) => isVoter(node.membership, id) && !node.internals.isActive(id));
  }

  #onResult(sighting: Sighting): void {
    const voter = this.#suspects().find(({ address }) => address === sighting.address);
    if (voter === undefined) return;
    // A node that runs with the option `members` has no discovery service, so its id is unknown. It may be the voter, unless this
    // node is the leader, which would have heard from the voter through Raft.
    const mayBeVoter = sighting.lacksDiscovery === true && !this.#options.node.isLeader;
    if (sighting.responder?.id === voter.id || mayBeVoter) this.#silences.delete(voter.id);
    else this.#onSilence(voter, sighting);
  }

  #onSilence(voter: MemberAddress, sighting: Sighting): void {
    const { node, clock, logger } = this.#options;
    const nowMs = clock.nowMs();
    const silence = this.#silences.get(voter.id) ?? { sinceMs: nowMs };
    const dueAtMs =
      silence.warnedAtMs === undefined
        ? silence.sinceMs + ELECTION_TIMEOUTS_BEFORE_WARNING * node.electionTimeoutMs
        : silence.warnedAtMs + REPEAT_WARNING_MS;
    const isDue = nowMs >= dueAtMs;
    this.#silences.set(voter.id, isDue ? { ...silence, warnedAtMs: nowMs } : silence);
    if (!isDue) return;
    logger.warn(
      { peer: voter.id.toString(), address: voter.address, needsAction: true },
      unlistedVoterWarning(voter.id, sighting, node.leaderId !== undefined),
    );
  }
}
