// Rewrites the membership of a stopped node, so that it can restart the cluster after the other nodes are permanently lost.

import { dirname, resolve } from "node:path";
import { FolderLock } from "../../storage/folder-lock.js";
import { StorageFault } from "../../storage/storage-fault.js";
import { findLogFile } from "../../storage/tools/inspect-log.js";
import {
  MembershipRewrite,
  type RewriteFacts,
  type Rewritten,
} from "../../storage/tools/membership-rewrite.js";
import { messageOf } from "../../util/thrown.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { type Confirmation, writeAudit } from "./audit-file.js";

export interface RecoverRequest {
  readonly folder: string;
  /** Default: group 0. */
  readonly group?: bigint | undefined;
  /** The new members. Undefined if this node is to be the only one. */
  readonly members: ReadonlyMap<bigint, string> | undefined;
  /** The new address of this node, if it has changed. */
  readonly address: string | undefined;
  readonly newClusterId: string | undefined;
}

export interface Recovered {
  readonly facts: RewriteFacts;
  readonly after: Rewritten;
  readonly auditFile: string;
}

/**
 * Rewrites the membership after confirmation, and writes an audit file.
 * @param confirm receives the planned change, and returns how it was confirmed or throws
 * @throws CommandError if the change is not confirmed or not possible. Nothing has changed, unless the reason is
 *   `auditUnwritable`.
 */
export async function recover(
  request: RecoverRequest,
  confirm: (facts: RewriteFacts, after: Rewritten) => Promise<Confirmation>,
): Promise<Recovered> {
  let lock: FolderLock | undefined;
  let rewrite: MembershipRewrite | undefined;
  try {
    // Lock the data folder as well as the log in it, as a node does.
    lock = await FolderLock.acquire(request.folder);
    requireDataFolder(request.folder);
    rewrite = await MembershipRewrite.open(request.folder, request.group);
    const { facts } = rewrite;
    const after = rewrite.plan({ members: membersAfter(request, facts), clusterId: request.newClusterId });
    const confirmation = await confirm(facts, after);
    const startedAt = new Date();
    await writeAudit(request.folder, startedAt, "begun", facts, after, confirmation);
    await rewrite.apply(after);
    const auditFile = await writeAudit(request.folder, startedAt, "done", facts, after, confirmation).catch(
      (error: unknown) => {
        const problem = `node ${facts.identity.nodeId} is recovered, but its audit file could not be completed: ${messageOf(error)}`;
        throw new CommandError(ExitStatus.failed, problem, "auditUnwritable");
      },
    );
    return { facts, after, auditFile };
  } catch (error) {
    throw explain(error, request.folder);
  } finally {
    await rewrite?.close();
    await lock?.release();
  }
}

/** Rejects the log's own folder, which other tools accept. Here it would be locked twice, and appear to be in use. */
function requireDataFolder(folder: string): void {
  if (resolve(dirname(findLogFile(folder))) !== resolve(folder)) return;
  throw new CommandError(
    ExitStatus.failed,
    `${folder} is the folder of a log: name the data folder of the node, the one that was given with --data`,
    "notLmdb",
  );
}

function membersAfter(request: RecoverRequest, facts: RewriteFacts): ReadonlyMap<bigint, string> {
  const { nodeId } = facts.identity;
  if ((facts.membership.confState?.voters.length ?? 0) === 0) {
    throw new CommandError(
      ExitStatus.failed,
      `${request.folder}: this node never belonged to a cluster: there is nothing to recover`,
      "neverMember",
    );
  }
  if (request.members !== undefined) return request.members;
  const known = facts.membership.addresses.find(({ id }) => id === nodeId)?.address;
  const address = request.address ?? known;
  if (address === undefined) {
    throw new CommandError(
      ExitStatus.usage,
      `the address of node ${nodeId} is not known: give --address host:port`,
    );
  }
  return new Map([[nodeId, address]]);
}

function explain(error: unknown, folder: string): unknown {
  if (error instanceof StorageFault) return new CommandError(ExitStatus.failed, error.message, error.code);
  if (error instanceof Error && "code" in error && error.code === "ENOENT") {
    return new CommandError(ExitStatus.failed, `${folder}: there is no such folder`, "notLmdb");
  }
  return error;
}
