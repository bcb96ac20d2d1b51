// The findings of `raft-node doctor` for nodes with many groups.

import type { CallOptions } from "@connectrpc/connect";
import { checkGroups } from "../../../admin/diagnosis/check-groups.js";
import { checkPlacement } from "../../../admin/diagnosis/check-placement.js";
import type { Finding } from "../../../admin/diagnosis/finding.js";
import { withoutLate } from "../../../admin/diagnosis/group-view.js";
import type { GroupReport, ProcessesResponse } from "../../../gen/raftnode/host_pb.js";
import { deletedGroups, replicaCount } from "../../../protocol/host-reports.js";
import { host } from "../calls.js";
import { Findings } from "../cluster/findings.js";
import { usePolled } from "../parts/use-polled.js";

/** The check lists all groups, so it runs less often the more there are. */
const PAUSE_MS = 1_000;
const GROUPS_PER_PAUSE = 100;
const MAX_PAUSE_MS = 10_000;
const MAX_PAGES = 20;

interface Diagnosis {
  readonly findings: readonly Finding[];
  /** The first group that was not checked, or 0 if all were. */
  readonly nextId: bigint;
}

export function GroupFindings({ nodes: { processes } }: { readonly nodes: ProcessesResponse }) {
  const mostGroups = Math.max(1, ...processes.map(replicaCount));
  const pauseMs = Math.min(Math.ceil(mostGroups / GROUPS_PER_PAUSE) * PAUSE_MS, MAX_PAUSE_MS);
  // A change of these starts the check anew. They must change rarely, unlike the leaders, or a long check would never end.
  const health = processes.map(({ id, groups }) =>
    groups === undefined ? id : [id, groups.failed > 0, groups.opening > 0],
  );
  const { response, problem } = usePolled(diagnose, [health.join(), pauseMs], { pauseMs });
  if (problem !== undefined) return <p class="notice">The groups could not be checked. {problem}</p>;
  if (response === undefined) return null;
  return (
    <>
      <Findings findings={response.findings} />
      {response.nextId !== 0n && (
        <p class="hint">
          This covers the groups below {`${response.nextId}`}. <code>raft-node doctor</code> checks all.
        </p>
      )}
    </>
  );
}

/** Queries the nodes along with their groups. Beside an older list of groups, a node that has returned would seem to have lost its data. */
async function diagnose(call: CallOptions): Promise<Diagnosis> {
  const { processes, directory } = await host.processes({}, call);
  // A node that has just returned may still have a replica of a deleted group.
  const deleted = deletedGroups(directory?.deletions);
  const groups: GroupReport[] = [];
  const late = new Set<bigint>();
  let nextId = 0n;
  for (let pages = 0; pages < MAX_PAGES && (pages === 0 || nextId !== 0n); pages += 1) {
    const page = await host.groups({ fromId: nextId, allProcesses: true }, call);
    groups.push(...page.groups.filter(({ id }) => !deleted.has(id)));
    for (const id of page.silentProcesses) late.add(id);
    nextId = page.nextId;
  }
  const facts = { processes: processes.map((report) => withoutLate(report, late)), groups, directory };
  return { findings: [...checkGroups(facts), ...checkPlacement(facts)], nextId };
}
