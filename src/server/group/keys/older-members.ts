// Finds out whether a member of a group runs version 0.15.0, whose receipts know neither the method nor the caller of a write.

import type { NodeId } from "../../../raft/core/types.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { Clock } from "../../../util/clock.js";
import type { PeerReports } from "../../process/peers/peer-reports.js";

const SURVEY_VALID_MS = 1_000;
/** A member that has not responded is asked in the background for this long, so that it delays no further write. */
const SILENCE_MS = 10_000;

export class OlderMembers {
  readonly #silentUntilMs = new Map<NodeId, number>();
  #survey: Promise<unknown> | undefined;
  #validUntilMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly node: Pick<RaftNode, "id" | "membership">,
    private readonly reports: Pick<PeerReports, "of" | "lastOf">,
    private readonly clock: Pick<Clock, "nowMs">,
  ) {}

  /** The responses that writes are waiting for. */
  get pendingSurvey(): Promise<unknown> | undefined {
    return this.#survey;
  }

  /** Call it after `survey`. A member that has never responded does not count. */
  exist(): boolean {
    return this.#doubtful().some(([id]) => this.reports.lastOf(id)?.entryFormat === 0);
  }

  /** Asks the members that may be older. Returns undefined if there is nothing to wait for. */
  survey(): Promise<unknown> | undefined {
    const nowMs = this.clock.nowMs();
    if (this.#survey !== undefined || nowMs < this.#validUntilMs) return this.#survey;
    const responses = this.#doubtful().flatMap(([id, address]) => this.#ask(id, address) ?? []);
    this.#validUntilMs = nowMs + SURVEY_VALID_MS;
    if (responses.length === 0) return undefined;
    this.#survey = Promise.allSettled(responses);
    // The waiting writes continue right after this callback, so no new one can come between them.
    void this.#survey.then(() => {
      this.#survey = undefined;
    });
    return this.#survey;
  }

  /** A member that has reported a newer version is not asked again. */
  #doubtful(): (readonly [id: NodeId, address: string])[] {
    const { node, reports } = this;
    return [...node.membership.addresses].filter(
      ([id]) => id !== node.id && (reports.lastOf(id)?.entryFormat ?? 0) === 0,
    );
  }

  #ask(id: NodeId, address: string): Promise<void> | undefined {
    const { reports, clock } = this;
    const isSilent = clock.nowMs() < (this.#silentUntilMs.get(id) ?? Number.NEGATIVE_INFINITY);
    const asked = reports.of(id, address, true).then((report) => {
      if (report === undefined) this.#silentUntilMs.set(id, clock.nowMs() + SILENCE_MS);
      else this.#silentUntilMs.delete(id);
    });
    return isSilent ? undefined : asked;
  }
}
