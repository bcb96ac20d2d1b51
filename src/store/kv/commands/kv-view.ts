// The store as a command sees it while it is applied.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import type { CommandLimits } from "../kv-limits.js";
import type { KvAuth } from "../metadata/auth.js";
import type { KvLeases } from "../metadata/kv-leases.js";
import type { KvMembers } from "../metadata/kv-members.js";
import type { RevisionTimes } from "../metadata/revision-times.js";
import type { KvReader } from "../tables/kv-reader.js";

/** All writes of a command share one revision, which `revision` holds after the first write. */
export interface KvView {
  revision: bigint;
  /** The newest command format that may be in the log. */
  commandFormat: number;
  /** The limits of that format. */
  limits: CommandLimits;
  /** See KvStoreState. */
  storeId: bigint;
  /** History before this revision is discarded on every node. */
  compactedRevision: bigint;
  /** The first revision after each restore from a backup. */
  readonly restoredRevisions: readonly bigint[];
  readonly leases: KvLeases;
  readonly auth: KvAuth;
  readonly members: KvMembers;
  readonly revisionTimes: RevisionTimes;
  /** Also sees the command's own writes. */
  readonly reader: KvReader;
  /**
   * @param leaseId an existing lease, or 0n for none
   * @param previous the key's current record
   */
  put(key: string, value: Uint8Array, leaseId: bigint, previous: KvRecord | undefined): void;
  remove(key: string, previous: KvRecord): void;
}
