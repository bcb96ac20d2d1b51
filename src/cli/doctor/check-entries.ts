// Reports the entries of a group that have killed its node, and those that operators have skipped.

import { type Finding, ok, problem } from "../../admin/diagnosis/finding.js";
import type { GroupId } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { SILENT } from "../../raft/runtime/options.js";
import { readAppliedMark } from "../../server/group/poison/applied-mark.js";
import { poisonOf, readSuspects } from "../../server/group/poison/replay-marker.js";
import { SkipRecords } from "../../server/group/poison/skip-records.js";
import { groupFolder } from "../../server/process/host-folder.js";

/** @param isRunning the entries that a running node is applying are no sign of a death @throws StorageFault */
export async function checkEntries(folder: string, id: GroupId, isRunning: boolean): Promise<Finding[]> {
  const dir = groupFolder(folder, id);
  const entry = (index: bigint): string => (id === 0n ? `entry ${index}` : `entry ${index} of group ${id}`);
  const records = await SkipRecords.open(dir, SILENT);
  const findings = [...records.all].map(([index, { state, command, by, at, reason }]) => {
    const audit = `by ${by} at ${at}${reason === "" ? "" : `: ${JSON.stringify(reason)}`}`;
    return state === "skipped"
      ? ok("entries", folder, `${entry(index)} (${command}) was skipped ${audit}`)
      : ok("entries", folder, `skipping ${entry(index)} (${command}) was attempted ${audit}`);
  });
  const index = isRunning ? undefined : poisonOf(readSuspects(dir));
  if (index === undefined) return findings;
  const says = `the node has died repeatedly while it applied ${entry(index)}, and will wait in front of it at its next start`;
  const fix = index <= readAppliedMark(dir) ? remedy("appliedEntry") : remedy("poisonEntry", index, id);
  return [...findings, problem("entries", folder, says, fix)];
}
