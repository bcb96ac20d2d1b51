// Reports the failures of the `whileLeader` tasks in a process, for `doctor` and the metrics.

import type { GroupId } from "../../raft/core/types.js";
import type { TaskHealth } from "../../raft/tasks/task-health.js";
import type { Cancel } from "../../util/clock.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";

export class TaskMonitor {
  readonly #open = new Map<GroupId, TaskHealth>();
  #failuresOfClosed = 0;

  /** Returns the function to call when the group is closed. */
  add(id: GroupId, tasks: TaskHealth): Cancel {
    this.#open.set(id, tasks);
    return () => {
      this.#open.delete(id);
      this.#failuresOfClosed += tasks.failures;
    };
  }

  get failing(): number {
    return this.#sumOf("failing");
  }

  failingIn(id: GroupId): number {
    return this.#open.get(id)?.failing ?? 0;
  }

  writeMetrics(text: PrometheusText): void {
    if (this.#open.size === 0) return;
    text.gauge(
      "machine_leader_tasks_failing",
      "Leader tasks that have failed and not recovered.",
      this.failing,
    );
    const failures = this.#failuresOfClosed + this.#sumOf("failures");
    text.counter("machine_leader_task_failures_total", "Runs of leader tasks that threw.", failures);
  }

  #sumOf(count: "failing" | "failures"): number {
    return [...this.#open.values()].reduce((sum, tasks) => sum + tasks[count], 0);
  }
}
