// Turns an error that occurred while a file was checked into a finding.

import { type Finding, problem } from "../../admin/diagnosis/finding.js";
import { remedy, remedyOf } from "../../raft/remedies/remedy.js";
import { describeFault, StorageFault } from "../../raft/storage/storage-fault.js";
import { messageOf } from "../../util/thrown.js";

/** @param file the file to name in the finding, because system errors do not always include it */
export function faultFinding(check: string, folder: string, error: unknown, file?: string): Finding {
  if (!(error instanceof StorageFault)) {
    const says = file === undefined ? messageOf(error) : `${file}: ${messageOf(error)}`;
    return problem(check, folder, says, remedy("nameFolder"));
  }
  const fix = remedyOf(error) ?? remedy("storageFault");
  return problem(check, folder, describeFault(error), fix);
}
