// What a process reports about the state machines of its groups. A kind of group adds its own monitor when it first needs one.

import type { GroupId } from "../../raft/core/types.js";
import type { HookedMachine } from "../../raft/runtime/ports/machine-hooks.js";
import type { TaskHealth } from "../../raft/tasks/task-health.js";
import type { Cancel } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import type { MachineVersions } from "../services/monitoring/metrics-service.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";

export interface KindMonitor {
  /** Returns undefined while no group of the kind is open. `tasks` selects the groups whose background work is reported. */
  versions(tasks: "all" | "led"): MachineVersions | undefined;
  writeMetrics(text: PrometheusText): void;
}

export class MachineMonitors {
  readonly leaderTasks = new TaskMonitor();
  readonly #ofKinds: KindMonitor[] = [];
  #sqliteVersion: string | undefined;

  constructor(private readonly logger: Logger) {}

  /** Undefined until a group has opened a `SqliteStateMachine`. */
  get sqliteVersion(): string | undefined {
    return this.#sqliteVersion;
  }

  addMachine({ sqliteVersion }: HookedMachine): void {
    this.#sqliteVersion ??= sqliteVersion;
  }

  /** Returns the instance that all groups of the process share. */
  of<T extends KindMonitor>(Monitor: new (logger: Logger) => T): T {
    const existing = this.#ofKinds.find((monitor): monitor is T => monitor instanceof Monitor);
    if (existing !== undefined) return existing;
    const created = new Monitor(this.logger);
    this.#ofKinds.push(created);
    return created;
  }

  versions(tasks: "all" | "led" = "all"): Partial<MachineVersions> {
    const versions = this.#ofKinds.map((monitor) => monitor.versions(tasks)).find(Boolean);
    return { ...versions, failingLeaderTasks: this.leaderTasks.failing || undefined };
  }

  writeMetrics(text: PrometheusText): void {
    this.leaderTasks.writeMetrics(text);
    for (const monitor of this.#ofKinds) monitor.writeMetrics(text);
  }
}

/** Reports the failures of the `whileLeader` tasks in a process, for `doctor` and the metrics. */
class TaskMonitor {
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
    return this.#open.values().reduce((sum, tasks) => sum + tasks[count], 0);
  }
}
