// Runs a `member` command in its scope, and prints the result.

import type { HostSurvey } from "../../admin/diagnosis/check-placement.js";
import { isClosedGroup0 } from "../../admin/diagnosis/group-view.js";
import { clusterStateOf, leftGroup0 } from "../../admin/hosts/cluster-state.js";
import type { HostOperation } from "../../admin/hosts/operation.js";
import { GroupState, ProcessState } from "../../gen/raftnode/host_pb.js";
import { factsOfResponse } from "../../protocol/connect-errors.js";
import type { NodeId } from "../../raft/core/types.js";
import { adviceOf, type Remedy, remedy } from "../../raft/remedies/remedy.js";
import type { Condition } from "../../raft/runtime/error-facts.js";
import type { ClusterMember, ClusterMembers, PlacementClient } from "../../store/client/client.js";
import { delay } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";
import type { ClientOptions } from "../arguments.js";
import { partlyDone, withClient } from "../client-session.js";
import { CommandError, ExitStatus, usage } from "../exit-status.js";
import { memberAdmin } from "../member-replace.js";
import { formatTable, type Output, toJsonLine } from "../output.js";
import { deleteRemoved, type OperationOptions, operate, refuseDryRun } from "./host-operation.js";
import { survey } from "./query-host.js";
import { announce, type Scope, scopeOf, within } from "./scope.js";

export interface MemberChange {
  /** The change to all groups. */
  readonly operation: HostOperation<bigint>;
  /** Makes the change in one group. */
  inGroup(client: PlacementClient, endpoints: readonly string[]): Promise<ClusterMembers>;
  /** True if a flag was given that has no meaning for all groups. */
  readonly needsOneGroup?: boolean;
  /** The nodes that `inGroup` makes members. The address of a current member may be empty. */
  readonly joining?: readonly Joining[];
}

type Joining = Pick<ClusterMember, "id" | "address">;

/** The check of a joining node is optional, and this host may have no route to its address. */
const JOINING_DEADLINE_MS = 3_000;
const RETRY_MS = 200;

/** @throws CommandError unless the change is complete */
export async function changeMembers(
  scope: Scope,
  options: OperationOptions,
  output: Output,
  { operation, inGroup, needsOneGroup, joining = [] }: MemberChange,
): Promise<void> {
  if (scope.kind !== "all") refuseDryRun(options);
  else if (needsOneGroup === true) throw usage("--force and --learners apply to one group: add --group");
  announce(scope, options, output);
  if (scope.kind === "all")
    return operate(scope, operation, options, output, {
      fields: () => membersOfGroup0(scope, operation, options),
      isOneLine: scope.isSingle === true,
    });
  await refuseReturnToGroup0(scope, options, joining);
  const inScope = await within(scope, options);
  const membership = await withClient(inScope, (client) => inGroup(client, inScope.endpoints)).catch(
    (error: unknown) => rethrowWithRemedy(error, operation),
  );
  printMembers(membership, options, output);
  if (
    scope.kind === "group" &&
    scope.id !== 0n &&
    (operation.type === "remove" || operation.type === "replace")
  )
    output.note(await deleteRemoved(options, scope.id, operation.id, membership.index));
}

/** The leader would accept a process whose replica of group 0 has stopped for good, which would never catch up. */
async function refuseReturnToGroup0(
  scope: Scope,
  options: ClientOptions,
  joining: readonly Joining[],
): Promise<void> {
  if (joining.length === 0 || (scope.kind === "group" && scope.id !== 0n)) return;
  // With --group, nobody has asked the nodes yet.
  const { group: _, ...wholeCluster } = options;
  const { host } = scope.kind === "group" && scope.host === undefined ? await scopeOf(wholeCluster) : scope;
  if (host === undefined) return;
  const views = [host, ...(await surveyUnknown(joining, host, wholeCluster))];
  const returning = views
    .flatMap(({ processes, groups }) =>
      processes.filter(({ id }) => groups.some((group) => group.processId === id && isClosedGroup0(group))),
    )
    .find(({ id }) => joining.some((node) => node.id === id));
  if (returning === undefined) return;
  const fix = remedy("leftGroup0", returning.id, returning.address);
  const problem = `node ${returning.id} has left group 0, and cannot return to it`;
  throw new CommandError(ExitStatus.failed, `${problem}: ${adviceOf(fix)}`, "membershipRefused", fix);
}

/** Asks the joining nodes that the survey lacks, because a cluster forgets a process that has left its last group. */
async function surveyUnknown(
  joining: readonly Joining[],
  host: HostSurvey,
  options: ClientOptions,
): Promise<HostSurvey[]> {
  const { clusterId } = clusterStateOf(host);
  const deadlineMs = Math.min(options.deadlineMs, JOINING_DEADLINE_MS);
  const surveys = await Promise.all(
    joining
      .filter(({ id, address }) => address !== "" && !host.processes.some((known) => known.id === id))
      .map(({ address }) => survey({ ...options, endpoints: [address], deadlineMs }, { id: 0n })),
  );
  return surveys.flatMap((own) =>
    "failures" in own || clusterStateOf(own).clusterId !== clusterId ? [] : own,
  );
}

/**
 * Repeats a change while the leader calls a learner behind, for the shorter of --wait-ms and --deadline-ms. A leader that has just
 * taken over says that of every learner that has not responded to it yet. It gives up if someone else changes the members, because
 * a retry would undo that.
 */
export async function awaitingLearners<T>(
  client: Pick<PlacementClient, "members">,
  { deadlineMs, waitMs = deadlineMs }: Pick<OperationOptions, "deadlineMs" | "waitMs">,
  change: () => Promise<T>,
): Promise<T> {
  const untilMs = performance.now() + Math.min(waitMs, deadlineMs);
  let indexAtFirst: bigint | undefined;
  for (;;) {
    try {
      return await change();
    } catch (error) {
      const isBehind = factsOfResponse(error)?.condition === "learnerBehind";
      if (!isBehind || performance.now() + RETRY_MS >= untilMs) throw error;
      indexAtFirst ??= (await client.members()).index;
      await delay(systemClock, RETRY_MS);
      if ((await client.members()).index > indexAtFirst)
        throw new CommandError(
          ExitStatus.failed,
          "the members have changed while this command waited for a learner: check `member list` before you repeat it",
          "membershipRefused",
        );
    }
  }
}

/** The leader's refusals that end by themselves or once nodes run. */
const TEMPORARY_REFUSALS: Readonly<Partial<Record<Condition, Remedy>>> = {
  learnerBehind: remedy("awaitLearner"),
  changePending: remedy("awaitLearner"),
  votersUnreachable: remedy("diagnose"),
};

function rethrowWithRemedy(error: unknown, operation: HostOperation<bigint>): never {
  if (!(error instanceof CommandError) || error.remedy !== undefined) throw error;
  const { condition, ownerId } = factsOfResponse(error) ?? {};
  if (ownerId !== undefined && operation.type === "add") {
    const fix = remedy("takeOverAddress", ownerId, `${operation.id}=${operation.address}`);
    throw new CommandError(error.exitStatus, `${error.message}: ${adviceOf(fix)}`, error.reason, fix);
  }
  const fix = condition && TEMPORARY_REFUSALS[condition];
  throw new CommandError(error.exitStatus, error.message, error.reason, fix);
}

/** Runs an operation that only multi-group processes have. @throws CommandError unless it is complete */
export async function changeProcesses(
  operation: HostOperation<bigint>,
  options: OperationOptions,
  output: Output,
): Promise<void> {
  const scope = await scopeOf({ ...options, allGroups: true });
  if (scope.kind === "only") {
    const advice = "`member replace` and `member remove` change a single group";
    throw new CommandError(
      ExitStatus.unavailable,
      `this command is for nodes with many groups: ${advice}`,
      "unreachable",
    );
  }
  announce(scope, options, output);
  await operate(scope, operation, options, output);
}

/** Returns the scope of `member add`. A process that returns to the cluster cannot return to group 0, so it only becomes active. */
export function scopeOfNewcomer(scope: Scope, id: NodeId): Scope {
  if (scope.kind !== "group" || scope.host === undefined) return scope;
  const { host } = scope;
  const { state = ProcessState.ACTIVE } = host.directory?.entries.find((entry) => entry.id === id) ?? {};
  const hasLeft = clusterStateOf(host).groups.flatMap(leftGroup0).includes(id);
  return state !== ProcessState.ACTIVE || hasLeft ? { kind: "all", host } : scope;
}

/** Returns the fields that the command prints for a single group, if there is a group 0. */
async function membersOfGroup0(
  scope: Extract<Scope, { kind: "all" }>,
  operation: HostOperation<bigint>,
  options: ClientOptions,
): Promise<object> {
  const hasGroup0 = scope.host.groups.some(({ state }) => state === GroupState.RUNNING);
  if (!hasGroup0 || !["remove", "replace", "update"].includes(operation.type)) return {};
  const known = scope.host.processes.flatMap(({ address, metrics }) =>
    metrics === undefined ? [] : address,
  );
  const endpoints = [...options.endpoints, ...known, ...("address" in operation ? [operation.address] : [])];
  const { membership } = await withClient(options, (client) =>
    memberAdmin(client, [...new Set(endpoints)])
      .leader()
      .catch((error: unknown) => {
        throw partlyDone(error, "all groups are changed, but the members of group 0 could not be read");
      }),
  );
  return toJson(membership);
}

export function printMembers(membership: ClusterMembers, { json }: ClientOptions, output: Output): void {
  for (const line of json === true ? [toJsonLine(toJson(membership))] : toTable(membership))
    output.line(line);
}

function toTable({ members, joint, votersIncoming = [], votersOutgoing = [] }: ClusterMembers): string[] {
  const rows = members.map(({ id, address, learner }) => [
    String(id),
    address,
    learner ? "learner" : "voter",
  ]);
  const table = formatTable(["id", "address", "role"], rows, new Set(["id"]));
  if (!joint) return table;
  const needs = `Writes need a majority of the new voters ${votersIncoming.join(", ")}, and of the former voters ${votersOutgoing.join(", ")}.`;
  return [...table, "", "A membership change is in progress.", ...(votersOutgoing.length > 0 ? [needs] : [])];
}

function toJson({ members, index, joint, votersIncoming, votersOutgoing = [] }: ClusterMembers): object {
  const listed = members.map(({ id, address, learner }) => ({ id, address, learner }));
  return {
    members: listed,
    index,
    joint,
    ...(votersOutgoing.length > 0 && { votersIncoming, votersOutgoing }),
  };
}
