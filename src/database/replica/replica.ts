// The typed API of a machine on one node: commands, queries, views, leases, the change feed and leader-only work.

import { withIsRejection } from "../../protocol/command-rejected.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type LeaderTask, type LeaderWork, whileLeader } from "../../raft/tasks/while-leader.js";
import { rejectingLater } from "../../util/next-turn.js";
import type { MachineTypes } from "../definition.js";
import { type BackfillWaitOptions, DatabaseBinding, waitForBackfill } from "../engine/database-binding.js";
import { startLeases } from "../leases/local-leases.js";
import type { CompiledCommand, Machine } from "../machine.js";
import { leaseTable } from "../protocol/leases/lease-table.js";
import type { LeasesMember } from "../protocol/leases/lease-types.js";
import type { CommandFunction, QueryFunction } from "../protocol/typed/calls.js";
import type { ViewsMember } from "../protocol/views/view-types.js";
import { type CommandRoute, routeOf } from "../sending/command-request.js";
import type { ReplicaPort, ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { type Change, ChangeFeed, type ChangesOptions } from "./change-feed.js";
import { type ReplicaViews, viewFunctions } from "./local-views.js";
import type { ReplicaHandle } from "./replica-handle.js";
import { queryFunctions } from "./run-query.js";
import { scanTable, type TableScanner } from "./table-scan.js";
import { ViewStreams } from "./view-streams.js";

export type { CommandFunction };

/** What the replica of a database has in addition. */
export interface DatabaseMethods<M extends Machine> {
  /**
   * Resolves when a backfill of a database has visited every row, and this node has applied that. It keeps waiting while the
   * backfill is paused.
   * @throws RaftNodeError `aborted`, or `nodeStopped` when this node stops
   */
  waitForBackfill(
    name: M["types"] extends { readonly backfills: infer Name } ? Name : never,
    options?: BackfillWaitOptions,
  ): Promise<void>;
}

/** An interface cannot extend a conditional type, but it can extend a `Pick` of one, which keeps the method optional or required. */
type RequiredOfDatabase<M extends Machine> = Pick<
  M["types"] extends { readonly backfills: unknown }
    ? DatabaseMethods<M>
    : { readonly waitForBackfill?: DatabaseMethods<M>["waitForBackfill"] | undefined },
  "waitForBackfill"
>;

/** The typed API of a machine on one node. Write its type as `Replica<typeof machine>`. A database also has `waitForBackfill`, and its `views` and `leases`. */
export interface Replica<M extends Machine = Machine>
  extends RequiredOfDatabase<M>,
    ViewsMember<M, ReplicaViews<M>>,
    LeasesMember<M> {
  /** One function for each command of the machine, as in `await replica.commands.add(5, { idempotencyKey })`. */
  readonly commands: {
    readonly [Name in keyof M["types"]["commands"]]: CommandFunction<M["types"]["commands"][Name]>;
  };
  /**
   * One function for each query of the machine. A query runs on this node and is linearizable by default: it sees every command
   * that was acknowledged on any node before the call. It returns a copy, which later commands do not change.
   */
  readonly queries: {
    readonly [Name in keyof M["types"]["queries"]]: QueryFunction<M["types"]["queries"][Name]>;
  };
  /**
   * Iterates over the commands that this node applies, in log order, with their inputs and results.
   * @throws ChangesCompacted during iteration, if the next changes are no longer retained (see `changeHistory`)
   * @throws RaftNodeError `nodeStopped` during iteration, when this node stops
   */
  changes(options?: ChangesOptions): AsyncIterableIterator<Change<M>>;
  /**
   * Runs `work` each time this node becomes the leader, once it has applied all earlier entries, and aborts its signal when the
   * node steps down. If `work` throws, the error is logged and it is restarted with backoff.
   *
   * A leader that is cut off needs up to two election timeouts to notice, so two nodes can run `work` at once for a short time.
   * Let the command handler make the decision, or use `term` as a fencing token.
   */
  whileLeader(work: LeaderWork): LeaderTask;
}

/** Creates the typed API for a running node. `embedRaftNode` and `testCluster` do that for you; with a bare `RaftNode`, call it yourself. */
export function createReplica<Types extends MachineTypes>(
  stateMachine: TypedStateMachine<Types>,
  port: ReplicaPort,
): Replica<Machine<Types>> & TableScanner<Machine<Types>>;
export function createReplica(stateMachine: TypedStateMachine, port: ReplicaPort): Replica {
  return routedReplica(stateMachine, port, routeOf(port)).replica;
}

export interface RoutedReplica<M extends Machine> {
  readonly replica: Replica<M> & DatabaseMethods<M> & TableScanner<M>;
  readonly handle: ReplicaHandle;
}

/** Creates the typed API for a node that has a router. */
export function routedReplica<Types extends MachineTypes>(
  stateMachine: TypedStateMachine<Types>,
  port: ReplicaServices,
  route: CommandRoute,
): RoutedReplica<Machine<Types>>;
export function routedReplica(
  stateMachine: TypedStateMachine,
  port: ReplicaServices,
  route: CommandRoute,
): RoutedReplica<Machine> {
  const { machine, database, engine } = stateMachine;
  stateMachine.feeds.isUrgent = () => port.node.internals?.hasUrgentCalls === true;
  const stopped = stopSignal(port.node);
  const link = { stateMachine, port, route, stopped };
  const binding = engine.connect(link);
  const isDatabase = database !== undefined && binding instanceof DatabaseBinding;
  const commandFunction = (command: CompiledCommand): unknown => {
    const send = (input: unknown, options?: CommandOptions): Promise<unknown> =>
      rejectingLater(port.clock, binding.send(command, input, options));
    return withIsRejection(command.name, send);
  };
  const commands = [...machine.commands].map(([name, command]) => [name, commandFunction(command)]);
  const queries = [...machine.queries.keys()].map((name) =>
    queryFunctions(stateMachine, binding, port, name),
  );
  const views = stateMachine.views && new ViewStreams(stateMachine.views, stateMachine, port);
  const leases = isDatabase ? startLeases({ ...link, database, engine, binding }) : undefined;
  const leaseTables = leases && [...leases].map(([name, source]) => [name, leaseTable(source)]);
  const replica: RoutedReplica<Machine>["replica"] = {
    commands: withoutConversions(Object.fromEntries(commands)),
    queries: withoutConversions(Object.fromEntries(queries.map(({ name, call }) => [name, call]))),
    changes: (options = {}) => new ChangeFeed(stateMachine, binding, port, stopped, options),
    whileLeader: (work) => whileLeader({ port, route }, stateMachine.leaderTasks, binding.sender, work),
    waitForBackfill: (name, options = {}) =>
      rejectingLater(port.clock, waitForBackfill(database, stopped, name, options)),
    scan: (table, options) =>
      rejectingLater(port.clock, scanTable({ stateMachine, port, stopped }, table, options)),
    ...(views && { views: viewFunctions(views) }),
    ...(leaseTables && { leases: Object.fromEntries(leaseTables) }),
  };
  const handle: ReplicaHandle = {
    textQueries: new Map(queries.map(({ call, callAsText }) => [call, callAsText])),
    batches: isDatabase ? binding.batches : undefined,
    views,
    leases,
  };
  return { replica, handle };
}

/** A conversion to text or to a number would otherwise run a command or query that is named `toString` or `valueOf`. */
function withoutConversions<T extends object>(functions: T): T {
  return Object.defineProperty(functions, Symbol.toPrimitive, { value: () => "[object Object]" });
}

function stopSignal(node: ReplicaPort["node"]): AbortSignal {
  const controller = new AbortController();
  void Promise.race([node.stopped, node.fatal]).then((cause) => {
    const problem = "the node has stopped: resume the change feed on another node";
    controller.abort(new RaftNodeError("nodeStopped", problem, { cause, outcome: "notApplied" }));
  });
  return controller.signal;
}
