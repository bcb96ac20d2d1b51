// Finds out whether a member of a group runs version 0.15.0, whose receipts know neither the method nor the caller of a write.

import type { NodeId } from "../../../raft/core/types.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { Clock } from "../../../util/clock.js";
import type { PeerReports } from "../../process/peers/peer-reports.js";

const SURVEY_VALID_MS = 1_000;
/** For this long after a member has not responded, it is asked in the background, so that it delays no further write. */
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

  /** A member that has never responded does not count, and one that has reported a newer version is not asked again. */
  async exist(): Promise<boolean> {
    const { node, reports, clock } = this;
    const doubtful = [...node.membership.addresses].filter(
      ([id]) => id !== node.id && (reports.lastOf(id)?.entryFormat ?? 0) === 0,
    );
    if (doubtful.length === 0) return false;
    if (clock.nowMs() >= this.#validUntilMs) {
      this.#validUntilMs = clock.nowMs() + SURVEY_VALID_MS;
      this.#survey = Promise.all(doubtful.map(([id, address]) => this.#ask(id, address)));
    }
    await this.#survey;
    return doubtful.some(([id]) => reports.lastOf(id)?.entryFormat === 0);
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
