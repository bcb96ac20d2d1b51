// Collects what an operator needs to find the records in which two states differ: a digest for each bucket of keys, and the records
// of some buckets. A first comparison shows which buckets differ, and a second one lists only those.

import { isUtf8 } from "node:buffer";
import { create } from "@bufbuild/protobuf";
import {
  type InspectedRecord,
  InspectedRecordSchema,
  type InspectStateResponse,
  InspectStateResponseSchema,
} from "../../../gen/raftnode/admin_pb.js";
import type { LogIndex } from "../../core/types.js";
import type { ContentRecord, StateContents } from "../ports/state-machine.js";

export const BUCKETS = 4_096;
/** These limits keep a response below 4 MiB, the default limit of gRPC clients. */
const MAX_RECORDS = 4_000;
const MAX_CHARS = 1_000_000;
const MAX_TEXT_CHARS = 400;

export interface Inspector {
  /** The buckets whose records are listed. */
  readonly buckets: ReadonlySet<number>;
  /** Called after each scan of the state. */
  readonly onScan: (found: InspectStateResponse) => void;
}

export class Inspection {
  readonly #digests = new Uint32Array(BUCKETS);
  readonly #records: InspectedRecord[] = [];
  #recordCount = 0;
  #chars = 0;
  #isTruncated = false;

  constructor(private readonly inspector: Inspector) {}

  add(record: ContentRecord, keyHash: number, hash: number, contents: StateContents): void {
    const bucket = (keyHash >>> 0) % BUCKETS;
    this.#digests[bucket] = (this.#digests[bucket] ?? 0) + hash;
    this.#recordCount += 1;
    if (!this.inspector.buckets.has(bucket)) return;
    this.#isTruncated = this.#records.length >= MAX_RECORDS || this.#chars >= MAX_CHARS;
    if (this.#isTruncated) return;
    const described = contents.describe?.(record) ?? record;
    const key = shortText(described[0]);
    const value = shortText(described[1]);
    this.#chars += key.length + value.length;
    this.#records.push(create(InspectedRecordSchema, { key, value, digest: hash >>> 0 }));
  }

  finish(index: LogIndex): void {
    this.inspector.onScan(
      create(InspectStateResponseSchema, {
        index,
        digests: [...this.#digests],
        recordCount: BigInt(this.#recordCount),
        records: this.#records,
        truncated: this.#isTruncated,
      }),
    );
  }
}

/** Returns text as it is, and other bytes in hexadecimal. */
export function shortText(data: string | Uint8Array): string {
  const text = typeof data === "string" ? data : textOf(data);
  return (text.length > MAX_TEXT_CHARS ? `${text.slice(0, MAX_TEXT_CHARS)}…` : text).toWellFormed();
}

function textOf(data: Uint8Array): string {
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.length);
  const end = 4 * MAX_TEXT_CHARS;
  return isUtf8(bytes) ? bytes.toString("utf8", 0, end) : `0x${bytes.toString("hex", 0, end)}`;
}
