// Plans the change in each group when a process moves, is replaced, or has damaged replicas.

import type { NodeId } from "../../core/types.js";
import type { HostFacts } from "../../diagnosis/check-groups.js";
import { groupBy } from "../../diagnosis/group-by.js";
import { type GroupReport, GroupState, type Member } from "../../gen/service_pb.js";
import type { PlacementClient } from "../../placement/client/client.js";
import { isSameAddress } from "../../util/same-address.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import {
  promoteWhenReady,
  type Replacement,
  type ReplaceObserver,
  replaceMember,
  requireOtherNode,
} from "../member-replace.js";
import type { GroupPlan } from "./each-group.js";

/** A group as its leader sees it. */
interface LedGroup {
  readonly members: readonly Member[];
  readonly reports: readonly GroupReport[];
  /** The addresses of the responding members, leader first. */
  readonly endpoints: readonly string[];
}

/** The change for one group, a string that explains why it is impossible, or undefined if none is needed. */
type Step = { readonly action: string; run(client: PlacementClient): Promise<unknown> } | string | undefined;

const QUIET: ReplaceObserver = { done: () => {}, waiting: () => {} };

export function planMove(host: HostFacts, id: NodeId, address: string, force: boolean): GroupPlan {
  requireKnown(host, [id]);
  return plan(host, id, ({ members }) => {
    const member = members.find((each) => each.id === id);
    if (member === undefined || isSameAddress(member.address, address)) return undefined;
    return {
      action: `change the address of node ${id} from ${member.address} to ${address}`,
      run: (client) => client.updateAddress(id, address, { force }),
    };
  });
}

export function planReplacement(host: HostFacts, replacement: Replacement): GroupPlan {
  const { oldId, newId, address } = replacement;
  requireOtherNode(replacement);
  requireKnown(host, [oldId, newId]);
  return plan(host, oldId, ({ members, endpoints }) => {
    const old = members.find(({ id }) => id === oldId);
    const successor = members.find(({ id }) => id === newId);
    if (old?.learner === true) {
      const others = members.filter(({ id }) => id !== oldId);
      const after = successor === undefined ? [...others, { id: newId, address, learner: true }] : others;
      return {
        action: `replace learner ${oldId} with node ${newId}`,
        run: (client) => client.changeMembership(after),
      };
    }
    if (old === undefined && !(successor?.learner === true && isBetweenSteps(members))) return undefined;
    if (successor?.learner === false && !isBetweenSteps(members))
      return `node ${newId} is already a voter: choose another node with --group, or use \`member remove\``;
    return {
      action: old === undefined ? `promote node ${newId}` : `replace voter ${oldId} with node ${newId}`,
      run: (client) => replaceMember(client, endpoints, replacement, QUIET),
    };
  });
}

/** @param isNamed true if the operator named the group, so a missing replica counts as deleted rather than not yet opened */
export function planRebuild(host: HostFacts, id: NodeId, waitMs: number, isNamed: boolean): GroupPlan {
  const process = host.processes.find((each) => each.id === id);
  if (process?.metrics === undefined)
    throw new CommandError(
      ExitStatus.failed,
      `node ${id} does not respond: start it, or name it with --endpoints`,
    );
  return plan(host, id, ({ members, reports }) => {
    const member = members.find((each) => each.id === id);
    const replica = reports.find(({ processId }) => processId === id);
    if (replica?.id === 0n && replica.damaged)
      return "group 0 cannot be rebuilt in place: use `member replace`";
    if (replica?.state === GroupState.FAILED && !replica.damaged)
      return "the replica has failed, but is not damaged: fix the cause, or have the program call removeGroup first";
    const isGone = replica === undefined ? isNamed : replica.state === GroupState.REMOVED;
    const isInterrupted = replica?.damaged === true && isBetweenSteps(members);
    if (member === undefined ? !isInterrupted : replica?.damaged !== true && !isGone) return undefined;
    const isVoter = member?.learner !== true || isBetweenSteps(members);
    return {
      action: `remove node ${id}, and add it again as a ${isVoter ? "voter" : "learner"}`,
      run: async (client) => {
        if (member !== undefined) await client.remove(id);
        await client.addLearner(id, member?.address ?? process.address);
        if (isVoter) await promoteWhenReady(client, { newId: id, waitMs }, QUIET);
      },
    };
  });
}

/** Groups have an odd number of voters, except while one voter is exchanged for another. */
function isBetweenSteps(members: readonly Member[]): boolean {
  return members.filter(({ learner }) => !learner).length % 2 === 0;
}

function requireKnown({ groups }: HostFacts, ids: readonly NodeId[]): void {
  if (groups.some((report) => ids.some((id) => names(report, id)))) return;
  throw new CommandError(ExitStatus.failed, `node ${ids[0]} is not a member of any group`);
}

function names({ voters, learners }: GroupReport, id: NodeId): boolean {
  return voters.includes(id) || learners.includes(id);
}

/** @param subject the process that the change applies to */
function plan(
  { processes, groups }: HostFacts,
  subject: NodeId,
  stepFor: (group: LedGroup) => Step,
): GroupPlan {
  const addresses = new Map(processes.map(({ id, address }) => [id, address]));
  return [...groupBy(groups, ({ id }) => id)].flatMap(([id, reports]): GroupPlan => {
    const running = reports.filter(({ state }) => state === GroupState.RUNNING);
    const [leader] = running
      .filter(({ leaderId, processId }) => leaderId === processId)
      .sort((a, b) => Number(b.term - a.term));
    if (leader === undefined || leader.members.length === 0) {
      const problem =
        leader === undefined
          ? "there is no leader"
          : "the leader runs an older version: upgrade it, or use --group";
      return running.some((report) => names(report, subject)) ? [{ group: id, problem }] : [];
    }
    const responding = new Set([leader, ...running].map(({ processId }) => processId));
    const endpoints = [...responding].flatMap((process) => addresses.get(process) ?? []);
    const step = stepFor({ members: leader.members, reports, endpoints });
    if (step === undefined) return [];
    return [typeof step === "string" ? { group: id, problem: step } : { group: id, endpoints, ...step }];
  });
}
