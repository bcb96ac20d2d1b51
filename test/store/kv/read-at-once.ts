// Synchronous reads of the store, for tests and the simulator.

import type { TxnRequest, TxnResponse } from "../../../src/gen/etcd/rpc_pb.js";
import type { RangeRequest, RangeResponse } from "../../../src/gen/raftnode/kv_pb.js";
import { readEtcdTxn } from "../../../src/store/etcd/etcd-reads.js";
import type { KvEvent, KvHistory } from "../../../src/store/kv/history/kv-history.js";
import { prefixSpan } from "../../../src/store/kv/kv-key-range.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { readRangePage } from "../../../src/store/kv/service/kv-range-pages.js";
import { finish } from "../../../src/util/work.js";

export function readRange(
  machine: Parameters<typeof readRangePage>[0],
  request: RangeRequest,
): RangeResponse {
  return finish(readRangePage(machine, request));
}

export function readTxn(machine: Pick<KvStateMachine, "read">, txn: TxnRequest): TxnResponse {
  return finish(machine.read((view) => readEtcdTxn(view, txn)));
}

export function eventsAt(history: KvHistory, revision: bigint): readonly KvEvent[] {
  const events: KvEvent[] = [];
  for (let position: number | undefined = 0; position !== undefined;) {
    const part = history.read(revision, prefixSpan(""), position);
    events.push(...part.events);
    position = part.next;
  }
  return events;
}
