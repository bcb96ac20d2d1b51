// Reports the versions of the typed machines in a process, and the metrics of their commands.

import { CommandMetrics } from "../../machine/inspection/command-metrics.js";
import type { TypedStateMachine } from "../../machine/typed-state-machine.js";
import type { Cancel } from "../../node/ports.js";
import type { MachineVersions } from "../../services/monitoring/metrics-service.js";
import type { PrometheusText } from "../../services/monitoring/prometheus-text.js";

export function versionsOf({ machine, commandFormats }: TypedStateMachine): MachineVersions {
  return { machineVersion: machine.version, enabledMachineVersion: commandFormats?.allowed ?? 1 };
}

export class MachineMonitor {
  readonly #open = new Set<TypedStateMachine>();
  readonly #commands = new CommandMetrics();

  /** Returns the function to call when the replica is closed. Its commands stay in the counts. */
  add(replica: TypedStateMachine): Cancel {
    this.#commands.declare(replica.machine.commands.keys());
    replica.commandMetrics = this.#commands;
    this.#open.add(replica);
    return () => void this.#open.delete(replica);
  }

  /** Returns the lowest versions among the replicas, or undefined if none runs a typed machine. */
  versions(): MachineVersions | undefined {
    if (this.#open.size === 0) return undefined;
    return [...this.#open].map(versionsOf).reduce((a, b) => ({
      machineVersion: Math.min(a.machineVersion, b.machineVersion),
      enabledMachineVersion: Math.min(a.enabledMachineVersion, b.enabledMachineVersion),
    }));
  }

  writeMetrics(text: PrometheusText): void {
    const versions = this.versions();
    if (versions !== undefined) {
      text.gauge("machine_version", "The version of the machine in this program.", versions.machineVersion);
      text.gauge(
        "machine_enabled_version",
        "The enabled version of the machine.",
        versions.enabledMachineVersion,
      );
    }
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
