// Runs a member replacement with the command's client.

import { REFUSALS } from "../admin/diagnosis/endpoint-remedy.js";
import { findLeader, newestLeader } from "../admin/find-leader.js";
import {
  type MemberAdmin,
  ReplaceError,
  type Replacement,
  type ReplaceObserver,
  replaceMember as replace,
} from "../admin/replace-member.js";
import { PlacementError } from "../client/error.js";
import type { MetricsResponse } from "../gen/raftnode/metrics_pb.js";
import { adviceOf, remedy } from "../raft/remedies/remedy.js";
import type { ClusterMembers, PlacementClient } from "../store/client/client.js";
import { partlyDone } from "./client-session.js";
import { CommandError, ExitStatus, usage } from "./exit-status.js";

/** The client methods that a replacement uses. */
export type MembershipClient = Pick<
  PlacementClient,
  "metrics" | "addLearner" | "changeMembership" | "promote" | "transfer" | "remove"
>;

const RESPONSE_DEADLINE_MS = 2_000;
/** Followers forget a dead leader long before this many calls to it have timed out. */
const MAX_MISSES = 5;

/**
 * Runs a replacement, and resolves with the new membership.
 * @throws PlacementError if a call fails before anything was changed
 * @throws CommandError otherwise, including when the new node does not catch up in time
 */
export async function replaceMember(
  client: MembershipClient,
  endpoints: readonly string[],
  replacement: Replacement,
  observer: ReplaceObserver,
): Promise<ClusterMembers> {
  let hasStarted = false;
  const done = (step: string) => {
    hasStarted = true;
    observer.done(step);
  };
  const waiting = (what: string) => observer.waiting(what);
  try {
    return await replace(memberAdmin(client, endpoints), replacement, { done, waiting });
  } catch (error) {
    if (error instanceof ReplaceError) {
      const { reason, message } = error;
      throw reason === "sameNode"
        ? usage(message)
        : new CommandError(ExitStatus.failed, message, reason, undefined, { cause: error });
    }
    throw hasStarted ? partlyDone(error, "completed steps are kept: repeat this command to continue") : error;
  }
}

export function memberAdmin(client: MembershipClient, endpoints: readonly string[]): MemberAdmin {
  return {
    leader: () => requireLeader(client, endpoints),
    addLearner: (id, address) => client.addLearner(id, address),
    changeMembership: (members) => client.changeMembership(members),
    promote: (id) => client.promote(id),
    transfer: () => client.transfer(),
    remove: (id) => client.remove(id),
    refusalOf: (error) =>
      error instanceof PlacementError && error.reason === "membershipRefused" ? error.message : undefined,
  };
}

/** @throws PlacementError if no leader is found; thrown without retries if every node denies access */
async function requireLeader(
  client: MembershipClient,
  endpoints: readonly string[],
): ReturnType<MemberAdmin["leader"]> {
  let failure: PlacementError | undefined;
  let misses = 0;
  const leader = await findLeader(async () => {
    const { responses, failures } = await metricsOf(client, endpoints);
    failure = responses.length === 0 ? failures[0] : undefined;
    const refusals = failures.filter(({ reason }) => REFUSALS.has(reason));
    if (failure !== undefined && refusals.length === endpoints.length) throw failure;
    if (newestLeader(responses) !== undefined) return responses;
    const named = leaderAddresses(responses);
    const { responses: leaders } = await metricsOf(client, named);
    misses = named.length > 0 && leaders.length === 0 ? misses + 1 : 0;
    if (misses < MAX_MISSES) return leaders;
    const problem = `the leader at ${named.join(", ")} cannot be reached from here: ${adviceOf(remedy("reachMembers"))}`;
    throw new PlacementError(problem, "noLeader", "notApplied", undefined, undefined);
  });
  if (leader !== undefined) return leader;
  const message = `no leader was found through ${endpoints.join(", ")}`;
  throw failure ?? new PlacementError(message, "noLeader", "notApplied", undefined, undefined);
}

async function metricsOf(client: MembershipClient, endpoints: readonly string[]) {
  const asked = await Promise.allSettled(
    endpoints.map((endpoint) => client.metrics(endpoint, { deadlineMs: RESPONSE_DEADLINE_MS })),
  );
  return {
    responses: asked.flatMap((outcome) => (outcome.status === "fulfilled" ? [outcome.value] : [])),
    failures: asked.flatMap((outcome) =>
      outcome.status === "rejected" && outcome.reason instanceof PlacementError ? [outcome.reason] : [],
    ),
  };
}

/** Returns the leader addresses that the followers report. */
function leaderAddresses(responses: readonly MetricsResponse[]): string[] {
  const addresses = responses.flatMap(({ leaderId, membership }) =>
    (membership?.members ?? []).filter(({ id }) => id === leaderId).map(({ address }) => address),
  );
  return [...new Set(addresses)];
}
