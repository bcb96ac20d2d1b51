// Enables the format that unique indexes and `nulls: "first"` need, because a leader with an earlier version of raft-node would not
// maintain them. Only a release that declares one does so, and all other databases can still go back to such a version.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { delay } from "../../../util/delay.js";
import { formatWith } from "../../formats.js";
import { encodeSetup } from "../../ledger/entry-format.js";
import { CommandRequest, type NodeLink } from "../../sending/command-request.js";
import { hasOptions, labelOf } from "../catalog.js";
import type { Database } from "../database.js";
import { specsOf } from "../indexes/declared-indexes.js";
import { warningOnce } from "../warning-once.js";
import type { UpkeepParts } from "./upkeep.js";

const FORMAT = formatWith("indexOptions");
const RETRY_MS = 2_000;
/** Commands wait for the first attempt, so one that an election has interrupted is repeated sooner. */
const FIRST_RETRY_MS = 100;
const OLDER_MEMBER = "a member runs a version of raft-node before 0.7.0: upgrade it";
const SILENT_MEMBER = "a member does not respond, so its version is unknown: start it, or remove it";

interface FormatParts extends NodeLink, Pick<UpkeepParts, "node"> {
  readonly database: Database;
}

/** Resolves when the format is enabled or not needed, or the node has stopped. It never rejects. */
export async function enableIndexOptions(parts: FormatParts): Promise<void> {
  const { database, port, stopped } = parts;
  const indexes = specsOf(database.schema).filter(hasOptions).map(labelOf);
  if (indexes.length === 0 || database.allowsIndexOptions) return;
  const release = database.holdCommands();
  const warnOnce = warningOnce(port.logger);
  await database.until(() => database.isActive, [stopped]);
  while (!stopped.aborted && !database.allowsIndexOptions) {
    try {
      const obstacle = await attempt(parts);
      if (obstacle === undefined || database.allowsIndexOptions || stopped.aborted) continue;
      warnOnce(
        { indexes },
        `unique indexes are not enforced and those with nulls first are not built until format ${FORMAT} of typed machines is enabled, but ${obstacle}`,
      );
      release();
    } catch (error) {
      port.logger.debug({ error }, `format ${FORMAT} of typed machines is not enabled yet`);
      // Commands that delete rows must reach a leader whose disk is full, and an older leader refuses the entry for good.
      if (error instanceof RaftNodeError && ["noSpace", "invalidArgument"].includes(error.code)) release();
    }
    await delay(port.clock, database.hold === undefined ? RETRY_MS : FIRST_RETRY_MS, stopped);
  }
  release();
}

/** Returns what holds the format back, if anything does. @throws RaftNodeError */
async function attempt({
  database,
  node,
  port,
  route,
  stateMachine,
}: FormatParts): Promise<string | undefined> {
  const catchUp = (): Promise<void> => port.read(() => {}, {});
  // A node that replays its log has yet to learn the format. Later attempts begin with the survey, so that an idle group can sleep.
  if (database.hold !== undefined) await catchUp();
  if (database.allowsIndexOptions) return undefined;
  const { membership } = node;
  const reports = (await port.surveyMembers?.()) ?? [undefined];
  if (reports.some((report) => report !== undefined && report.format < FORMAT)) return OLDER_MEMBER;
  // Like its beginning, the format of a new database does not wait for every member.
  const isHeldBack = (): boolean => reports.includes(undefined) && !stateMachine.ledger.isNewDatabase;
  if (isHeldBack()) return SILENT_MEMBER;
  await catchUp();
  if (database.allowsIndexOptions || node.membership !== membership || isHeldBack()) return undefined;
  const request = new CommandRequest(port, {});
  const entry = encodeSetup(FORMAT, "");
  await route.retrier.run(request, () => route.attempt(entry, request, { alwaysForward: true }));
  await catchUp();
  if (!database.allowsIndexOptions) throw new RaftNodeError("proposalDropped", "the entry had no effect");
  port.logger.info({ format: FORMAT }, "the format for unique indexes and nulls first is enabled");
  return undefined;
}
