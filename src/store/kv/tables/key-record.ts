// A key together with its record.

import type { KvRecord } from "../../../gen/records/store_pb.js";

export interface KeyRecord {
  readonly key: string;
  /** The record is shared and must not be modified. */
  readonly record: KvRecord;
}
