// Writes an audit file into the data folder. It records a manual change, its time, its user and how it was confirmed.

import { hostname, userInfo } from "node:os";
import { join } from "node:path";
import type { MembershipRecord } from "../../gen/records/raft_pb.js";
import { toJson } from "../../raft/core/json-view.js";
import type { GroupId } from "../../raft/core/types.js";
import { SILENT } from "../../raft/runtime/options.js";
import { membersOf } from "../../raft/storage/tools/member-roles.js";
import type { MembershipRewrite } from "../../raft/storage/tools/membership-rewrite.js";
import { DurableTextFile } from "../../server/files/durable-text-file.js";
import type { FolderPlan } from "./folder-plan.js";

export interface AuditFile {
  readonly path: string;
  /** Called twice: before the change and after it. */
  write(state: "begun" | "done"): Promise<void>;
}

export function auditFileFor(
  dataDir: string,
  folder: MembershipRewrite,
  plan: FolderPlan,
  confirmation: string,
): AuditFile {
  const startedAt = new Date().toISOString();
  const path = join(dataDir, `recovery-${startedAt.replaceAll(/[:.]/g, "-")}.json`);
  const { nodeId, clusterId } = folder.identity;
  const { lost, survivors, tombstones } = plan;
  const groups = [...plan.memberships].map(([group, after]) => groupChange(folder, plan, group, after));
  const all = {
    before: { clusterId },
    after: { clusterId: plan.clusterId },
    lost,
    survivors,
    groups,
    tombstones,
  };
  const change = (plan.single && groups[0]) ?? all;
  const what = "the membership of a stopped node was rewritten";
  return {
    path,
    write: (state) => {
      const head = {
        format: 1,
        what,
        state,
        startedAt,
        host: hostname(),
        user: userName(),
        confirmation,
        nodeId,
      };
      return new DurableTextFile(path, SILENT).write(`${JSON.stringify(toJson({ ...head, ...change }))}\n`);
    },
  };
}

function groupChange(
  folder: MembershipRewrite,
  plan: FolderPlan,
  group: GroupId,
  after: MembershipRecord,
): object {
  const { hardState, membership, extent } = folder.logOf(group);
  const { term, vote, commit } = hardState;
  return {
    group,
    before: {
      clusterId: folder.identity.clusterId,
      hardState: { term, vote, commit },
      membership: { index: membership.index, members: membersOf(membership) },
    },
    after: {
      clusterId: plan.clusterId,
      hardState: { term: term + 1n, vote: 0n, commit },
      membership: { index: after.index, members: membersOf(after) },
    },
    log: {
      boundary: extent.boundary.index,
      lastIndex: extent.last,
      commit,
      membershipEntries: plan.single?.membershipEntries,
    },
  };
}

function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // Containers may run as a user without a name.
    return String(process.getuid?.() ?? "unknown");
  }
}
