// The committed log of the whole group, as observed on any node. All nodes must agree with it.

import type { LogIndex, Term } from "../../../src/raft/core/types.js";

interface Decision {
  readonly term: Term;
  /** The entry was committed in this term or earlier. */
  readonly knownInTerm: Term;
}

export class Ledger {
  /** @param given values that must be unique across all clusters */
  constructor(readonly issued: Set<string>) {}

  readonly #committed = new Map<LogIndex, Decision>();
  #highest: LogIndex = 0n;

  /** Records a committed entry. Returns the term recorded earlier for `index` if it differs, and undefined otherwise. */
  commit(index: LogIndex, term: Term, knownInTerm: Term): Term | undefined {
    const known = this.#committed.get(index);
    if (known !== undefined) return known.term === term ? undefined : known.term;
    this.#committed.set(index, { term, knownInTerm });
    if (index > this.#highest) this.#highest = index;
    return undefined;
  }

  at(index: LogIndex): Decision | undefined {
    return this.#committed.get(index);
  }

  get highest(): LogIndex {
    return this.#highest;
  }
}
