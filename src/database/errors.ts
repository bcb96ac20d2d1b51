import { RaftNodeError } from "../raft/runtime/errors.js";

export const MAX_MESSAGE_LENGTH = 4_096;

/** A migration or the build of an index has not finished. The call that needs it is tried again until its deadline. */
export class NotYetReadable extends RaftNodeError {
  constructor(problem: string) {
    super("readDropped", problem, { outcome: "notApplied" });
  }
}
