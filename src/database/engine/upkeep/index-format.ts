// Enables the format that unique indexes and `nulls: "first"` need, because a leader without that format would not
// maintain them. Only a release that declares one does so.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { delay } from "../../../util/delay.js";
import { formatWith } from "../../formats.js";
import { encodeSetup } from "../../ledger/entry-format.js";
import { CommandRequest, type NodeLink } from "../../sending/command-request.js";
import { hasOptions } from "../catalog.js";
import type { Database } from "../database.js";
import { specsOf } from "../indexes/declared-indexes.js";
import type { UpkeepParts } from "./upkeep.js";

const FORMAT = formatWith("indexOptions");
const RETRY_MS = 2_000;
/** Commands wait for the first attempt, so one that an election has interrupted is repeated sooner. */
const FIRST_RETRY_MS = 100;

interface FormatParts extends NodeLink, Pick<UpkeepParts, "node"> {
  readonly database: Database;
}

/** Resolves when the format is enabled or not needed, or the node has stopped. It never rejects. */
export async function enableIndexOptions(parts: FormatParts): Promise<void> {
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
