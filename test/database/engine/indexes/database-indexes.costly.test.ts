import { test } from "vitest";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { MachineContext } from "../../../../src/testing/cluster/machine-context.js";
import { TestCluster } from "../../../../src/testing/cluster/test-cluster.js";
import { typedDriver } from "../../../../src/testing/cluster/typed-driver.js";
import { checkIndexes, NODE_LIMITS } from "./index-scenario.js";

test("indexes equal a sorted scan, values stay unique, and a backfill visits each row once", () =>
  checkIndexes(12, async (machineOf, seed) => {
    const driverOf = (id: NodeId) => typedDriver(machineOf(id), SILENT);
    const next = { ...driverOf(1n), open: (context: MachineContext) => driverOf(context.id).open(context) };
    const cluster = await TestCluster.start({ next }, { seed, limits: NODE_LIMITS, logger: SILENT });
    cluster.network.latencyMs = () => 30;
    return {
      node: (id) => Object({ ...cluster.node(id), stateMachine: cluster.node(id).machine }),
      leader: async () => (await cluster.leader()).id,
      restart: (id) => cluster.restart(id),
      tick: (ticks) => cluster.tick(ticks),
      until: (condition) => cluster.until(condition),
      async snapshot(isolated) {
        cluster.partition([isolated]);
        await cluster.tick(2);
        await Promise.allSettled(cluster.nodes.map((node) => node.compact()));
        cluster.heal();
      },
      close: () => cluster.close(),
    };
  }));
