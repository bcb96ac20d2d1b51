// What the typed API adds for a database: the upkeep of its indexes and backfills, stricter checks of a call, and the rows of a change.

import { predatesDatabase } from "../../protocol/command-errors.js";
import { type CommandOptions, requireCommandOptions } from "../../protocol/keys/command-options.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { MAX_CLOCK_SKEW_MS } from "../../raft/runtime/time/group-clock.js";
import { delay } from "../../util/delay.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { shown } from "../../util/shown.js";
import type { AppliedCommand } from "../feed/change-history.js";
import { formatWith } from "../formats.js";
import { unvalidatedCodec } from "../input/input.js";
import { encodeSetup } from "../ledger/entry-format.js";
import { decodeWrites } from "../ledger/writes-entry.js";
import type { CompiledCommand, Machine } from "../machine.js";
import type { Change } from "../protocol/typed/changes.js";
import { isObject } from "../protocol/values/object-kinds.js";
import { hasClientId } from "../sending/client-id.js";
import { CommandRequest, type CommandRoute, type NodeLink } from "../sending/command-request.js";
import { CommandSender } from "../sending/command-sender.js";
import { EngineBinding } from "../sending/engine-binding.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { Submitter } from "../sending/submitter.js";
import { findBackfill, hasOptions } from "./catalog.js";
import { changeOf } from "./changes.js";
import type { Database } from "./database.js";
import { specsOf } from "./indexes/declared-indexes.js";
import { requiringIndexes } from "./indexes/unfinished-index.js";
import { BatchSender } from "./operator/batch-sender.js";
import { DatabaseSubmitter } from "./requests/database-submitter.js";
import type { UpkeepCommand } from "./upkeep/commands.js";
import { warnOfUndeclaredBackfills } from "./upkeep/undeclared-backfills.js";
import { Upkeep, type UpkeepParts } from "./upkeep/upkeep.js";

const FORMAT = formatWith("indexOptions");
const RETRY_MS = 2_000;
/** Commands wait for the first attempt, so one that an election has interrupted is repeated sooner. */
const FIRST_RETRY_MS = 100;
/** A longer gap between two commands would not count in full. */
const INTERVAL_MS = MAX_CLOCK_SKEW_MS - 60_000;
const MIN_RECEIPTS = 1_000;

/** Options of `replica.waitForBackfill`. */
export interface BackfillWaitOptions {
  /** Ends the wait with the error `aborted`. The backfill continues. */
  readonly signal?: AbortSignal | undefined;
}

export class DatabaseBinding extends EngineBinding {
  readonly batches: BatchSender;
  /** Resolves when this node has applied the command. */
  readonly sendUpkeep: UpkeepParts["send"];

  constructor(
    private readonly database: Database,
    private readonly link: NodeLink,
    submitter: Submitter,
  ) {
    super(link, submitter);
    this.sendUpkeep = this.#startUpkeep();
    this.batches = new BatchSender(link, (attempt) => this.senderWith(attempt));
  }

  /** Refuses unknown options. */
  override send(command: CompiledCommand, input: unknown, options?: CommandOptions): Promise<unknown> {
    try {
      if (options !== undefined) requireCommandOptions(options);
      if (options?.idempotencyKey !== undefined || hasClientId(options)) this.#wantCheckedIds();
      return super.send(command, input, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** A database that never gets such a command keeps its format. */
  #wantCheckedIds(): void {
    const { database } = this;
    if (database.wantsCheckedIds) return;
    database.wantsCheckedIds = true;
    if (!database.hasCheckedIds) this.setup.repeat();
  }

  override runQuery<Result>(name: string, run: () => Result): Result {
    return super.runQuery(name, () =>
      requiringIndexes(() => this.database.slowHandlers.time({ kind: "query", name }, run)),
    );
  }

  override decodeChange(machine: Machine, applied: AppliedCommand): Change {
    const writes = decodeWrites(applied.data);
    if (writes !== undefined)
      return { index: applied.index, now: applied.now, ...changeOf(writes) } as Change;
    if (machine.isOnlyDatabase) throw predatesDatabase(applied.index);
    return super.decodeChange(machine, applied);
  }

  /** Returns the function that sends its commands. */
  #startUpkeep(): UpkeepParts["send"] {
    const { database } = this;
    const { port, route, stopped } = this.link;
    const { clock, logger, maxDeadlineMs: deadlineMs } = port;
    const node = wholeNodeOf(port);
    const sender = this.senderWith((entry, request) =>
      route.attempt(entry, request, { alwaysForward: true }),
    );
    const catchUp = (): Promise<void> => port.read(() => {}, { deadlineMs });
    const send = async ({ name, input }: UpkeepCommand): Promise<void> => {
      await sender.send({ name, input: unvalidatedCodec(name) }, input, { deadlineMs });
      if (!node.isLeader) await catchUp();
    };
    const parts = { database, node, clock, logger, send, stopped };
    void enableIndexOptions({ ...this.link, database, node });
    new Upkeep(parts).start();
    startReceiptSweeper(parts);
    warnOfUndeclaredBackfills(parts, catchUp);
    return send;
  }

  /** Returns a sender for the database's own commands, which skip this node's backlog and queue for the application's commands. */
  senderWith(attempt: CommandRoute["attempt"]): CommandSender {
    const { port, route } = this.link;
    const direct: CommandRoute = {
      retrier: route.retrier,
      reserve: () => () => {},
      inTurn: (_, send) => send(),
      attempt,
    };
    return new CommandSender(port, direct, this.setup, new DatabaseSubmitter(this.database, port.node));
  }
}

/** Returns the port's node, after checking that it has the members that a database uses and `ReplicaPort` does not require. */
export function wholeNodeOf({ node }: ReplicaServices): RaftNode {
  if (isWholeNode(node)) return node;
  throw invalid("the port of a database needs a RaftNode as its node");
}

function isWholeNode<Node extends object>(node: Node): node is Node & RaftNode {
  return ["id", "leaderId", "membership", "compact", "status", "takeSnapshot"].every((name) => name in node);
}

export async function waitForBackfill(
  database: Database | undefined,
  stopped: AbortSignal,
  name: string,
  options: BackfillWaitOptions,
): Promise<void> {
  if (!isObject(options) || Reflect.get(options, "deadlineMs") !== undefined)
    throw invalid("waitForBackfill takes no deadline: pass { signal: AbortSignal.timeout(ms) }");
  const signal = checkedSignal(options.signal, invalid);
  if (database?.schema.backfills.has(name) !== true)
    throw invalid(`this release declares no backfill named ${shown(name)}`);
  const isComplete = (): boolean => findBackfill(database.catalog, name)?.isComplete === true;
  await database.until(isComplete, signal === undefined ? [stopped] : [stopped, signal]);
  if (isComplete()) return;
  const [code, problem] = stopped.aborted
    ? (["nodeStopped", "the node has stopped"] as const)
    : (["aborted", "the call was cancelled"] as const);
  throw new RaftNodeError(code, `${problem} before backfill ${name} was complete`, { outcome: "notApplied" });
}

interface FormatParts extends NodeLink, Pick<UpkeepParts, "node"> {
  readonly database: Database;
}

/**
 * Enables the format that unique indexes and `nulls: "first"` need, because a leader without that format would not maintain them. Only a
 * release that declares one does so. Resolves when the format is enabled or not needed, or the node has stopped. It never rejects.
 */
async function enableIndexOptions(parts: FormatParts): Promise<void> {
  const { database, port, stopped } = parts;
  if (!specsOf(database.schema).some(hasOptions) || database.allowsIndexOptions) return;
  database.needsIndexOptions = true;
  const release = database.holdCommands();
  await database.until(() => database.isActive, [stopped]);
  while (!stopped.aborted && !database.allowsIndexOptions) {
    try {
      await attempt(parts);
    } catch (error) {
      port.logger.debug({ error }, `format ${FORMAT} of typed machines is not enabled yet`);
      // Commands that delete rows must reach a leader whose disk is full.
      if (error instanceof RaftNodeError && error.code === "noSpace") release();
      await delay(port.clock, database.hold === undefined ? RETRY_MS : FIRST_RETRY_MS, stopped);
    }
  }
  release();
}

/**
 * It waits for no member, because a unique index would admit duplicates meanwhile. A member that lacks the format stops at its
 * entry, before it could lead.
 * @throws RaftNodeError
 */
async function attempt({ database, port, route }: FormatParts): Promise<void> {
  const catchUp = (): Promise<void> => port.read(() => {}, {});
  // A node that replays its log has yet to learn the format.
  await catchUp();
  if (database.allowsIndexOptions) return;
  const request = new CommandRequest(port, {});
  const entry = encodeSetup(FORMAT, "");
  await route.retrier.run(request, () => route.attempt(entry, request, { alwaysForward: true }));
  await catchUp();
  if (!database.allowsIndexOptions) throw new RaftNodeError("proposalDropped", "the entry had no effect");
  port.logger.info({ format: FORMAT }, "the format for unique indexes and nulls first is enabled");
}

interface SweeperParts extends Pick<UpkeepParts, "node" | "clock" | "logger" | "send" | "stopped"> {
  readonly database: Pick<Database, "receipts" | "onReceipt">;
}

/**
 * Removes the expired receipts that no new ones displace, as after a burst. Receipts age only with the times of commands, so the leader
 * of an idle database sends a command every few minutes while it has many. A group with few receipts can sleep.
 */
function startReceiptSweeper({ database, node, clock, logger, send, stopped }: SweeperParts): void {
  let isRunning = false;
  const isLeader = (): boolean => node.leaderId === node.id && !stopped.aborted;

  /** Returns whether another sweep is needed. */
  const sweep = async (): Promise<boolean> => {
    const { receipts } = database;
    if (!isLeader() || receipts === undefined || receipts.count(MIN_RECEIPTS) < MIN_RECEIPTS) return false;
    do await send({ name: "(receipts)", input: {} });
    while (isLeader() && receipts.hasExpired);
    return true;
  };

  const run = async (): Promise<void> => {
    while (isRunning) {
      await delay(clock, INTERVAL_MS, stopped);
      isRunning = await sweep().catch((error: unknown) => {
        // Elections, overload and a failed state are reported elsewhere.
        logger.debug({ error }, "the expired receipts were not removed");
        return true;
      });
    }
  };

  const wake = (): void => {
    if (isRunning || !isLeader()) return;
    isRunning = true;
    void run();
  };
  database.onReceipt = wake;
  stopped.addEventListener("abort", node.on("leader", wake));
  wake();
}
