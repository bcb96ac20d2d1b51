// One seed of a simulation: runs the workload on a cluster under faults, then audits what the nodes did.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { isMember } from "../../raft/runtime/membership/membership.js";
import { DEFAULT_TICK_INTERVAL_MS, SILENT } from "../../raft/runtime/options.js";
import { DEFAULT_LOGGER } from "../../raft/shared/default-logger.js";
import { delay } from "../../util/delay.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import type { Releases } from "../cluster/machine-driver.js";
import { type ClusterSettings, TestCluster } from "../cluster/test-cluster.js";
import type { TestNode } from "../cluster/test-node.js";
import { TestReplica } from "../cluster/test-replica.js";
import { World } from "../cluster/world.js";
import { drainMicrotasks } from "../time/microtasks.js";
import type { Random } from "../time/random.js";
import { Audit } from "./audit.js";
import { Finding, SimulationFailure } from "./failure.js";
import { Faults } from "./faults.js";
import { Mistakes } from "./mistakes.js";
import { type Inspector, inspector, Recording, type Step } from "./recording.js";
import { Retries } from "./retries.js";
import { shortened } from "./state-view.js";
import { isResultLost, WriteRetries } from "./write-retries.js";

/** The argument of a workload. */
export interface WorkloadContext<N> {
  /** A running node, chosen at random. It may crash or be cut off at any time. */
  readonly node: N;
  /** Use this instead of `Math.random`, so that the seed repeats the run. */
  readonly random: Random;
  /** The number of this step, from 0. It is unique within a run. */
  readonly step: number;
  /** Waits in simulated time. A step may take one simulated hour. */
  readonly sleep: (ms: number) => Promise<void>;
}

export interface SimulationSettings<N, Subject>
  extends Pick<ClusterSettings<N>, "onOpen" | "logger" | "limits"> {
  /**
   * One step of a client, such as sending a random command. Several clients call it concurrently. Rejected commands and errors
   * caused by faults are ignored; any other exception fails the simulation.
   */
  readonly workload: (context: WorkloadContext<N>) => unknown;
  /** Checks the initial state and the state after every command. Throw or return false to report a violation. */
  readonly invariant?: ((subject: Subject) => unknown) | undefined;
  /** Returns the data on which replicas must agree. Use it to exclude caches and other fields that are local to a node. */
  readonly compare?: ((subject: Subject) => unknown) | undefined;
  /** How many seeds to run, starting at 1, or a list of seeds. Default: 10. */
  readonly seeds?: number | readonly number[] | undefined;
  /** How often the workload is called for each seed. Default: 100. */
  readonly steps?: number | undefined;
  /** The number of voters, from 3 to 9. Default: 3. */
  readonly size?: number | undefined;
}

export interface RunSettings<Subject> extends SimulationSettings<TestNode, Subject> {
  readonly steps: number;
  readonly size: number;
}

const CLIENTS = 3;
const MAX_PAUSE_MS = 2_000;
const MAX_LATENCY_MS = 40;
/** One simulated hour. */
const MAX_STEP_TICKS = 36_000;

/** Nodes complain about the faults that are injected. Only the exception of a user's event listener is neither that nor a finding. */
const NODE_LOGGER: Logger = {
  ...SILENT,
  error: (fields, message) => {
    if ("event" in fields) DEFAULT_LOGGER.error(fields, message);
  },
};

export class Simulation<Subject> {
  readonly #world: World;
  readonly #inspect: Inspector<Subject>;
  readonly #recording: Recording<Subject>;
  #nextStep = 0;
  /** The steps during a rolling upgrade do not count, so that the new version gets its share. */
  #countedSteps = 0;
  /** The first problem of the run. The audit takes precedence, because it usually finds the cause. */
  #problem: Finding | undefined;

  constructor(
    private readonly releases: Releases<TestNode, Subject>,
    private readonly settings: RunSettings<Subject>,
    seed: number,
  ) {
    this.#world = new World(seed, DEFAULT_TICK_INTERVAL_MS);
    this.#inspect = inspector(settings.compare);
    this.#recording = new Recording(this.#world, this.#inspect);
  }

  /** Returns the number of commands that were applied. @throws SimulationFailure */
  async run(): Promise<number> {
    await this.#attempt(() => this.#runCluster());
    const history = await this.#audit();
    if (history.length === 0) {
      this.#problem ??= new Finding("workload", "no command was applied: the workload must send commands");
    }
    if (this.#problem !== undefined) throw this.#failure(this.#problem, history);
    return history.length;
  }

  async #runCluster(): Promise<void> {
    const world = this.#world;
    const latencies = world.random.fork("latency");
    world.network.latencyMs = () => latencies.skewed(0.1, MAX_LATENCY_MS);
    // An overflow is a finding, like any exception of a handler.
    world.guard.maySkip = false;
    world.onTaskError = (error) => {
      if (this.#isExpected(error)) return;
      this.#problem ??= new Finding("exception", `a whileLeader task threw: ${messageOf(error)}`, [], error);
    };
    world.onMigrationError = (error) => {
      this.#problem ??= new Finding("upgrade", messageOf(error), [], error);
    };
    const settings = {
      ...this.settings,
      logger: this.settings.logger ?? NODE_LOGGER,
      // A quarantine would only hide the divergence that the audit is about to explain.
      comparison: { mode: "report" },
    } as const;
    const mistakes = new Mistakes(world, world.random.fork("mistakes"));
    const keys = world.random.fork("retries");
    const retries = { commands: new Retries(world, keys), writes: new WriteRetries(world, keys) };
    const cluster = await TestCluster.start(
      mistakes.wrap(this.#recording.observe(this.releases)),
      settings,
      world,
    );
    try {
      const faults = new Faults(
        cluster,
        world.random.fork("faults"),
        mistakes,
        this.releases.previous !== undefined,
      );
      const begun = faults.begin();
      const actors = [
        ...faults.lanes.map((lane) => () => begun.then(() => faults.run(lane, () => this.#isOver()))),
        () => this.#runRetries(cluster, retries, world.random.fork("retrying client")),
        ...Array.from(
          { length: CLIENTS },
          () => () => this.#runClient(cluster, faults, world.random.fork("client")),
        ),
      ];
      await Promise.all(actors.map((actor) => this.#attempt(actor)));
      await cluster.until(() => this.#problem !== undefined || cluster.nodes.some(hasNewestVersion));
      if (this.#problem === undefined) await converge(cluster);
    } finally {
      await cluster.close();
    }
  }

  async #runClient(cluster: TestCluster<TestNode>, faults: Faults, random: Random): Promise<void> {
    const sleep = (ms: number): Promise<void> => delay(this.#world.clock, ms);
    for (;;) {
      await cluster.run(sleep(random.skewed(0, MAX_PAUSE_MS)));
      if (this.#isOver()) return;
      if (cluster.nodes.length === 0) continue;
      if (!faults.isUpgrading) this.#countedSteps += 1;
      const context = { node: random.pick(cluster.nodes), random, step: this.#nextStep++, sleep };
      try {
        await cluster.run(Promise.resolve(this.settings.workload(context)), MAX_STEP_TICKS);
      } catch (error) {
        if (this.#isExpected(error)) continue;
        throw new Finding(
          "workload",
          `step ${context.step} of the workload threw: ${messageOf(error)}`,
          [],
          error,
        );
      }
    }
  }

  async #runRetries(
    cluster: TestCluster<TestNode>,
    retries: { readonly commands: Retries; readonly writes: WriteRetries },
    random: Random,
  ): Promise<void> {
    while (!this.#isOver()) {
      await cluster.run(delay(this.#world.clock, random.between(0, 2 * MAX_PAUSE_MS)));
      if (cluster.nodes.length === 0) continue;
      const node = random.pick(cluster.nodes);
      const retry =
        node instanceof TestReplica ? retries.commands.retryOn(node) : retries.writes.retryOn(node);
      await retry.catch((error: unknown) => {
        const mayLoseResult = !(node instanceof TestReplica);
        if (!isCausedByFault(error) && !(mayLoseResult && isResultLost(error))) throw error;
      });
    }
  }

  #isExpected(error: unknown): boolean {
    return isCausedByFault(error) || isResultLost(error) || this.releases.next.isRejection(error);
  }

  #isOver(): boolean {
    return this.#problem !== undefined || this.#countedSteps >= this.settings.steps;
  }

  async #attempt(work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      this.#problem ??=
        error instanceof Finding ? error : new Finding("cluster", messageOf(error), [], error);
    }
  }

  /** Returns the commands of the run. @throws SimulationFailure */
  async #audit(): Promise<string[]> {
    const { releases, settings } = this;
    const random = this.#world.random.fork("audit");
    const audit = new Audit({
      driver: releases.next,
      previous: releases.previous,
      inspect: this.#inspect,
      invariant: settings.invariant,
      viewHistory: this.#recording.viewHistory,
      random,
    });
    const history: string[] = [];
    try {
      for (const step of this.#recording.steps) {
        await audit.check(step).catch((error: unknown) => {
          throw error instanceof Finding ? this.#failure(error, history, step) : error;
        });
        if (step.command !== undefined) history.push(`${step.index}: ${this.#commandOf(step)}`);
        await drainMicrotasks();
      }
    } finally {
      await audit.close();
    }
    return history;
  }

  #commandOf(step: Step | undefined): string | undefined {
    return step?.command && shortened(this.releases.next.describeCommand(step.command.data));
  }

  #failure(finding: Finding, history: readonly string[], step?: Step): SimulationFailure {
    const { seed, trace } = this.#world;
    const command = this.#commandOf(step);
    return new SimulationFailure(finding, {
      seed,
      index: step?.index,
      command,
      history,
      events: trace.tail(1_000),
    });
  }
}

/** Waits until every member has applied everything that was committed during the faults. */
async function converge(cluster: TestCluster<TestNode>): Promise<void> {
  const { raft } = await cluster.leader();
  const { commit } = raft;
  const members = (): readonly TestNode[] => cluster.nodes.filter(({ id }) => isMember(raft.membership, id));
  await cluster.until(() => members().every((node) => node.raft.applied >= commit));
}

/** Only a machine with `enable` gets its newest version by itself. */
function hasNewestVersion({ machine: { commandFormats } }: TestNode): boolean {
  return commandFormats?.enable === undefined || commandFormats.allowed === commandFormats.newest;
}

function isCausedByFault(error: unknown): boolean {
  return error instanceof RaftNodeError && error.code !== "invalidArgument" && error.code !== "tooLarge";
}
