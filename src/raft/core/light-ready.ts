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

export class LazyLightReady implements LightReady {
  // The getters are own properties, so that a copy of the result has the work too. All instances share them, because getters in an
  // object literal would double the cost of a sole voter's proposal.
  static readonly #ENTRIES: PropertyDescriptor = {
    enumerable: true,
    get(this: LazyLightReady) {
      this.#entries ??= this.#work.takeEntries();
      return this.#entries;
    },
  };
  static readonly #MESSAGES: PropertyDescriptor = {
    enumerable: true,
    get(this: LazyLightReady) {
      this.#messages ??= this.#work.takeMessages();
      return this.#messages;
    },
  };

  declare readonly committedEntries: readonly Entry[];
  declare readonly messages: readonly Message[];
  readonly #work: WaitingWork;
  #entries: readonly Entry[] | undefined;
  #messages: readonly Message[] | undefined;

  constructor(
    readonly commitIndex: LogIndex | undefined,
    work: WaitingWork,
  ) {
    this.#work = work;
    Object.defineProperty(this, "committedEntries", LazyLightReady.#ENTRIES);
    Object.defineProperty(this, "messages", LazyLightReady.#MESSAGES);
  }
}
