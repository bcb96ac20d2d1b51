// Reports the versions of the typed machines in a process, and the metrics of their commands.

import { watchHeap } from "../../../server/monitoring/heap-watch.js";
import type { KindMonitor } from "../../../server/monitoring/machine-monitors.js";
import type { MachineVersions } from "../../../server/services/monitoring/metrics-service.js";
import type { PrometheusText } from "../../../server/services/monitoring/prometheus-text.js";
import type { Cancel } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { summaryOf } from "../../../util/visible-text.js";
import { CommandMetrics } from "../../metrics/command-metrics.js";
import type { TypedStateMachine } from "../../typed-state-machine.js";
import { DatabaseMonitor } from "./database-monitor.js";

export function versionsOf(replica: TypedStateMachine): MachineVersions {
  const failure = replica.migrationFailure;
  return {
    machineVersion: replica.machine.version,
    enabledMachineVersion: replica.commandFormats?.allowed ?? 1,
    migrating: replica.isMigrating || undefined,
    migrationFailure: failure && summaryOf(failure),
  };
}

export class MachineMonitor implements KindMonitor {
  readonly databases = new DatabaseMonitor();
  readonly #open = new Set<TypedStateMachine>();
  readonly #commands = new CommandMetrics();
  #stopHeapWatch: Cancel | undefined;

  constructor(private readonly logger: Logger) {}

  /** Returns the function to call when the replica is closed. Its commands stay in the counts while another has them. */
  add(replica: TypedStateMachine): Cancel {
    this.#commands.declare(replica.machine.commands.keys());
    replica.commandMetrics = this.#commands;
    this.#open.add(replica);
    if (replica.inMemory)
      this.#stopHeapWatch ??= watchHeap(this.logger, () => [...this.#open].some(({ inMemory }) => inMemory));
    return () => {
      this.#open.delete(replica);
      if (this.#open.size > 0) return;
      this.#stopHeapWatch?.();
      this.#stopHeapWatch = undefined;
    };
  }

  /** Returns the lowest versions among the replicas, and their databases. See `DatabaseMonitor.status`. */
  versions(tasks: "all" | "led"): MachineVersions | undefined {
    const versions = this.#lowestVersions();
    return versions && { ...versions, database: this.databases.status(tasks) };
  }

  /** Returns undefined if no replica runs a typed machine. */
  #lowestVersions(): MachineVersions | undefined {
    if (this.#open.size === 0) return undefined;
    return [...this.#open].map(versionsOf).reduce((a, b) => ({
      migrating: a.migrating ?? b.migrating,
      migrationFailure: a.migrationFailure ?? b.migrationFailure,
      machineVersion: Math.min(a.machineVersion, b.machineVersion),
      enabledMachineVersion: Math.min(a.enabledMachineVersion, b.enabledMachineVersion),
    }));
  }

  writeMetrics(text: PrometheusText): void {
    const versions = this.#lowestVersions();
    const replicas = [...this.#open];
    if (versions !== undefined) {
      text.gauge("machine_version", "The version of the machine in this program.", versions.machineVersion);
      text.gauge(
        "machine_enabled_version",
        "The enabled version of the machine.",
        versions.enabledMachineVersion,
      );
      text.gauge(
        "machine_migrating",
        "1 while a state is being migrated.",
        Number(versions.migrating === true),
      );
      text.gauge(
        "machine_migration_failed",
        "1 if a migration has failed on this node.",
        Number(versions.migrationFailure !== undefined),
      );
      const fileBytes = replicas.reduce((sum, replica) => sum + (replica.fileBytes ?? 0), 0);
      text.gauge("machine_file_size_bytes", "Size of the files that hold the machines' tables.", fileBytes);
    }
    this.databases.writeMetrics(text);
    this.#commands.retain((name) => replicas.some(({ machine }) => machine.findCommand(name) !== undefined));
    for (const [command, { duration, rejections, failures }] of this.#commands.byName) {
      const labels = { command };
      const durations = duration.view();
      text.counter("machine_commands_total", "Commands whose handler ran.", durations.count, labels);
      text.counter("machine_command_rejections_total", "Commands that were rejected.", rejections, labels);
      text.counter("machine_command_failures_total", "Commands whose handler threw.", failures, labels);
      text.histogram("machine_command_duration_seconds", "Time in the handler.", durations, labels);
    }
  }
}
