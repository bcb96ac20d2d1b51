// The committed log of the whole group, as observed on any node. All nodes must agree with it.

import type { LogIndex, Term } from "../../../src/raft/core/types.js";
import type { ClusterLineage } from "./backups.js";

interface Decision {
  readonly term: Term;
  /** The entry was committed in this term or earlier. */
  readonly knownInTerm: Term;
}

export class Ledger {
  constructor(readonly lineage: ClusterLineage) {}

  readonly #committed = new Map<LogIndex, Decision>();

  /** Records a committed entry. Returns the term recorded earlier for `index` if it differs, and undefined otherwise. */
  commit(index: LogIndex, term: Term, knownInTerm: Term): Term | undefined {
    const known = this.#committed.get(index);
    if (known !== undefined) return known.term === term ? undefined : known.term;
    this.#committed.set(index, { term, knownInTerm });
    return undefined;
  }

  get decisions(): ReadonlyMap<LogIndex, Decision> {
    return this.#committed;
  }
}
