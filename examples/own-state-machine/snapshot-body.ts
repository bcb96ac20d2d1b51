// Writes rows as the body of a snapshot. Its messages are limited in bytes, because a reader refuses very large ones.

import { setImmediate } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { sizeDelimitedEncode } from "@bufbuild/protobuf/wire";
import type { SnapshotSink } from "raft-node/runtime";
import { RowBatchSchema } from "./gen/placement_pb.ts";

type Row = Readonly<{ key: string; value: Uint8Array }>;

const BATCH_BYTES = 64 * 1024;

export async function writeRows(rows: Iterable<Row>, sink: SnapshotSink): Promise<void> {
  for (const batch of inBatches(rows)) {
    await sink(sizeDelimitedEncode(RowBatchSchema, create(RowBatchSchema, { rows: batch })));
    // Heartbeats need the thread too, and the sink may have resolved at once.
    await setImmediate();
  }
}

function* inBatches(rows: Iterable<Row>): Generator<Row[]> {
  const batch: Row[] = [];
  let bytes = 0;
  for (const row of rows) {
    batch.push(row);
    bytes += row.key.length + row.value.length;
    if (bytes < BATCH_BYTES) continue;
    yield batch.splice(0);
    bytes = 0;
  }
  if (batch.length > 0) yield batch;
}
