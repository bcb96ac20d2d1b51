// Tells the errors that a fault can cause from those that show a bug.

import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { mayFollowFault } from "../calls.js";

export function ignoreOutage(error: unknown): undefined {
  if (!(error instanceof RaftNodeError && mayFollowFault(error.code))) throw error;
}
