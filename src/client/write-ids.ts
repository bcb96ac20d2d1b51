// Generates ids for a client's writes, so that the store or a database applies each write once, however often it is sent.

import type { WriteId } from "../gen/raftnode/common_pb.js";
import { WriteSequence } from "../protocol/write-sequence.js";

const CLIENT_ID_BYTES = 16;

export class WriteIds {
  readonly #clientId = crypto.getRandomValues(new Uint8Array(CLIENT_ID_BYTES));
  readonly #sequence = new WriteSequence();
  #knownRevision = 0n;

  /** The highest store revision seen in any response, or 0n if there has been none. */
  get knownRevision(): bigint {
    return this.#knownRevision;
  }

  learnRevision(revision: bigint): void {
    if (revision > this.#knownRevision) this.#knownRevision = revision;
  }

  /** Records a write's revision. One below the revision known when the write began means that the store was rebuilt. */
  learnWriteRevision({ knownRevision }: WriteId, revision: bigint): void {
    if (revision < knownRevision) this.#knownRevision = revision;
    else this.learnRevision(revision);
  }

  /** Returns the id that all attempts of one write share. Call `end` when the write finishes, whatever its outcome. */
  begin(): WriteId {
    const sequence = this.#sequence.begin();
    return {
      $typeName: "raftnode.v1.WriteId",
      clientId: this.#clientId,
      sequence,
      finishedBelow: this.#sequence.finishedBelow,
      knownRevision: this.#knownRevision,
    };
  }

  end({ sequence }: WriteId): void {
    this.#sequence.end(sequence);
  }
}
