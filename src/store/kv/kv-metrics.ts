// The Prometheus metrics of the key-value store.

import type { PrometheusText } from "../../server/services/monitoring/prometheus-text.js";
import type { KvStateMachine } from "./kv-state-machine.js";

export function kvMetrics(machine: KvStateMachine): (text: PrometheusText) => void {
  return (text) => {
    const { history } = machine;
    text.gauge("mvcc_revision", "The store's revision.", machine.revision);
    text.gauge("mvcc_keys_total", "Keys in the store.", machine.recordCount);
    text.gauge("mvcc_db_total_size_in_bytes", "Size of the store's file.", machine.fileBytes);
    text.gauge(
      "mvcc_durable_lag_entries",
      "Log entries that are applied and not yet in the store's file.",
      machine.appliedIndex - machine.durableIndex,
    );
    text.gauge(
      "mvcc_sessions",
      "Client sessions, by which repeated writes are recognised.",
      machine.sessionCount,
    );
    text.gauge("mvcc_leases", "Leases that are held.", machine.leases.count);
    text.gauge("mvcc_leased_keys", "Keys that are attached to a lease.", machine.leases.keyCount);
    text.gauge(
      "mvcc_history_first_revision",
      "The oldest revision from which a watch can start.",
      history.floor + 1n,
    );
    text.gauge("mvcc_history_bytes", "Size of the change log, which holds the history.", history.bytes);
    text.gauge("mvcc_watchers_total", "Watches on this node.", history.listeners);
  };
}
