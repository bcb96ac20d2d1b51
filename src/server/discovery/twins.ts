// Detects a twin: a second cluster with this cluster's id. Twins arise, for example, when a backup is restored in every pod.
// Raft talks only to members and would not notice them, so this class calls the other listed addresses.

import type { NodeDescription } from "../../gen/service_pb.js";
import type { Clock, Logger } from "../../raft/runtime/ports.js";
import { isSameAddress } from "../../util/same-address.js";
import { TWIN_WARNING } from "../process/peers/twin-warning.js";
import { PeriodicVisits } from "./periodic-visits.js";
import type { DiscoveringNode, Visit } from "./ports.js";
import { REPEAT_WARNING_MS } from "./wait-log.js";

/** A list may name a removed node for months, so these calls are rare. */
const ELECTION_TIMEOUTS_BETWEEN_CALLS = 5;

export interface TwinsOptions {
  readonly node: Pick<DiscoveringNode, "id" | "electionTimeoutMs" | "leaderId" | "membership">;
  readonly address: string;
  readonly addresses: readonly string[];
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

export class Twins {
  readonly #options: TwinsOptions;
  readonly #visits: PeriodicVisits;
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: TwinsOptions, visit: Visit) {
    const { node, clock } = options;
    this.#options = options;
    this.#visits = new PeriodicVisits(visit, clock, ELECTION_TIMEOUTS_BETWEEN_CALLS * node.electionTimeoutMs);
  }

  /** Calls the listed addresses that no member has. Their responses arrive through `meet`. */
  search(): void {
    const { node, address, addresses } = this.#options;
    const known = [address, ...node.membership.addresses.values()];
    this.#visits.call(addresses.filter((listed) => !known.some((each) => isSameAddress(each, listed))));
  }

  /** Warns if a node that has called or responded belongs to a twin. */
  meet(other: NodeDescription): void {
    const { clock, logger } = this.#options;
    if (!this.#isInTwin(other) || clock.nowMs() - this.#warnedAtMs < REPEAT_WARNING_MS) return;
    this.#warnedAtMs = clock.nowMs();
    logger.warn({ peer: other.address, needsAction: true }, TWIN_WARNING);
  }

  #isInTwin(other: NodeDescription): boolean {
    const { node, address } = this.#options;
    const { bootstrapId = 0n } = node.membership;
    if (!other.hasData) return false;
    if (bootstrapId !== 0n && other.bootstrapId !== 0n && bootstrapId !== other.bootstrapId) return true;
    // The bootstrap id identifies a cluster's first members and state, so it is equal after two restores of one backup under one node
    // id. A leader calls only one address for each id, so two nodes with one id that both have a leader are in different clusters.
    const hasSameId = other.id === node.id && !isSameAddress(other.address, address);
    return hasSameId && node.leaderId !== undefined && other.leaderAddress !== "";
  }
}
