// Checks whether a cluster with a single group has a majority, and how many more failures it survives.

import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { type Finding, ok, problem, warning } from "./finding.js";
import { type Presence, remedyForMajority } from "./lost-majority.js";
import { allVoters, countVoters, riskOf, type Voters } from "./majority.js";

const MANY_VOTERS = 7;
const CLUSTER = "cluster";

/**
 * @param stuck the nodes that make no progress. They lower the margin, but have their data, so they never make a majority count as lost.
 * @param refusal the advice for a voter that runs, but could not be asked. It must be neither started nor given up.
 */
export function checkQuorum(
  voters: Voters,
  presence: Presence,
  stuck: readonly bigint[],
  refusal?: Remedy,
): Finding[] {
  const { total, available, needed, spare, note } = countVoters(voters, presence.running);
  if (total === 0)
    return [problem("quorum", CLUSTER, "these nodes belong to no cluster yet", remedy("join"))];
  const says =
    total === 1
      ? `the only voter ${available === 1 ? "responds" : "does not respond"}${note}`
      : `${available} of ${total} voters respond, ${needed} are needed${note}`;
  if (spare < 0) return [problem("quorum", CLUSTER, says, refusal ?? remedyForMajority(presence))];
  const isJoint = voters.votersOutgoing.length > 0;
  const addVoter = remedy(presence.usesAddresses ? "listMoreNodes" : "addVoter");
  const { length: stuckVoters } = allVoters(voters).filter((id) => stuck.includes(id));
  const margin = countVoters(
    voters,
    presence.running.filter((id) => !stuck.includes(id)),
  ).spare;
  const counts =
    stuckVoters === 0 ? says : `${says}, but ${stuckVoters} ${stuckVoters === 1 ? "is" : "are"} stuck`;
  const otherwise = isJoint ? remedy("awaitMembership") : addVoter;
  const findings = [
    margin > 0
      ? ok("quorum", CLUSTER, `${counts}; ${margin} more may fail`)
      : warning(
          "quorum",
          CLUSTER,
          `${total === 1 ? `there is only one voter${note}` : counts}: ${riskOf(margin)}`,
          refusal ?? remedyForSilent(voters, presence) ?? (spare > 0 ? remedy("repairVoters") : otherwise),
        ),
  ];
  if (presence.isLeaderHidden) {
    const says = "whether the next failure stops all writes cannot be checked from here";
    findings[0] = warning("quorum", CLUSTER, says, remedy("reachMembers"));
  }
  // The number of voters is about to change.
  if (isJoint) return findings;
  if (total > 1 && total % 2 === 0) {
    const says = `${total} voters survive as many failures as ${total - 1} would: ${total - needed}`;
    findings.push(warning("members", CLUSTER, says, addVoter));
  }
  if (total > MANY_VOTERS) {
    const says = `every write waits for ${needed} of ${total} voters`;
    findings.push(warning("members", CLUSTER, says, remedy("fewerVoters")));
  }
  return findings;
}

/** A voter cannot simply be started while another node has its address. Its own finding says what to do. */
function remedyForSilent(voters: Voters, { silent, occupants }: Presence): Remedy | undefined {
  const down = allVoters(voters).filter((id) => silent.includes(id));
  if (down.length === 0) return undefined;
  const startable = down.filter((id) => occupants?.has(id) !== true);
  return startable.length > 0 ? remedy("startVoters", startable) : remedy("repairVoters");
}
