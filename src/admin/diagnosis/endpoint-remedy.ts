// Chooses the advice for an endpoint at which no node has responded.

import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { reportsEarlyClose } from "../../rpc/transport-errors.js";

/** Starting a node does not help where a process is already listening. @param why the message of the failure */
export function remedyForEndpoint(why: string): Remedy {
  return reportsEarlyClose(why) ? remedy("checkListener") : remedy("nameEndpoints");
}
