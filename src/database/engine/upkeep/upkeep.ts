// Sends the upkeep commands that are due on this node. It reacts to events, so an idle group can sleep.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { memberIds } from "../../../raft/runtime/membership/membership.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import type { Logger } from "../../../util/logger.js";
import { findBackfill, visitedRows } from "../catalog.js";
import type { Database } from "../database.js";
import type { UpkeepCommand } from "./commands.js";
import { nextUpkeep } from "./plan.js";

const RETRY_MS = 500;
/** A backfill that threw is retried after this time, in case a command has corrected the row. A new leader retries at once. */
const PAUSE_MS = 30_000;
/** A pass ends only if it visits rows faster than commands insert them ahead of it. */
const VISITS_PER_INSERT = 2;
const MAX_BATCHES_IN_FLIGHT = 64;

export interface UpkeepParts {
  readonly database: Pick<
    Database,
    "needsMoveIn" | "allowsIndexOptions" | "catalog" | "insertedAhead" | "schema" | "watch"
  >;
  readonly node: Pick<RaftNode, "id" | "isLeader" | "leaderId" | "term" | "membership" | "on">;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Resolves when this node has applied the command. */
  readonly send: (command: UpkeepCommand) => Promise<void>;
  readonly stopped: AbortSignal;
}

export class Upkeep {
  #isRunning = false;
  #batchesInFlight = 1;
  /** Defined while a backfill rests after a failure. */
  #pause: { readonly term: bigint; readonly cancel: Cancel } | undefined;

  constructor(private readonly parts: UpkeepParts) {}

  start(): void {
    const { database, node, stopped } = this.parts;
    const cancels = [
      database.watch(this.#wake),
      node.on("leader", this.#wake),
      node.on("membership", this.#wake),
    ];
    stopped.addEventListener("abort", () => {
      for (const cancel of [...cancels, this.#pause?.cancel]) cancel?.();
    });
    this.#wake();
  }

  readonly #wake = (): void => {
    if (this.#isRunning) return;
    this.#isRunning = true;
    // The caller may be in the middle of applying entries.
    this.parts.clock.soon(() => void this.#run());
  };

  async #run(): Promise<void> {
    const { clock, logger, stopped } = this.parts;
    for (let command = this.#due; command !== undefined; command = this.#due) {
      try {
        await (command.name === "(declare)" ? this.parts.send(command) : this.#sendBatches(command));
        if (command.name === "(backfill)") this.#pauseIfFailed(command.input.backfill);
      } catch (error) {
        // Elections and overload are reported elsewhere.
        const isExpected = error instanceof RaftNodeError && error.code !== "tooLarge";
        if (!isExpected)
          logger.error({ command: command.name, error }, "the upkeep of the database has failed");
        await delay(clock, isExpected ? RETRY_MS : PAUSE_MS, stopped);
      }
    }
    this.#isRunning = false;
  }

  /** Sends enough batches at once to outpace the inserts. Batches queue behind commands, so a single one would fall behind under load. */
  async #sendBatches(command: UpkeepCommand): Promise<void> {
    const { database, send } = this.parts;
    const visitedBefore = visitedRows(database.catalog);
    const insertedBefore = database.insertedAhead;
    await Promise.all(Array.from({ length: this.#batchesInFlight }, () => send(command)));
    const rowsPerBatch = (visitedRows(database.catalog) - visitedBefore) / this.#batchesInFlight;
    const dueRows = VISITS_PER_INSERT * (database.insertedAhead - insertedBefore);
    const batches = rowsPerBatch > 0 ? Math.ceil(dueRows / rowsPerBatch) : 1;
    this.#batchesInFlight = Math.min(Math.max(batches, 1), MAX_BATCHES_IN_FLIGHT);
  }

  get #due(): UpkeepCommand | undefined {
    const { database, node, stopped } = this.parts;
    if (stopped.aborted || node.leaderId === undefined || database.needsMoveIn) return undefined;
    const command = nextUpkeep({
      catalog: database.catalog,
      schema: database.schema,
      member: String(node.id),
      members: memberIds(node.membership).map(String),
      isLeader: node.isLeader,
      allowsIndexOptions: database.allowsIndexOptions,
    });
    return command?.name === "(backfill)" && this.#pause?.term === node.term ? undefined : command;
  }

  #pauseIfFailed(backfill: string): void {
    const { database, node, clock, stopped } = this.parts;
    if (stopped.aborted || findBackfill(database.catalog, backfill)?.failure === undefined) return;
    this.#pause?.cancel();
    const resume = (): void => {
      this.#pause = undefined;
      this.#wake();
    };
    this.#pause = { term: node.term, cancel: clock.after(PAUSE_MS, resume) };
  }
}
