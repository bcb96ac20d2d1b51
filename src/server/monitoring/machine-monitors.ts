// What a process reports about the state machines of its groups. A kind of group adds its own monitor when it first needs one.

import type { Logger } from "../../util/logger.js";
import type { MachineVersions } from "../services/monitoring/metrics-service.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";
import { TaskMonitor } from "./task-monitor.js";

export interface KindMonitor {
  /** Returns undefined while no group of the kind is open. `tasks` selects the groups whose background work is reported. */
  versions(tasks: "all" | "led"): MachineVersions | undefined;
  writeMetrics(text: PrometheusText): void;
}

export class MachineMonitors {
  readonly leaderTasks = new TaskMonitor();
  readonly #ofKinds: KindMonitor[] = [];

  constructor(private readonly logger: Logger) {}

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
