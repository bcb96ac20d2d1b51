// Decides on the leader whether the entry that makes the state a database may be appended.
//
// A state that `previous` has written moves in only when the leader has found that every member runs the database. A new group
// can begin as a database at the request of any member, because a member whose release has deleted `previous` could apply nothing else.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { AppendPosition } from "../../raft/runtime/ports.js";
import { formatWith } from "../formats.js";
import { encodeSetup, type MachineEntry } from "../ledger/entry-format.js";
import type { ReplicaState } from "../state/replica-state.js";

/** Returns the entry that makes a blank state a database. */
export function encodeBeginning(): Uint8Array {
  return encodeSetup(formatWith("database"), "");
}

/** The same bytes as the leader's own proposal. The gate recognises this instance, which no other node can send. */
export const MOVE_IN = encodeBeginning();

export function makesDatabase(entry: MachineEntry): boolean {
  return entry.kind === "setup" && entry.format === formatWith("database");
}

export function notYetDatabase(): RaftNodeError {
  return new RaftNodeError(
    "proposalDropped",
    "the state is not a database yet: every node must run one first",
  );
}

export class MoveInGate {
  /** The last entry that this leader has appended for `previous`. */
  #last: AppendPosition | undefined;

  constructor(private readonly state: Pick<ReplicaState, "backend">) {}

  /** Call it for each entry that is appended while `previous` applies. @throws RaftNodeError */
  admit(entry: MachineEntry, data: Uint8Array, position: AppendPosition): void {
    if (!makesDatabase(entry)) this.#last = position;
    else if (data !== MOVE_IN && !this.#isBlankAt(position)) throw notYetDatabase();
  }

  #isBlankAt({ term }: AppendPosition): boolean {
    const { ledger, appliedIndex } = this.state.backend;
    return ledger.isBlank && (this.#last?.term !== term || this.#last.index <= appliedIndex);
  }
}
