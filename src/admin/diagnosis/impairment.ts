// Reports a replica that runs but cannot serve.

import type { MetricsResponse } from "../../gen/service_pb.js";
import type { GroupId } from "../../raft/core/types.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { type Finding, problem } from "./finding.js";

/** @param who the replica's node, as the subject of the sentence */
export function cannotServe(
  subject: string,
  who: string,
  group: GroupId,
  { impairment, heldIndex }: Pick<MetricsResponse, "impairment" | "heldIndex">,
): Finding {
  const specific = [
    remedy("appliedEntry"),
    remedy("entryOfEarlierVersion"),
    remedy("exceededLimit", heldIndex, group),
    remedy("possiblyAppliedEntry", heldIndex, group),
  ];
  const held =
    specific.find((each) => impairment.endsWith(adviceOf(each))) ?? remedy("poisonEntry", heldIndex, group);
  const fix = heldIndex === 0n ? remedy("impaired") : held;
  // The node's message may end with the same advice.
  return problem(
    "serving",
    subject,
    `${who} cannot serve: ${impairment.replace(`: ${adviceOf(fix)}`, "")}`,
    fix,
  );
}
