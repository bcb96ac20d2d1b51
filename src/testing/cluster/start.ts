// The entry point of the test cluster.

import type { StateMachine } from "../../node/ports.js";
import { factoryDriver, type MachineFactory } from "./machine-driver.js";
import { type ClusterSettings, TestCluster } from "./test-cluster.js";
import type { TestNode } from "./test-node.js";

export interface TestClusterOptions<Machine, N> extends ClusterSettings<N> {
  /** A function that creates a `StateMachine`. */
  readonly machine: Machine;
}

/**
 * Starts a cluster of production nodes on an in-memory log, network and clock, and resolves once it has a leader. The same seed
 * gives the same run.
 */
export async function testCluster<M extends StateMachine>(
  options: TestClusterOptions<MachineFactory<M>, TestNode<M>>,
): Promise<TestCluster<TestNode<M>>> {
  return TestCluster.start(factoryDriver(options.machine), options);
}
