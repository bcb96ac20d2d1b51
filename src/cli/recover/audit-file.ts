// Writes an audit file into the data folder. It records a manual change, its time, its user and how it was confirmed.

import { hostname, userInfo } from "node:os";
import { join } from "node:path";
import { DurableTextFile } from "../../embed/files/durable-text-file.js";
import type { HardState } from "../../gen/eraftpb_pb.js";
import { SILENT } from "../../node/options.js";
import type { RewriteFacts, Rewritten } from "../../storage/tools/membership-rewrite.js";
import { membersOf } from "../log/format.js";
import { toJsonLine } from "../output.js";

/** The way in which the operator confirmed the change. */
export type Confirmation = "flag" | "typed";

/**
 * Writes the audit file and returns its path. Called twice: before the change and after it.
 * @param startedAt determines the file name, so it must be the same in both calls
 */
export async function writeAudit(
  folder: string,
  startedAt: Date,
  state: "begun" | "done",
  facts: RewriteFacts,
  after: Rewritten,
  confirmation: Confirmation,
): Promise<string> {
  const file = join(folder, `recovery-${startedAt.toISOString().replaceAll(/[:.]/g, "-")}.json`);
  const { groupId, identity, hardState, membership, boundary, lastIndex, membershipEntries } = facts;
  const content = {
    format: 1,
    what: "the membership of a stopped node was rewritten",
    state,
    startedAt: startedAt.toISOString(),
    host: hostname(),
    user: userName(),
    confirmation,
    nodeId: identity.nodeId,
    group: groupId,
    before: {
      clusterId: identity.clusterId,
      hardState: hardStateOf(hardState),
      membership: { index: membership.index, members: membersOf(membership) },
    },
    after: {
      clusterId: after.identity.clusterId,
      hardState: hardStateOf(after.hardState),
      membership: { index: after.membership.index, members: membersOf(after.membership) },
    },
    log: { boundary, lastIndex, commit: hardState.commit, membershipEntries },
  };
  await new DurableTextFile(file, SILENT).write(`${toJsonLine(content)}\n`);
  return file;
}

function hardStateOf({ term, vote, commit }: HardState): object {
  return { term, vote, commit };
}

function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // Containers may run as a user without a name.
    return String(process.getuid?.() ?? "unknown");
  }
}
