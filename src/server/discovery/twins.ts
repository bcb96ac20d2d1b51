// Detects a twin: a second cluster with this cluster's id. Twins arise, for example, when a backup is restored in every pod.
// Raft talks only to members and would not notice them, so this class calls the other listed addresses.
//
// A sole voter needs nobody's consent, so each of several would acknowledge its own writes. It therefore refuses commands while it
// may have a twin. A cluster of several voters keeps serving.

import type { NodeDescription } from "../../gen/raftnode/discovery_pb.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { isSameAddress } from "../../util/same-address.js";
import { TWIN_WARNING } from "../process/peers/twin-warning.js";
import { PeriodicVisits } from "./periodic-visits.js";
import type { DiscoveringNode, Sighting, Visit } from "./ports.js";
import { REPEAT_WARNING_MS } from "./wait-log.js";

/** A list may name a removed node for months, so these calls are rare. */
const ELECTION_TIMEOUTS_BETWEEN_CALLS = 5;

export interface TwinsOptions {
  readonly node: Pick<DiscoveringNode, "id" | "electionTimeoutMs" | "leaderId" | "membership" | "internals">;
  readonly address: string;
  readonly addresses: readonly string[];
  readonly clock: Pick<Clock, "nowMs">;
  readonly logger: Logger;
}

export class Twins {
  readonly #options: TwinsOptions;
  readonly #visits: PeriodicVisits;
  /** Calls the twins more often, so that a sole voter resumes soon after they have stopped. */
  readonly #revisits: PeriodicVisits;
  /** The listed addresses that have last led to a twin. */
  readonly #found = new Set<string>();
  /** The listed addresses whose first call since the start of a sole voter has not ended yet. */
  #unasked: readonly string[];
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: TwinsOptions, visit: Visit) {
    const { node, clock } = options;
    this.#options = options;
    this.#visits = new PeriodicVisits(visit, clock, ELECTION_TIMEOUTS_BETWEEN_CALLS * node.electionTimeoutMs);
    this.#revisits = new PeriodicVisits(visit, clock, node.electionTimeoutMs);
    this.#unasked = this.#isSoleVoter ? this.#strangers() : [];
  }

  /** Says why this node, if it leads, must refuse commands. */
  get refusal(): string | undefined {
    const { node, addresses } = this.#options;
    if (addresses.length < 2 || !this.#isSoleVoter) return undefined;
    const problem = this.#twinProblem ?? node.internals.copyWarning ?? this.#unaskedProblem;
    return problem && `it leads alone, although its addresses list other nodes; ${problem}`;
  }

  /** Calls the listed addresses that no member has. Their responses also arrive through `meet`. */
  search(): void {
    const strangers = this.#strangers();
    const record = (sighting: Sighting): void => this.#record(sighting);
    this.#unasked = this.#unasked.filter((listed) => strangers.includes(listed));
    this.#visits.call(strangers, record);
    this.#revisits.call(this.#isSoleVoter ? [...this.#found] : [], record);
  }

  /** Warns if a node that has called or responded belongs to a twin. */
  meet(other: NodeDescription): void {
    const { address, addresses, clock, logger } = this.#options;
    if (!this.#isInTwin(other)) return;
    // A stray caller that this node does not list must not be able to stop it.
    const listed = addresses.find((each) => isSameAddress(each, other.address));
    if (listed !== undefined && !isSameAddress(listed, address)) this.#found.add(listed);
    if (clock.nowMs() - this.#warnedAtMs < REPEAT_WARNING_MS) return;
    this.#warnedAtMs = clock.nowMs();
    logger.warn({ peer: other.address, needsAction: true }, TWIN_WARNING);
  }

  get #isSoleVoter(): boolean {
    const { id, membership } = this.#options.node;
    const { voters, votersOutgoing } = membership;
    return voters.length === 1 && voters[0] === id && votersOutgoing.length === 0;
  }

  get #twinProblem(): string | undefined {
    return this.#found.size === 0 ? undefined : `at ${[...this.#found].join(", ")}, ${TWIN_WARNING}`;
  }

  get #unaskedProblem(): string | undefined {
    if (this.#unasked.length === 0) return undefined;
    return `it first asks whether another cluster with its id runs at ${this.#unasked.join(", ")}`;
  }

  #strangers(): string[] {
    const { node, address, addresses } = this.#options;
    const known = [address, ...node.membership.addresses.values()];
    return addresses.filter((listed) => !known.some((each) => isSameAddress(each, listed)));
  }

  #record({ address, responder }: Sighting): void {
    this.#unasked = this.#unasked.filter((listed) => listed !== address);
    if (responder !== undefined && this.#isInTwin(responder)) this.#found.add(address);
    else this.#found.delete(address);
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
