// The entry point of the simulator for users' state machines.

import type { Copied } from "../../database/definition.js";
import type { Machine } from "../../database/machine.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { requireInteger } from "../arguments.js";
import type { MachineFactory } from "../cluster/machine-driver.js";
import { type NodeOf, releasesOf } from "../cluster/start.js";
import type { TestNode } from "../cluster/test-node.js";
import { Simulation, type SimulationSettings } from "./simulation.js";

/** The argument of `invariant` and `compare`: the state of a typed machine, or the `StateMachine` that a factory created. */
export type SubjectOf<M> = M extends Machine
  ? M["types"]["tables"] & Copied<M["types"]["state"]>
  : M extends MachineFactory<infer Created>
    ? Created
    : never;

/** The options of `simulate`. */
export interface SimulateOptions<M, N = NodeOf<M>, Subject = SubjectOf<M>>
  extends SimulationSettings<N, Subject> {
  /** The result of `defineDatabase`, `defineMachine` or `defineDurableMachine`, or a function that creates a `StateMachine`. */
  readonly machine: M;
  /**
   * The machine of the deployed release. The cluster starts with it, is partly upgraded, rolled back, and then fully upgraded. Unless
   * they are databases, both releases must apply every command alike until a new version is enabled.
   */
  readonly upgradeFrom?: Machine | MachineFactory | undefined;
  /** Called after each seed that passes, with the totals so far. */
  readonly onProgress?: ((report: SimulationReport) => void) | undefined;
}

/** The totals of the seeds that `simulate` has run. */
export interface SimulationReport {
  /** The number of seeds that were run. */
  readonly seeds: number;
  /** The number of commands that were applied and checked, over all seeds. */
  readonly commands: number;
}

/**
 * Runs a workload against a cluster with crashes, partitions, message loss, snapshots and membership changes, once for each seed.
 * It checks that no handler throws, that replicas and snapshots agree, and that the invariant holds after every command. It gives
 * some writes an idempotency key, and checks that a later retry gets the first outcome.
 *
 * @example
 * await simulate({
 *   machine,
 *   workload: ({ node, random }) => node.commands.add(random.int(1, 10)),
 *   invariant: (state) => state.total >= 0,
 * });
 *
 * @throws SimulationFailure for the first seed that finds a bug
 */
export function simulate<M extends Machine | MachineFactory>(
  options: SimulateOptions<M>,
): Promise<SimulationReport>;
export async function simulate(
  options: SimulateOptions<Machine | MachineFactory, TestNode, unknown>,
): Promise<SimulationReport> {
  const releases = releasesOf(options);
  if (typeof options.workload !== "function") {
    throw new TypeError("workload must be a function, as in ({ node }) => node.commands.add(1)");
  }
  const settings = {
    ...plainOptions(options),
    steps: requireInteger("steps", options.steps ?? 100, 1),
    size: requireInteger("size", options.size ?? 3, 3, 9),
  };
  const seeds = seedsOf(options.seeds ?? 10);
  let report: SimulationReport = { seeds: 0, commands: 0 };
  for (const seed of seeds) {
    const commands = await new Simulation(releases, settings, seed).run();
    report = { seeds: report.seeds + 1, commands: report.commands + commands };
    options.onProgress?.(report);
  }
  return report;
}

function seedsOf(seeds: number | readonly number[]): readonly number[] {
  if (typeof seeds !== "object") {
    return Array.from({ length: requireInteger("seeds", seeds, 1, 10_000_000) }, (_, at) => at + 1);
  }
  if (seeds.length === 0) throw new RangeError("seeds must not be empty");
  return seeds.map((seed) => requireInteger("a seed", seed, 0));
}
