// The entry point of the test cluster.

import { Machine } from "../../database/machine.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { Logger } from "../../util/logger.js";
import { factoryDriver, type MachineDriver, type MachineFactory, type Releases } from "./machine-driver.js";
import { type ClusterSettings, TestCluster } from "./test-cluster.js";
import type { TestNode } from "./test-node.js";
import type { TestReplica } from "./test-replica.js";
import { typedDriver } from "./typed-driver.js";

/** The options of `testCluster`. */
export interface TestClusterOptions<M, N> extends ClusterSettings<N> {
  /** The result of `defineDatabase`, `defineMachine` or `defineDurableMachine`, or a function that creates a `StateMachine`. */
  readonly machine: M;
  /** The machine of an earlier release. Every node starts with it, until `cluster.upgrade(id)` restarts the node with `machine`. */
  readonly upgradeFrom?: Machine | MachineFactory | undefined;
}

/** The type of the nodes of a test cluster, for the type of its `machine` option. */
export type NodeOf<M> = M extends Machine
  ? TestReplica<M>
  : M extends MachineFactory<infer Created>
    ? TestNode<Created>
    : never;

/**
 * Starts a cluster of production nodes on an in-memory log, network and clock, and resolves once it has a leader. The same seed
 * gives the same run.
 *
 * @example
 * const cluster = await testCluster({ size: 3, seed: 1, machine });
 * await cluster.node(1).commands.add(5);
 * cluster.partition([1], [2, 3]);
 * await cluster.tick(20);
 */
export function testCluster<M extends Machine | MachineFactory>(
  options: TestClusterOptions<M, NodeOf<M>>,
): Promise<TestCluster<NodeOf<M>>>;
export async function testCluster(
  options: TestClusterOptions<Machine | MachineFactory, TestNode>,
): Promise<TestCluster<TestNode>> {
  return TestCluster.start(releasesOf(options), options);
}

export function releasesOf(
  options: Pick<TestClusterOptions<Machine | MachineFactory, TestNode>, "machine" | "upgradeFrom" | "logger">,
): Releases<TestNode> {
  const next = driverOf("machine", options?.machine, options?.logger);
  const { machine, upgradeFrom, logger } = options;
  if (upgradeFrom === undefined) return { next };
  if (machine instanceof Machine && upgradeFrom instanceof Machine)
    return { next, previous: typedDriver(upgradeFrom, logger, machine) };
  return { next, previous: driverOf("upgradeFrom", upgradeFrom, logger) };
}

function driverOf(
  option: string,
  machine: Machine | MachineFactory<StateMachine>,
  logger: Logger | undefined,
): MachineDriver<TestNode> {
  if (machine instanceof Machine) return typedDriver(machine, logger);
  if (typeof machine === "function") return factoryDriver(machine);
  throw new TypeError(
    `${option} must be the result of defineDatabase, defineMachine or defineDurableMachine, or a function that creates a StateMachine`,
  );
}
