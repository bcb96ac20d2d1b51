// Ids for a client's writes, by which the store applies each write once, however often it is sent.

import { randomBytes } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { type WriteId, WriteIdSchema } from "../../gen/service_pb.js";
import { WriteSequence } from "../../machine/ledger/write-sequence.js";

const CLIENT_ID_BYTES = 16;

export class WriteIds {
  readonly #clientId = randomBytes(CLIENT_ID_BYTES);
  readonly #sequence = new WriteSequence();
  #knownRevision = 0n;

  /** The highest revision of the store that any answer has named; 0n: none did yet. */
  get knownRevision(): bigint {
    return this.#knownRevision;
  }

  learnRevision(revision: bigint): void {
    if (revision > this.#knownRevision) this.#knownRevision = revision;
  }

  /** A write cannot end below the revision that was known when it began, unless the store was rebuilt in the meantime. */
  learnWriteRevision({ knownRevision }: WriteId, revision: bigint): void {
    if (revision < knownRevision) this.#knownRevision = revision;
    else this.learnRevision(revision);
  }

  /** For all attempts of one write. `end` must be called when it has ended, in any way. */
  begin(): { readonly writeId: WriteId; readonly end: () => void } {
    const sequence = this.#sequence.begin();
    const writeId = create(WriteIdSchema, {
      clientId: this.#clientId,
      sequence,
      finishedBelow: this.#sequence.finishedBelow,
      knownRevision: this.#knownRevision,
    });
    return { writeId, end: () => this.#sequence.end(sequence) };
  }
}
