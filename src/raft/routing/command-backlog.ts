// Limits the bytes of the commands that a process has accepted and not finished. A command keeps its encoded input until then, wherever
// it waits, so limits on their number alone would let a burst of large ones fill the heap. Each call counts too, because that limit on
// their number is too high for a small heap.

import type { Cancel } from "../../util/clock.js";
import { heapLimitBytes } from "../../util/heap.js";
import type { RaftNodeError } from "../runtime/errors.js";
import { DEFAULT_LIMITS } from "../runtime/options.js";
import { overloaded } from "../runtime/requests/request-errors.js";

const MIB = 1024 * 1024;
/** A fixed limit would be too high for a small heap, or refuse bursts that a large one can hold. */
const HEAP_SHARE = 1 / 3;
/** What a call holds besides its input while it waits: its request, promises and closures. */
const CALL_BYTES = 2_560;

export class CommandBacklog {
  #bytes = 0;

  constructor(
    private readonly maxBytes = Math.max(
      HEAP_SHARE * heapLimitBytes(),
      DEFAULT_LIMITS.maxPendingProposalBytes,
    ),
  ) {}

  /**
   * Returns the function that releases the bytes, or else the refusal. A single command always fits, so that one that no leader
   * would accept fails with `tooLarge`.
   */
  reserve(inputBytes: number): Cancel | RaftNodeError {
    const bytes = CALL_BYTES + inputBytes;
    if (this.#bytes > 0 && this.#bytes + bytes > this.maxBytes) {
      const limit = `${Math.round(this.maxBytes / MIB)} MiB, which grows with --max-old-space-size`;
      return overloaded(`the commands that wait on this node have reached their limit of ${limit}`);
    }
    this.#bytes += bytes;
    return () => {
      this.#bytes -= bytes;
    };
  }
}
