// Remembers which revision the store had at certain times, for compaction by age. The marks are replicated, so that they outlast
// restarts and the replacement of members.

import { create } from "@bufbuild/protobuf";
import { type KvRevisionTime, KvRevisionTimeSchema } from "../../../gen/records/store_pb.js";

/** Part of the replicated state machine. Automatic compaction needs about a dozen. */
const MAX_MARKS = 64;

interface Revisions {
  readonly revision: bigint;
  readonly compactedRevision: bigint;
}

export class RevisionTimes {
  #marks: readonly KvRevisionTime[] = [];

  /** In the order of their revisions. Their times come from the clocks of different leaders, so they may be in any order. */
  get marks(): readonly KvRevisionTime[] {
    return this.#marks;
  }

  load(marks: readonly KvRevisionTime[]): void {
    this.#marks = marks;
  }

  /** Records the current revision, and forgets the marks that a compaction has passed. */
  mark({ revision, compactedRevision }: Revisions, timeMs: bigint): void {
    const kept = this.#marks.filter((mark) => mark.revision > compactedRevision);
    this.#marks = [...kept, create(KvRevisionTimeSchema, { revision, timeMs })].slice(-MAX_MARKS);
  }
}
