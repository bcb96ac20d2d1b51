// What the owner of a node supplies, so that the node accepts idempotency keys.

import type { LogIndex } from "../../core/types.js";
import type { KnownResult } from "../ports/receipts.js";
import type { Receipts } from "./receipts.js";

/** The end of the one obstacle that no upgrade removes. */
export const FOREIGN_MEMBER = "is another implementation of Raft, and keeps no receipts";

export interface KeyedWrites {
  /** The node opens and halts them. */
  readonly receipts: Receipts;
  /** Whether a version that keeps no receipts may have applied entries of the log. Default false. */
  readonly mayHaveMissedKeys?: boolean;
  /** Resolves with the reason why some member might keep no receipts, if there is one. It never rejects. */
  findObstacle(): Promise<string | undefined>;
  /** Asks each other member for the result of the command at this index. A member that is down has `none`. */
  queryResult(index: LogIndex): readonly Promise<KnownResult>[];
}
