// Replaces a member without losing a voter in between: adds the new node as a learner, promotes it, and then removes the old one.
// Each step starts from the current members, so repeating an interrupted replacement completes it.

import { setTimeout as sleep } from "node:timers/promises";
import { type MetricsResponse, Role } from "../gen/service_pb.js";
import type { ClusterMembers, PlacementClient } from "../placement/client/client.js";
import { PlacementError } from "../placement/client/error.js";
import { isSameAddress } from "../util/same-address.js";
import { partlyDone, REFUSALS } from "./client-session.js";
import { CommandError, ExitStatus } from "./exit-status.js";

/** The client methods that a replacement uses. */
export type MembershipClient = Pick<
  PlacementClient,
  "metrics" | "addLearner" | "changeMembership" | "promote" | "transfer" | "remove"
>;

export interface Replacement {
  readonly oldId: bigint;
  readonly newId: bigint;
  readonly address: string;
  /** How long the new node may take to catch up. */
  readonly waitMs: number;
  /** True if the old node may host other groups and keep running. */
  readonly isOneOfManyGroups?: boolean;
}

export interface ReplaceObserver {
  /** Reports a completed step, as a sentence without a full stop. */
  done(step: string): void;
  /** Reports the reason for a wait. */
  waiting(for_: string): void;
}

const POLL_INTERVAL_MS = 250;
/** The attempts to find a leader span more time than an election takes. */
const MAX_ATTEMPTS = 40;
const ANSWER_DEADLINE_MS = 2_000;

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
  let isBegun = false;
  const done = (step: string) => {
    isBegun = true;
    observer.done(step);
  };
  const waiting = (what: string) => observer.waiting(what);
  try {
    return await takeSteps(client, endpoints, replacement, { done, waiting });
  } catch (error) {
    throw isBegun ? partlyDone(error, "completed steps are kept: repeat this command to continue") : error;
  }
}

async function takeSteps(
  client: MembershipClient,
  endpoints: readonly string[],
  replacement: Replacement,
  observer: ReplaceObserver,
): Promise<ClusterMembers> {
  const { oldId, newId, address } = replacement;
  requireOtherNode(replacement);
  let members = await membersAtLeader(client, endpoints);
  const isMember = (id: bigint): boolean => members.members.some((member) => member.id === id);
  const replacing = members.members.find(({ id }) => id === newId);
  if (replacing === undefined) {
    const old = members.members.find(({ id }) => id === oldId);
    if (old === undefined) {
      throw new CommandError(ExitStatus.failed, `node ${oldId} is not a member: there is nothing to replace`);
    }
    if (isSameAddress(old.address, address)) {
      // Two members cannot share an address, and the old node cannot be running, so remove it in the same change.
      const others = members.members.filter(({ id }) => id !== oldId);
      members = await client.changeMembership([...others, { id: newId, address, learner: true }]);
      observer.done(`node ${newId} is a learner at ${address}, where node ${oldId} was, which is removed`);
    } else {
      members = await client.addLearner(newId, address);
      observer.done(`node ${newId} is added as a learner at ${address}`);
    }
  } else if (!isSameAddress(replacing.address, address)) {
    throw new CommandError(
      ExitStatus.failed,
      `node ${newId} is already a member, at ${replacing.address}: choose an id that was never used in this cluster`,
    );
  }
  if (replacing === undefined || replacing.learner) {
    members = await promoteWhenReady(client, replacement, observer);
    observer.done(`node ${newId} has caught up and is a voter`);
  }
  if (isMember(oldId)) {
    if ((await metricsOfLeader(client, endpoints)).id === oldId) {
      await client.transfer(newId);
      observer.done(`leadership was transferred from node ${oldId} to node ${newId}`);
    }
    members = await client.remove(oldId);
    observer.done(
      replacement.isOneOfManyGroups === true
        ? `node ${oldId} is removed from this group: its program can delete the data with removeGroup`
        : `node ${oldId} is removed: stop it, and never start it again`,
    );
  }
  return members;
}

/** Rejects replacing a node with itself. It would count as an already promoted new node, and then be removed as the old one. */
export function requireOtherNode({ oldId, newId }: Replacement): void {
  if (newId !== oldId) return;
  throw new CommandError(
    ExitStatus.usage,
    `node ${oldId} cannot be replaced by itself: choose an id that was never used in this cluster`,
  );
}

/** Reads the membership from the leader. Another node may lack the latest change, and a joining node knows no members. */
async function membersAtLeader(
  client: MembershipClient,
  endpoints: readonly string[],
): Promise<ClusterMembers> {
  const { membership } = await metricsOfLeader(client, endpoints);
  const { members = [], index = 0n, joint = false } = membership ?? {};
  return { members, index, joint };
}

/** @throws PlacementError if no leader is found; thrown without retries if every node denies access */
async function metricsOfLeader(
  client: MembershipClient,
  endpoints: readonly string[],
): Promise<MetricsResponse> {
  let failure: PlacementError | undefined;
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt += 1) {
    const { answers, failures } = await metricsOf(client, endpoints);
    const leader =
      newestLeader(answers) ?? newestLeader((await metricsOf(client, leaderAddresses(answers))).answers);
    if (leader !== undefined) return leader;
    failure = answers.length === 0 ? failures[0] : undefined;
    const refusals = failures.filter(({ reason }) => REFUSALS.has(reason));
    if (refusals.length === endpoints.length) break;
    await sleep(POLL_INTERVAL_MS);
  }
  const message = `no leader was found through ${endpoints.join(", ")}`;
  throw failure ?? new PlacementError(message, "noLeader", "notApplied", undefined, undefined);
}

async function metricsOf(client: MembershipClient, endpoints: readonly string[]) {
  const asked = await Promise.allSettled(
    endpoints.map((endpoint) => client.metrics(endpoint, { deadlineMs: ANSWER_DEADLINE_MS })),
  );
  return {
    answers: asked.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value] : [])),
    failures: asked.flatMap((answer) =>
      answer.status === "rejected" && answer.reason instanceof PlacementError ? [answer.reason] : [],
    ),
  };
}

function newestLeader(answers: readonly MetricsResponse[]): MetricsResponse | undefined {
  const leaders = answers.filter(({ role }) => role === Role.LEADER);
  return leaders.sort((a, b) => (a.term < b.term ? 1 : -1))[0];
}

/** Returns the leader addresses that the followers report. */
function leaderAddresses(answers: readonly MetricsResponse[]): string[] {
  const addresses = answers.flatMap(({ leaderId, membership }) =>
    (membership?.members ?? []).filter(({ id }) => id === leaderId).map(({ address }) => address),
  );
  return [...new Set(addresses)];
}

/**
 * Retries the promotion until `waitMs` has passed. The leader rejects it while the learner lags, so trying is the most reliable
 * check.
 */
export async function promoteWhenReady(
  client: MembershipClient,
  { newId, waitMs }: Pick<Replacement, "newId" | "waitMs">,
  observer: ReplaceObserver,
): Promise<ClusterMembers> {
  const untilMs = performance.now() + waitMs;
  for (;;) {
    try {
      return await client.promote(newId);
    } catch (error) {
      if (!(error instanceof PlacementError) || error.reason !== "membershipRefused") throw error;
      observer.waiting(error.message);
      if (performance.now() >= untilMs) {
        throw new CommandError(
          ExitStatus.failed,
          `node ${newId} did not catch up within ${waitMs} ms (${error.message}); it stays a learner, and nothing was removed: repeat this command to continue`,
          "learnerLags",
        );
      }
      await sleep(POLL_INTERVAL_MS);
    }
  }
}
