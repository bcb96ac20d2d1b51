import { statSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { WriteIdSchema } from "../../../src/gen/raftnode/common_pb.js";
import { PrometheusText } from "../../../src/server/services/monitoring/prometheus-text.js";
import { encodeGrantLease, encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { prefixSpan } from "../../../src/store/kv/kv-key-range.js";
import { kvMetrics } from "../../../src/store/kv/kv-metrics.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { applyAll, setCommand } from "./support.js";

test("a scrape reports the correct value for each store metric", async () => {
  const dir = temporaryFolder();
  const machine = await KvStateMachine.open({ dir, flushDelayMs: 3_600_000, history: { maxRevisions: 4 } });
  onTestFinished(() => machine.close());
  const scrape = kvMetrics(machine);
  let index = 0n;
  const apply = (data: Uint8Array) => {
    index += 1n;
    return applyAll(machine, [{ index, term: 1n, data }]);
  };
  for (const leaseId of [1n, 2n, 3n]) await apply(encodeGrantLease(leaseId, 1_000));
  for (const key of ["a", "b"]) await apply(encodeSet(key, new Uint8Array(), { leaseId: 1n }));
  await machine.flush();
  for (let client = 1; client <= 5; client += 1) {
    const writeId = create(WriteIdSchema, { clientId: Buffer.alloc(16, client), sequence: 1n });
    await apply(encodeSet(`k${client}`, new Uint8Array(), { writeId }));
  }
  await applyAll(machine, [setCommand(11n, "a", "free")]);
  for (let watcher = 0; watcher < 9; watcher += 1) machine.history.onChange(prefixSpan(""), () => undefined);
  const text = new PrometheusText("");
  scrape(text);
  const values = [...text.toString().matchAll(/^(\w+) (\S+)$/gm)].map(([, name, value]) => [
    name,
    Number(value),
  ]);
  expect(Object.fromEntries(values)).toEqual({
    mvcc_revision: 8,
    mvcc_keys_total: 7,
    mvcc_db_total_size_in_bytes: statSync(join(dir, "state.mdb")).size,
    mvcc_durable_lag_entries: 6,
    mvcc_sessions: 5,
    mvcc_leases: 3,
    mvcc_leased_keys: 1,
    mvcc_history_first_revision: 5,
    mvcc_history_bytes: machine.history.bytes,
    mvcc_watchers_total: 9,
  });
});
