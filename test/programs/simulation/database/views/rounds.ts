// Checks the lag of one stream. If each round begins at the applied index and sends a row at most once, a copy is never further
// behind than two rounds, each of which is at most its selection.

import type { StreamUpdate, TextRow } from "../../../../../src/database/protocol/views/view-stream.js";
import type { LogIndex } from "../../../../../src/raft/core/types.js";

export class Rounds {
  readonly #rows = new Set<string>();
  /** Undefined during a load. */
  #round: { readonly sent: Set<string>; leastIndex?: LogIndex } | undefined;

  /** Returns what is wrong with an update. @param appliedIndex that of the node when the reader asked for the update */
  problemOf(
    { reset, rows, index, isComplete }: StreamUpdate<TextRow>,
    appliedIndex: LogIndex,
  ): string | undefined {
    if (reset) {
      this.#rows.clear();
      this.#round = undefined;
    }
    const round = this.#round;
    for (const { table, keyText, valueText } of rows) {
      const id = `${table} ${keyText}`;
      if (round?.sent.has(id)) return `a round sends ${id} twice`;
      round?.sent.add(id);
      if (valueText !== undefined) this.#rows.add(id);
      else if (!this.#rows.delete(id) && round !== undefined)
        return `a round deletes ${id}, which the copy lacks`;
    }
    if (isComplete) this.#round = { sent: new Set() };
    if (round === undefined) return undefined;
    round.leastIndex ??= appliedIndex;
    return index < round.leastIndex
      ? `a round that began at ${round.leastIndex} leads only to ${index}`
      : undefined;
  }
}
