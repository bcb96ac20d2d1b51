// What the owner of a node supplies, so that the node accepts idempotency keys.

import type { LogIndex } from "../../core/types.js";
import type { KnownResult } from "../ports/receipts.js";
import type { Receipts } from "./receipts.js";

export interface KeyedWrites {
  /** The node opens and halts them. */
  readonly receipts: Receipts;
  /** Whether the log may have keys although no receipt is stored, as version 0.14.0 leaves it. Default false. */
  readonly mayHaveMissedKeys?: boolean;
  /** Resolves with the reason why some member might keep no receipts, if there is one. It never rejects. */
  findObstacle(): Promise<string | undefined>;
  /** Asks each other member for the result of the command at this index. A member that is down has `none`. */
  queryResult(index: LogIndex): readonly Promise<KnownResult>[];
}
