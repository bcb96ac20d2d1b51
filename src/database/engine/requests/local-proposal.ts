// A request that was made on the leader reaches the evaluator as the same object, so it can carry more than its bytes. Looking that
// up in a `WeakMap` would slow down every garbage collection while requests wait.

import { IS_ANNOTATED } from "../../../raft/runtime/requests/annotated-command.js";
import { type AsyncContext, currentContext } from "../../../util/async-context.js";
import type { DecodedInput } from "../../sending/decoded-input.js";
import type { Batch } from "./operator-command.js";

export class LocalProposal extends Uint8Array<ArrayBufferLike> {
  readonly [IS_ANNOTATED] = true;
  /** The async context of the call, in which the schema and the handler run. */
  asyncContext: AsyncContext | undefined;
  decoded: DecodedInput | undefined;
  /**
   * An operator's rows. As bytes, a row could be too large for a request though it fits into an entry. Neither a client that may propose
   * any bytes nor an application's command of the same name can set this field.
   */
  batch: Batch | undefined;
}
// An application's `ReplicaPort.write` receives every entry as a Buffer, whose deprecated constructor cannot be extended.
Object.setPrototypeOf(LocalProposal.prototype, Buffer.prototype);
LocalProposal.prototype.constructor = Buffer;

/** Returns the entry's bytes without copying them, with the current async context. */
export function localProposal(entry: Uint8Array, decoded: DecodedInput | undefined): LocalProposal {
  const proposal = new LocalProposal(entry.buffer, entry.byteOffset, entry.length);
  proposal.asyncContext = currentContext();
  proposal.decoded = decoded;
  return proposal;
}
