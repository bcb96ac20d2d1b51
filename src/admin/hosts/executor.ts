// Runs an operation on whole processes: surveys the cluster, plans, and changes a few groups at a time. The progress and the moves
// in flight are published to the processes, where the console shows them and the next operation finds them.

import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { OperationRecordSchema, ProcessState } from "../../gen/raftnode/host_pb.js";
import { bearer } from "../../protocol/bearer.js";
import { ConnectDialer } from "../../protocol/connect-dialer.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { requireDialable } from "../../rpc/dialing/address.js";
import { type ClientTls, clientTls } from "../../rpc/dialing/tls.js";
import { shown } from "../../util/shown.js";
import { type ClusterState, groupsKeptBy, silentProcesses } from "./cluster-state.js";
import { runTask } from "./group-task.js";
import {
  commandOf,
  concerns,
  type GroupProblem,
  type HostOperation,
  HostOperationError,
  type HostOperationPlan,
  invalid,
  refused,
} from "./operation.js";
import { type PlannedChange, planOperation, type TaskPlan } from "./operation-plan.js";
import type { ReplicaMove } from "./planner.js";
import { type Connection, prepare, readOperation, withEntry } from "./prepare.js";
import { ProcessClient } from "./process-client.js";

/** The options of `runHostOperation`. */
export interface HostOperationOptions {
  /** The addresses of processes of the cluster. One that responds is enough. */
  readonly endpoints: readonly string[];
  readonly tls?: ClientTls | undefined;
  /** A token with the role `admin`, if the processes use tokens. */
  readonly token?: string | undefined;
  /** Only plans, and changes nothing. Default false. */
  readonly dryRun?: boolean | undefined;
  /** How many groups are changed at a time, which also limits the snapshots in flight. At most 256. Default 8. */
  readonly parallel?: number | undefined;
  /** How long a new replica may take to catch up. Default 600,000. */
  readonly waitMs?: number | undefined;
  /** The deadline of each call. Default 10,000. */
  readonly deadlineMs?: number | undefined;
  /** Receives the plan before anything changes, and a further one if groups have appeared meanwhile. */
  readonly onPlan?: ((plan: HostOperationPlan) => void) | undefined;
  /** Is called after each group. */
  readonly onProgress?:
    | ((progress: { readonly changed: number; readonly total: number }) => void)
    | undefined;
  /** Interrupts the operation, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The outcome of `runHostOperation`. */
export interface HostOperationResult {
  /** The number of groups that were changed. */
  readonly changed: number;
  /** The number of groups that still need a change. The operation is complete if this is 0. */
  readonly remaining: number;
  readonly problems: readonly GroupProblem[];
  /** The processes that the operation removes from the cluster. */
  readonly removed: readonly NodeId[];
  /**
   * The groups whose data the removed processes still hold. Delete their folders only if this is empty. Undefined if one of them
   * did not respond, or none is removed.
   */
  readonly keptGroups: readonly GroupId[] | undefined;
}

export const DEFAULT_PARALLEL = 8;
export const MAX_PARALLEL = 256;
export const DEFAULT_WAIT_MS = 600_000;
const DEFAULT_DEADLINE_MS = 10_000;
const PUBLISH_INTERVAL_MS = 2_000;
/** The moves of this many groups are recorded with one write. */
const RECORD_AHEAD = 128;
/** This many failures suggest a common cause, so the remaining groups are not tried. */
const MAX_CONSECUTIVE_FAILURES = 16;
const MAX_FAILURES = 256;
/** Later rounds change the groups that were created, or elected a leader, during the round before. */
const MAX_ROUNDS = 4;
const ELECTION_WAIT_MS = 1_500;

/**
 * Adds, drains, removes or replaces a node of a cluster with many groups, or rebalances its replicas. A new replica catches up
 * before the old one is removed and deleted. Running an interrupted operation again resumes it. Groups that cannot be changed are
 * listed in the result.
 * @throws HostOperationError
 */
export async function runHostOperation(
  operation: HostOperation,
  options: HostOperationOptions,
): Promise<HostOperationResult> {
  const checked = readOperation(operation);
  const {
    endpoints,
    token,
    parallel = DEFAULT_PARALLEL,
    waitMs = 0,
    deadlineMs = DEFAULT_DEADLINE_MS,
  } = options;
  if (!Array.isArray(endpoints) || endpoints.length === 0)
    throw invalid("endpoints must list at least one host:port");
  for (const endpoint of endpoints) requireDialable(endpoint, "an endpoint", invalid);
  if (!Number.isInteger(parallel) || parallel < 1 || parallel > MAX_PARALLEL)
    throw invalid(`parallel must be an integer from 1 to ${MAX_PARALLEL}, got ${shown(parallel)}`);
  if (!(waitMs >= 0 && deadlineMs > 0))
    throw invalid("waitMs must be 0 or more, and deadlineMs greater than 0");
  const tls = options.tls && clientTls(options.tls);
  const dialer = new ConnectDialer({
    tls: tls && (() => tls),
    authorization: () => (token === undefined ? undefined : bearer(token)),
    maxSessions: Number.POSITIVE_INFINITY,
  });
  try {
    const connection = { dialer, endpoints, deadlineMs };
    return await new Run(checked, options, connection, await prepare(checked, connection, undefined)).run();
  } finally {
    await dialer.close();
  }
}

function removedBy(operation: HostOperation<bigint>, { processes }: ClusterState): NodeId[] {
  if (operation.type === "remove" || operation.type === "replace") return [operation.id];
  if (operation.type !== "set") return [];
  return [...processes].flatMap(([id, { entry }]) =>
    concerns(operation, id) && entry.state !== ProcessState.REMOVED ? id : [],
  );
}

/**
 * A survey shows every group of a process that responds. A process that does not may share groups with others that do not.
 * @throws HostOperationError `refused` if the operation may have missed such groups
 */
function requireChecked(operation: HostOperation<bigint>, state: ClusterState): void {
  const [unseen] = [...state.processes].flatMap(([id, { entry, isUp }]) =>
    concerns(operation, id) && !isUp && entry.state !== ProcessState.REMOVED ? id : [],
  );
  if (unseen === undefined || operation.type === "rebalance") return;
  // A node that is removed is given up, with any group that it alone has. One that is drained is not.
  const other =
    operation.type === "drain" ? unseen : silentProcesses(state).find((id) => !concerns(operation, id));
  if (other === undefined) return;
  const who = other === unseen ? `node ${unseen} does` : `nodes ${unseen} and ${other} do`;
  throw refused(
    `all known groups are changed, but there may be more, since ${who} not respond`,
    remedy("needNode", other, operation.type === "replace"),
  );
}

class Run {
  readonly #processes: ProcessClient;
  readonly #stop = new AbortController();
  /** Higher than that of any earlier run. The random part separates two that start together. */
  readonly #run: bigint;
  readonly #removed: readonly NodeId[];
  #sequence = 0n;
  #total = 0;
  #changed = 0;
  readonly #failures: GroupProblem[] = [];
  /** The moves that may have begun and have not finished. */
  #open = new Map<GroupId, readonly ReplicaMove[]>();

  constructor(
    private readonly operation: HostOperation<bigint>,
    private readonly options: HostOperationOptions,
    private readonly connection: Connection,
    state: ClusterState,
  ) {
    this.#processes = new ProcessClient(connection.dialer, connection.deadlineMs, state);
    this.#removed = removedBy(operation, state);
    const previous = Number((state.lastOperation?.run ?? 0n) >> 16n);
    this.#run = (BigInt(Math.max(Date.now(), previous + 1)) << 16n) | BigInt(randomInt(1 << 16));
  }

  async run(): Promise<HostOperationResult> {
    const { operation, options } = this;
    let plan = planOperation(operation, this.#processes.state);
    options.onPlan?.(plan);
    options.signal?.throwIfAborted();
    this.#adopt(plan);
    if (options.dryRun === true) return this.#result(plan);
    if (operation.type === "add") {
      await this.#processes.publish(undefined);
      return this.#result(plan);
    }
    await this.#publish(false);
    const heartbeat = setInterval(() => this.#publish(false).catch(() => {}), PUBLISH_INTERVAL_MS);
    try {
      for (let round = 1; round <= MAX_ROUNDS && plan.changes.length + plan.problems.length > 0; round += 1) {
        await (plan.changes.length > 0 ? this.#runTasks(plan.changes) : sleep(ELECTION_WAIT_MS));
        if (this.#failures.length > 0) break;
        plan = await this.#planAgain();
      }
      if (this.#changed === this.#total) {
        requireChecked(operation, this.#processes.state);
        this.#forgetRemoved();
      }
    } catch (error) {
      // Keep the record incomplete, so that `doctor` reports the operation.
      this.#total = Math.max(this.#total, this.#changed + 1);
      clearInterval(heartbeat);
      await this.#publish(true).catch(() => {});
      throw error;
    }
    clearInterval(heartbeat);
    await this.#publish(true);
    return this.#result(plan);
  }

  async #planAgain(): Promise<TaskPlan> {
    // The given endpoints may be the very processes that were emptied.
    const known = [...this.#processes.state.processes.values()].filter(({ isUp }) => isUp);
    const endpoints = known
      .filter(({ entry }) => entry.state === ProcessState.ACTIVE)
      .map(({ address }) => address);
    const connection = {
      ...this.connection,
      endpoints: [...this.connection.endpoints, ...endpoints.slice(0, 1)],
    };
    await this.#publish(false);
    this.#processes.state = await prepare(this.operation, connection, this.#run);
    const plan = planOperation(this.operation, this.#processes.state);
    if (plan.changes.length > 0) this.options.onPlan?.(plan);
    this.#adopt(plan);
    return plan;
  }

  #adopt({ changes, problems, unfinished }: TaskPlan): void {
    this.#total = this.#changed + changes.length + problems.length;
    this.#open = new Map(Map.groupBy(unfinished, ({ group }) => group));
  }

  #result({ problems }: TaskPlan): HostOperationResult {
    const kept = this.#removed.map((id) => groupsKeptBy(this.#processes.state, id));
    const isKnown = kept.length > 0 && kept.every((groups) => groups !== undefined);
    return {
      changed: this.#changed,
      remaining: this.#total - this.#changed,
      problems: [...problems, ...this.#failures],
      removed: this.#removed,
      keptGroups: isKnown ? [...new Set(kept.flat())] : undefined,
    };
  }

  #forgetRemoved(): void {
    const calls = this.#processes;
    for (const process of this.#removed.flatMap((id) => calls.state.processes.get(id) ?? []))
      calls.state = withEntry(calls.state, process, { state: ProcessState.REMOVED });
  }

  async #runTasks(tasks: readonly PlannedChange[]): Promise<void> {
    const { parallel = DEFAULT_PARALLEL, waitMs = DEFAULT_WAIT_MS, onProgress } = this.options;
    const signal = AbortSignal.any([
      this.#stop.signal,
      ...(this.options.signal ? [this.options.signal] : []),
    ]);
    const context = { ...this.connection, processes: this.#processes, waitMs, signal };
    const waiting = tasks.entries();
    let recorded = Promise.resolve();
    let consecutiveFailures = 0;
    const work = async (): Promise<void> => {
      for (const [at, task] of waiting) {
        if (at % RECORD_AHEAD === 0) recorded = this.#record(tasks.slice(at, at + RECORD_AHEAD));
        try {
          await recorded;
          await runTask(task, context);
          this.#open.delete(task.group);
          this.#changed += 1;
          consecutiveFailures = 0;
        } catch (error) {
          // The next plan no longer has a group that was deleted meanwhile.
          if (this.#processes.isDeleted(task.group)) continue;
          this.#failures.push({ group: task.group, problem: ConnectError.from(error).rawMessage });
          consecutiveFailures += 1;
        }
        if (signal.aborted) return;
        onProgress?.({ changed: this.#changed, total: this.#total });
        if (consecutiveFailures >= MAX_CONSECUTIVE_FAILURES || this.#failures.length >= MAX_FAILURES) return;
      }
    };
    await Promise.all(
      Array.from({ length: parallel }, () => work().catch((error: unknown) => this.#stop.abort(error))),
    );
    signal.throwIfAborted();
  }

  /** A move is recorded before it begins. Otherwise its learner would look like one that the operator has added. */
  #record(tasks: readonly PlannedChange[]): Promise<void> {
    for (const { group, moves } of tasks) this.#open.set(group, moves);
    return this.#publish(false);
  }

  async #publish(ended: boolean): Promise<void> {
    this.#sequence += 1n;
    const record = create(OperationRecordSchema, {
      run: this.#run,
      sequence: this.#sequence,
      command: commandOf(this.operation),
      total: this.#total,
      changed: this.#changed,
      ended,
      moves: [...this.#open.values()]
        .flat()
        .map(({ group, from, to, learner }) => ({ group, from, to, learner })),
    });
    await this.#processes.publish(record).catch((error: unknown) => {
      if (error instanceof HostOperationError && error.reason === "superseded") this.#stop.abort(error);
      throw error;
    });
  }
}
