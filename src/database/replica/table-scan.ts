// A query that reads a whole table blocks its node, and pages come from different states. A scan reads one state in slices.

import type { Defined, Having, LoneBound, Prefixed } from "../../protocol/mistake.js";
import type { LogIndex } from "../../raft/core/types.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { explainStateFailure } from "../../raft/runtime/health/state-failure.js";
import type { RaftNodeErrorCode } from "../../raft/runtime/outcomes.js";
import { quarantined } from "../../raft/runtime/requests/request-errors.js";
import type { Cancel } from "../../util/clock.js";
import { Lane } from "../../util/lane.js";
import type { Bounds } from "../../util/rows.js";
import { checkedSignal, onAbortOf } from "../../util/shared-signal.js";
import { shown } from "../../util/shown.js";
import { messageOf } from "../../util/thrown.js";
import { requireBoundTypes } from "../engine/cursors.js";
import { keyOrderOf, keysInTable } from "../engine/database-table.js";
import { NotYetReadable } from "../errors.js";
import { notEnabled } from "../formats.js";
import type { Machine } from "../machine.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import { DurableBackend } from "../state/durable-backend.js";
import { type ScanCursor, stoppedDuringScan } from "../state/open-scans.js";
import { type CheckedRange, readStrictRangeOptions } from "../tables/range-options.js";
import { type TableRangeOptions, tablePrefix } from "../tables/table.js";
import { decodeKey } from "../tables/table-keys.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { whenReadable } from "./run-query.js";

/** Options of `replica.scan`. Without bounds, it reads the whole table. */
export interface TableScanOptions<Key> extends Pick<TableRangeOptions<Key>, "prefix" | "start" | "end"> {
  /** Ends the scan with the error `aborted`. */
  readonly signal?: AbortSignal | undefined;
  /** How long to wait for a linearizable state. It does not limit the iteration. Default: as for a query. */
  readonly deadlineMs?: number | undefined;
}

/** The `[key, value]` rows of one state, in key order. They can be iterated once. */
export interface TableScan<Key, Value> extends AsyncIterable<[Key, Value]> {
  /** The log index of that state. `changes({ after: appliedIndex })` continues from it. */
  readonly appliedIndex: LogIndex;
}

/** It is no interface, because a program's declaration files could not name that. */
type AnyRow<Name> = {
  readonly table: Name;
  readonly key: unknown;
  readonly value: unknown;
  readonly deleted: false;
};

/** The rows of the tables with these names. Other machines have unknown rows, so that a database's replica fits `EmbeddedReplica`. */
type RowOf<M extends Machine, Name = string> = Extract<
  M["types"] extends { readonly rows: readonly (infer Row)[] | undefined } ? Row : AnyRow<never>,
  AnyRow<Name>
>;

/** The method `scan`, which embedded replicas, those of a test cluster and the result of `createReplica` have. */
export interface TableScanner<M extends Machine = Machine> {
  /**
   * Reads a table of a database from one linearizable state, in slices between the node's other work. The iteration yields every
   * row or throws.
   * @throws RaftNodeError `inboxFull` if 16 scans are open on this node, or any error of a query
   * @throws RaftNodeError during iteration: `readDropped` if too many unread rows have changed or a snapshot has replaced the
   *   state, `deadlineExceeded` if no row was requested for a minute, `aborted` or `nodeStopped`
   */
  scan<
    Name extends RowOf<M>["table"],
    Given extends Having<"prefix"> = Having<"prefix">,
    Bound extends LoneBound = LoneBound,
  >(
    table: Name,
    options?: TableScanOptions<RowOf<M, Name>["key"]> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): Promise<TableScan<RowOf<M, Name>["key"], RowOf<M, Name>["value"]>>;
}

const OPTIONS = ["prefix", "start", "end", "signal", "deadlineMs"];
const MAX_IDLE_SECONDS = 60;

interface ScannedNode {
  readonly stateMachine: TypedStateMachine;
  readonly port: ReplicaServices;
  /** Aborted when the node stops. */
  readonly stopped: AbortSignal;
}

interface ScanRequest {
  readonly table: string;
  readonly range: CheckedRange;
  readonly bounds: Bounds;
  readonly signal: AbortSignal | undefined;
}

export async function scanTable<Key, Value>(
  node: ScannedNode,
  table: string,
  options: TableScanOptions<unknown> = {},
): Promise<TableScan<Key, Value>> {
  const { stateMachine, port } = node;
  const request = checkedRequest(stateMachine.machine, table, options);
  const open = (): TableScan<Key, Value> => {
    const { engine, definition, machine, migrationFailure } = stateMachine;
    if (definition.isDatabase && engine.backend instanceof DurableBackend) {
      checkTypes(request, engine.backend);
      return new OpenScan(node, engine.backend, request);
    }
    throw new NotYetReadable(notEnabled(`a scan of table ${table}`, machine.since, migrationFailure));
  };
  return whenReadable(port, { signal: request.signal, deadlineMs: options.deadlineMs }, (limits) =>
    port.read(open, limits),
  );
}

function checkedRequest(
  { storage }: Machine,
  table: string,
  options: TableScanOptions<unknown>,
): ScanRequest {
  if (storage.database === undefined) throw invalid("scan needs a machine from defineDatabase");
  if (!storage.database.tables.has(table))
    throw invalid(`this release declares no table named ${shown(table)}`);
  try {
    const range = readStrictRangeOptions(options, "scan", OPTIONS);
    return {
      table,
      range,
      bounds: keysInTable(table, range),
      signal: checkedSignal(options.signal, invalid),
    };
  } catch (error) {
    throw invalid(messageOf(error));
  }
}

function checkTypes({ table, range }: ScanRequest, { access }: DurableBackend): void {
  try {
    requireBoundTypes(range, keyOrderOf(table, access));
  } catch (error) {
    throw error instanceof TypeError ? invalid(error.message) : error;
  }
}

class OpenScan<Key, Value> implements TableScan<Key, Value> {
  readonly appliedIndex: LogIndex;
  /** Undefined once the iteration has begun. */
  #unread: AsyncGenerator<[Key, Value], void> | undefined;
  readonly #cleanups: Cancel[];
  #failure: Error | undefined;
  #idleSeconds = 0;
  #wake: (() => void) | undefined;

  constructor(
    node: ScannedNode,
    { scans, appliedIndex }: DurableBackend,
    { table, bounds, signal }: ScanRequest,
  ) {
    const cursor = scans.open(bounds, (reason) => this.#end(reason));
    const fail = (code: RaftNodeErrorCode, problem: string, cause?: unknown): void =>
      this.#end(new RaftNodeError(code, problem, { cause, outcome: "notApplied" }));
    this.appliedIndex = appliedIndex;
    this.#unread = this.#read(node, cursor, tablePrefix(table).length);
    this.#cleanups = [
      () => scans.close(cursor),
      onAbortOf(node.stopped, () => this.#end(stoppedDuringScan())),
      node.port.clock.every(1_000, () => {
        this.#idleSeconds += 1;
        if (this.#idleSeconds > MAX_IDLE_SECONDS)
          fail(
            "deadlineExceeded",
            `no row of the scan was requested for ${MAX_IDLE_SECONDS} s: scan again, and do slow work after the loop`,
          );
      }),
    ];
    if (signal !== undefined)
      this.#cleanups.push(onAbortOf(signal, () => fail("aborted", "the scan was cancelled", signal.reason)));
  }

  [Symbol.asyncIterator](): AsyncIterator<[Key, Value]> {
    const rows = this.#unread;
    if (rows === undefined) throw invalid("a scan can be iterated only once: call scan again");
    this.#unread = undefined;
    return {
      next: () => rows.next(),
      // A generator that has not started would not run its `finally` block.
      return: () => rows.return().finally(() => this.#end()),
    };
  }

  /** A slice includes the time that the consumer spends on its rows. */
  async *#read(
    { stateMachine, port }: ScannedNode,
    cursor: ScanCursor,
    keyAt: number,
  ): AsyncGenerator<[Key, Value], void> {
    const lane = Lane.of(stateMachine.clock, "background");
    const requireOpen = (): void => {
      if (this.#failure !== undefined) throw this.#failure;
      if (port.node.isQuarantined === true) throw quarantined("readDropped");
      this.#idleSeconds = 0;
    };
    try {
      let isOver = await this.#nextSlice(lane);
      requireOpen();
      for (let page = cursor.nextPage(); page !== undefined; page = cursor.nextPage()) {
        for (const { key, value } of page) {
          if (value !== undefined) yield [decodeKey(key, keyAt), decodeValue(value)] as [Key, Value];
          if (isOver()) isOver = await this.#nextSlice(lane);
          requireOpen();
        }
      }
    } catch (error) {
      throw explainStateFailure(error, "read");
    } finally {
      this.#end();
    }
  }

  /** A failure ends the wait, because the lane of a crashed node in a test cluster has no further turn. */
  async #nextSlice(lane: Lane): Promise<() => boolean> {
    if (this.#failure === undefined)
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
        void lane.runLater(resolve);
      });
    return lane.slice();
  }

  #end(failure?: Error): void {
    this.#failure ??= failure;
    this.#wake?.();
    for (const cleanUp of this.#cleanups.splice(0)) cleanUp();
  }
}
