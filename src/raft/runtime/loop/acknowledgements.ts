// Omits a follower's response to a commit notice, because it repeats the previous acknowledgement. That saves a quarter of the
// messages of a single write. It is as safe as losing the response: if the previous one was lost, the leader asks again after its next
// heartbeat, with the same commit index, and gets a response.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { isMarkedDeferrable } from "../signals.js";

export class Acknowledgements {
  #last: Message | undefined;

  /** Must be called once for each message, in the order of sending. */
  readonly isNeeded = (message: Message): boolean => {
    const last = this.#last;
    if (message.msgType !== MessageType.MsgAppendResponse) {
      // A heartbeat has brought the commit index, so the next empty append is a probe.
      if (message.commit > (last?.commit ?? 0n)) this.#last = undefined;
      return true;
    }
    this.#last = message.reject ? undefined : message;
    return last === undefined || message.reject || !onlyAdvancesCommit(last, message);
  };
}

function onlyAdvancesCommit(last: Message, next: Message): boolean {
  return (
    next.term === last.term &&
    next.index === last.index &&
    next.commit > last.commit &&
    next.priority === last.priority &&
    isMarkedDeferrable(next) === isMarkedDeferrable(last)
  );
}
