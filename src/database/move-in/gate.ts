// Decides on the leader whether the entry that makes the state a database may be appended.
//
// A state that `previous` has written moves in only when the leader has found that every member runs the database. A new group
// can begin as a database at the request of any member, because a member whose release has deleted `previous` could apply nothing else.

import type { AppendPosition, FormatProposer } from "../../raft/runtime/ports/state-machine.js";
import { encodeBeginning, makesDatabase, notYetDatabase } from "../engine/requests/proposals.js";
import type { Engine } from "../engine-port.js";
import { decodeEntry } from "../ledger/entry-format.js";

const MOVE_IN = encodeBeginning();

export class MoveInGate {
  /** The last entry that this leader has appended for `previous`. */
  #last: AppendPosition | undefined;
  #isOpen = false;

  constructor(private readonly engine: Pick<Engine, "backend">) {}

  /** Proposes the leader's own entry. Until that has ended, an equal one from another member is as good. */
  async moveIn(leader: FormatProposer): Promise<void> {
    this.#isOpen = true;
    try {
      await leader.propose(MOVE_IN);
    } finally {
      this.#isOpen = false;
    }
  }

  /** Call it for each entry that is appended while `previous` applies. @throws RaftNodeError */
  admit(data: Uint8Array, position: AppendPosition): void {
    const entry = decodeEntry(data);
    if (entry === undefined) return;
    const isOwn = this.#isOpen && Buffer.compare(data, MOVE_IN) === 0;
    if (!makesDatabase(entry)) this.#last = position;
    else if (!isOwn && !this.#isBlankAt(position)) throw notYetDatabase();
  }

  #isBlankAt({ term }: AppendPosition): boolean {
    const { ledger, appliedIndex } = this.engine.backend;
    return ledger.isBlank && (this.#last?.term !== term || this.#last.index <= appliedIndex);
  }
}
