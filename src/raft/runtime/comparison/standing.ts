// What the comparisons have shown about this replica, and whether it may serve.

import { withJson } from "../../core/json-view.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { EventHub } from "../events.js";
import type { NodeContext } from "../node-context.js";
import { divergedMeanwhile, quarantined } from "../requests/request-errors.js";
import type { Divergence, DivergenceStore } from "./options.js";
import type { StateAgreement, StateComparison } from "./verdict.js";

/** Whether the replica's state differs from that of another member, with or without a majority. */
export function differs(agreement: StateAgreement | undefined): boolean {
  return agreement?.divergedIndex !== undefined || agreement?.disputedIndex !== undefined;
}

export interface StandingContext extends Pick<NodeContext, "calls" | "logger" | "metrics" | "wake"> {
  readonly events: Pick<EventHub, "emit">;
}

export interface StandingParts {
  readonly id: NodeId;
  readonly quarantines: boolean;
  readonly store: DivergenceStore | undefined;
  /** Replaces the stored snapshot, if there is one. */
  readonly renewSnapshot: () => Promise<unknown>;
}

const ADVICE = "`placement-center state diff` shows the differences (docs/diverged-replicas.md)";

export class Standing {
  #agreedIndex: LogIndex = 0n;
  #divergence: Divergence | undefined;
  #disputedIndex: LogIndex | undefined;
  /** Counts the results, so that a later one cancels a recovery in progress. */
  #results = 0;

  constructor(
    private readonly context: StandingContext,
    private readonly parts: StandingParts,
  ) {
    this.#divergence = parts.store?.initial;
  }

  get hasDiverged(): boolean {
    return this.#divergence !== undefined;
  }

  get isQuarantined(): boolean {
    return this.parts.quarantines && this.hasDiverged;
  }

  view(): StateAgreement {
    return withJson({
      agreedIndex: this.#divergence?.agreedIndex ?? this.#agreedIndex,
      divergedIndex: this.#divergence?.index,
      disputedIndex: this.#disputedIndex,
      quarantined: this.isQuarantined,
    });
  }

  async record(result: StateComparison): Promise<void> {
    const { id } = this.parts;
    const { index, majority, differing } = result;
    this.#results += 1;
    if (majority.length > 0) this.#disputedIndex = undefined;
    if (majority.includes(id)) await this.#agreed(index);
    else if (!differing.includes(id)) return;
    else if (majority.length > 0) this.#diverged(result);
    else this.#disputed(result);
  }

  /** The state is now the leader's. */
  restored(): void {
    this.#results += 1;
    this.#agreedIndex = 0n;
    this.#disputedIndex = undefined;
    if (this.hasDiverged) this.#set(undefined);
  }

  async #agreed(index: LogIndex): Promise<void> {
    this.#agreedIndex = index;
    if (!this.hasDiverged) return;
    const results = this.#results;
    try {
      // It may hold the diverged state, which a restart would load, or a peer receive.
      await this.parts.renewSnapshot();
    } catch (error) {
      this.context.logger.warn({ error }, "the state agrees again, but its snapshot could not be replaced");
      return;
    }
    if (results !== this.#results) return;
    this.context.logger.warn({ index }, "the state of this replica agrees with the majority again");
    this.#set(undefined);
  }

  #diverged({ index, majority }: StateComparison): void {
    if (this.hasDiverged) return;
    const { calls, events, logger, metrics } = this.context;
    const divergence: Divergence = { agreedIndex: this.#agreedIndex, index };
    this.#set(divergence);
    metrics.count("divergences");
    logger.error(
      { ...divergence, majority: majority.map(String), quarantined: this.isQuarantined },
      `the state of this replica differs from that of the majority: ${ADVICE}`,
    );
    if (this.isQuarantined) {
      calls.failSome((kind, isNotApplied) => {
        if (kind === "proposal") return isNotApplied ? quarantined("noLeader") : divergedMeanwhile();
        return kind === "read" ? quarantined("readDropped") : undefined;
      });
    }
    events.emit("divergence", divergence);
  }

  #disputed({ index, differing }: StateComparison): void {
    if (this.#disputedIndex !== undefined) return;
    this.#disputedIndex = index;
    this.context.logger.error(
      { index, members: differing.map(String) },
      `the states of the replicas differ, and no majority agrees, so none is quarantined: ${ADVICE}`,
    );
  }

  #set(divergence: Divergence | undefined): void {
    this.#divergence = divergence;
    this.parts.store?.save(divergence);
    this.context.wake();
  }
}
