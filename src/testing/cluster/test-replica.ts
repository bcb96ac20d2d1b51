// A node of a test cluster that runs a typed machine.

import { inspect } from "node:util";
import { readOnlyError } from "../../database/command-machines/memory/scope.js";
import type { Copied, MachineTypes } from "../../database/definition.js";
import { requiringIndexes } from "../../database/engine/indexes/unfinished-index.js";
import type { Machine } from "../../database/machine.js";
import type { LeasesMember } from "../../database/protocol/leases/lease-types.js";
import { copyValue, encodeValue } from "../../database/protocol/values/plain-data.js";
import type { ReplicaViews } from "../../database/replica/local-views.js";
import { type DatabaseMethods, type Replica, routedReplica } from "../../database/replica/replica.js";
import { whenReadable } from "../../database/replica/run-query.js";
import type { TableScanner } from "../../database/replica/table-scan.js";
import type { ReplicaServices } from "../../database/sending/replica-port.js";
import { RecordTable } from "../../database/tables/table.js";
import type { TypedStateMachine } from "../../database/typed-state-machine.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { type MemberReport, NEWEST_FORMAT } from "../../protocol/machine-version.js";
import type { LogIndex } from "../../raft/core/types.js";
import { DEFAULT_CALL_BUDGET } from "../../raft/routing/request.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../raft/runtime/outcomes.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { NodeProcess } from "./node-process.js";
import { testLeases } from "./test-leases.js";
import { type ReadOptions, reportingErrors, TestNode } from "./test-node.js";
import { testViews } from "./test-views.js";
import type { World } from "./world.js";

/** The latest copy of each set of tables. Tests poll the state, and read it once for each row. */
const latestCopies = new WeakMap<object, { readonly appliedIndex: LogIndex; readonly tables: object }>();

/** A class cannot declare a member for some machines only, but it can inherit one. */
interface TypedTestNode<M extends Machine> extends TestNode<TypedStateMachine<M["types"]>>, LeasesMember<M> {}
const TypedTestNode = TestNode as new <M extends Machine>(
  process: NodeProcess,
  raft: RaftNode,
  machine: TypedStateMachine<M["types"]>,
) => TypedTestNode<M>;

/** A `TestNode` with the typed API of its machine. Commands, queries, `hold`, `renew` and `release` advance the simulated time as needed. */
export class TestReplica<M extends Machine = Machine> extends TypedTestNode<M> implements Replica<M> {
  readonly commands: Replica<M>["commands"];
  readonly queries: Replica<M>["queries"];
  readonly changes: Replica<M>["changes"];
  override readonly whileLeader: Replica<M>["whileLeader"];
  readonly waitForBackfill: DatabaseMethods<M>["waitForBackfill"];
  readonly scan: TableScanner<M>["scan"];
  /** The views of a database. Opening one, and its `sync`, advance the simulated time. */
  declare readonly views: ReplicaViews<M>;
  readonly #process: NodeProcess;

  /** @param next the release whose commands and queries the test may call, even on a node that lacks them @hidden */
  constructor(process: NodeProcess, raft: RaftNode, machine: TypedStateMachine<M["types"]>, next: Machine) {
    super(process, raft, machine);
    this.#process = process;
    const { replica, handle } = routedReplica<M["types"]>(machine, portOf(process, raft), process.client);
    this.commands = {
      ...unavailable(next.commands, "proposalDropped"),
      ...advancingTime(observed(replica.commands, process.world), process),
    };
    this.queries = {
      ...unavailable(next.queries, "readDropped"),
      ...advancingTime(replica.queries, process),
    };
    this.changes = replica.changes;
    this.waitForBackfill = (name, options) => process.call(() => replica.waitForBackfill(name, options));
    this.scan = (table, options) => process.call(() => replica.scan(table, options));
    const views = testViews(Object(replica.views), next.storage.database?.views?.keys() ?? [], process);
    if (Object.keys(views).length > 0) Object.assign(this, { views });
    const sources = handle.leases?.values() ?? [];
    const leases = testLeases(sources, next.storage.database?.leases?.keys() ?? [], process);
    if (Object.keys(leases).length > 0) Object.assign(this, { leases });
    this.whileLeader = (work) => replica.whileLeader(reportingErrors(work, process));
  }

  /** The state on this node, which may lag behind the leader's. Assertions compare it as it is now, also if it consists of tables. */
  get state(): M["types"]["tables"] & Copied<M["types"]["state"]> {
    return stateCopy(this.machine);
  }

  /** @throws TypeError if `reader` changes a state in memory, which a real node would not notice before the next comparison */
  override read<T>(
    reader: (machine: TypedStateMachine<M["types"]>) => T,
    options?: ReadOptions,
  ): Promise<Awaited<T>> {
    const guarded = (machine: TypedStateMachine<M["types"]>): T => {
      if (machine.definition.storage.openMemory === undefined) return requiringIndexes(() => reader(machine));
      const before = encodeValue(machine.state);
      const result = reader(machine);
      if (encodeValue(machine.state) !== before) throw readOnlyError();
      return result;
    };
    const limits = { clock: this.clock, ...DEFAULT_CALL_BUDGET };
    return this.#process.call(() => whenReadable(limits, options ?? {}, (rest) => super.read(guarded, rest)));
  }
}

function unavailable(calls: ReadonlyMap<string, unknown>, code: RaftNodeErrorCode): object {
  const refuse = (name: string): Promise<never> =>
    Promise.reject(
      new RaftNodeError(code, `this node runs the earlier release, which does not define ${name}`),
    );
  return Object.fromEntries(
    [...calls.keys()].map((name) => [name, Object.assign(() => refuse(name), { isRejection: () => false })]),
  );
}

function advancingTime<Calls extends object>(calls: Calls, process: NodeProcess): Calls {
  const wrapped = Object.entries(calls).map(([name, call]) => [
    name,
    Object.assign((...args: unknown[]) => process.call(() => call(...args)), call),
  ]);
  return { ...calls, ...Object.fromEntries(wrapped) };
}

function observed<Commands extends object>(commands: Commands, world: World): Commands {
  const wrapped = Object.entries(commands).map(([name, send]) => [
    name,
    Object.assign(
      (input: unknown, options?: CommandOptions) => world.aroundCommand(name, input, options, send),
      send,
    ),
  ]);
  return { ...commands, ...Object.fromEntries(wrapped) };
}

export function portOf(
  { world, clock, random, logger, client }: NodeProcess,
  node: RaftNode,
): ReplicaServices {
  return {
    node,
    clock,
    logger,
    ...DEFAULT_CALL_BUDGET,
    wallClockMs: () => world.wallClockMs(node.id),
    random: () => random.float(),
    surveyMembers: async () => survey(world, node),
    read: (reader, call) => client.read(reader, call),
  };
}

/** All nodes have one version of the library, so a member that does not respond matters only if none does and clocks differ. */
function survey(world: World, { id }: RaftNode): (MemberReport | undefined)[] {
  if (world.clockOffsetsMs.size === 0) return [];
  const reports = [...world.running.keys()]
    .filter((other) => other !== id && world.network.connects(id, other))
    .map((other) => ({ wallClockMs: world.wallClockMs(other), format: NEWEST_FORMAT }));
  return reports.length > 0 ? reports : [undefined];
}

/** Assertions see the rows that the table has now. Its methods still read the node, because tests poll them. */
function comparableTable(source: RecordTable): RecordTable {
  const rows = source.captureRows();
  // Assertions compare enumerable own properties. This one is a getter, because most tables are never compared.
  return Object.defineProperties(source.clone(), {
    rows: { enumerable: true, get: rows },
    [inspect.custom]: { value: rows },
  });
}

/** Copies the state of a typed machine, so that a test can keep it, compare it and print it. */
export function stateCopy<Types extends MachineTypes>({
  state,
  appliedIndex,
}: TypedStateMachine<Types>): Copied<Types["state"]> {
  const hasTables = Object.values(Object(state)).some((field) => field instanceof RecordTable);
  return (hasTables ? copyTables(Object(state), appliedIndex) : copyValue(state)) as Copied<Types["state"]>;
}

function copyTables(source: Readonly<Record<string, RecordTable>>, appliedIndex: LogIndex): object {
  const latest = latestCopies.get(source);
  if (latest?.appliedIndex === appliedIndex) return latest.tables;
  const copies = Object.entries(source).map(([name, table]) => [name, comparableTable(table)]);
  const tables: object = Object.freeze(Object.fromEntries(copies));
  latestCopies.set(source, { appliedIndex, tables });
  return tables;
}
