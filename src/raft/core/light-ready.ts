// Creates a `LightReady` whose work stays in the node until the embedder reads it. A loop for etcd/raft ignores the result of
// `advance`, and would otherwise skip committed entries.

import type { Entry, Message } from "../../gen/eraftpb_pb.js";
import type { LightReady } from "./ready.js";
import type { LogIndex } from "./types.js";

/** Each function removes work from the node, and is called at most once. */
export interface WaitingWork {
  takeEntries(): readonly Entry[];
  takeMessages(): readonly Message[];
}

/** The getters are own properties, so that a copy of the result has the work too. */
export function lazyLightReady(commitIndex: LogIndex | undefined, work: WaitingWork): LightReady {
  let entries: readonly Entry[] | undefined;
  let messages: readonly Message[] | undefined;
  return {
    commitIndex,
    get committedEntries() {
      entries ??= work.takeEntries();
      return entries;
    },
    get messages() {
      messages ??= work.takeMessages();
      return messages;
    },
  };
}
