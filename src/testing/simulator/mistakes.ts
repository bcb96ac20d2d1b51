// The faults that operators cause on the nodes of a typed machine: they set a clock wrongly, or start a release that does not fit.

import { databaseMachine } from "../../database/engine/database-machine.js";
import { hasFeature } from "../../database/formats.js";
import { Machine } from "../../database/machine.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import { WrongRelease } from "../../protocol/apply-errors.js";
import type { NodeId } from "../../raft/core/types.js";
import { SILENT } from "../../raft/runtime/options.js";
import type { MachineDriver, Releases } from "../cluster/machine-driver.js";
import type { TestCluster } from "../cluster/test-cluster.js";
import type { TestNode } from "../cluster/test-node.js";
import { TestReplica } from "../cluster/test-replica.js";
import { typedDriver } from "../cluster/typed-driver.js";
import type { World } from "../cluster/world.js";
import type { Random } from "../time/random.js";
import { Finding } from "./failure.js";

const DAY_MS = 24 * 3_600_000;

export class Mistakes {
  /** The release that a node starts with instead of its own. */
  #wrong: { readonly id: NodeId; readonly machine: Machine } | undefined;

  constructor(
    private readonly world: World,
    private readonly random: Random,
  ) {}

  /** Returns drivers that open a wrong release when `startWrongReleases` asks for one. */
  wrap<Subject>({ next, previous }: Releases<TestNode, Subject>): Releases<TestNode> {
    const fallible = (driver: MachineDriver<TestNode>): MachineDriver<TestNode> => ({
      ...driver,
      open: (context) =>
        (this.#wrong?.id === context.id ? typedDriver(this.#wrong.machine, SILENT) : driver).open(context),
    });
    return { next: fallible(next), previous: previous && fallible(previous) };
  }

  /** Sets one clock wrongly while `fault` keeps another node down, so that no majority of the clocks agrees. */
  async withWrongClock(node: TestNode, fault: () => Promise<void>): Promise<void> {
    const { world, random } = this;
    // The first command takes the later of two clocks, and the workload may rely on `now`.
    const mayBeAhead = node instanceof TestReplica && !node.machine.ledger.isBlank;
    const days = random.int(2, 400) * (mayBeAhead && random.chance(0.5) ? 1 : -1);
    world.clockOffsetsMs.set(node.id, days * DAY_MS);
    world.note(`node ${node.id}`, `its clock is off by ${days} days`);
    try {
      await fault();
    } finally {
      world.clockOffsetsMs.delete(node.id);
      world.note(`node ${node.id}`, "its clock is right");
    }
  }

  /** Starts each release that does not fit the node's state, in random order, and then its own. @throws Finding */
  async startWrongReleases(cluster: TestCluster<TestNode>, node: TestNode): Promise<void> {
    const { id } = node;
    for (const machine of this.random.shuffled(
      node instanceof TestReplica ? wrongReleases(node.machine) : [],
    )) {
      const name = machine.isDatabase ? "a database" : `version ${machine.version}`;
      const release = `a release with ${name}${machine.previous === undefined ? " and no `previous`" : ""}`;
      this.world.note(`node ${id}`, `started by mistake with ${release}`);
      this.#wrong = { id, machine };
      try {
        await cluster.restart(id);
        throw new Finding("upgrade", `node ${id} has started with ${release}, which does not fit its state`);
      } catch (error) {
        if (!(error instanceof WrongRelease)) throw error;
      } finally {
        this.#wrong = undefined;
      }
    }
    await cluster.restart(id);
  }
}

/** Returns the earlier releases and the forgetful copies of this one that cannot continue the state. */
function wrongReleases({ machine, definition, ledger, commandFormats }: TypedStateMachine): Machine[] {
  if (!hasFeature(ledger.format, "exactValues")) return [];
  const { database, ...storage } = machine.storage;
  if (ledger.isDatabase) return [machine.previous ?? new Machine({ commands: {} }, storage)];
  if (database !== undefined) return [databaseMachine({ commands: {} }, database)];
  const version = commandFormats?.allowed ?? 1;
  const releases = [...new Set([1, machine.version])].map(
    (own) => new Machine({ version: own, commands: {} }, storage),
  );
  for (let earlier = machine.previous; earlier !== undefined; earlier = earlier.previous)
    releases.push(earlier);
  const isDurable = (release: Machine): boolean => release.at(version).storage.tables !== undefined;
  return releases.filter(
    (release) =>
      release.version < version ||
      release.at(version).since !== definition.since ||
      isDurable(release) !== isDurable(definition),
  );
}
