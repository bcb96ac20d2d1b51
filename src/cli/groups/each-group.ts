// Applies one change to many groups, a few at a time. The plan is derived from the current members, so repeating an interrupted
// command resumes it.

import type { GroupId } from "../../core/types.js";
import { type HostFacts, someOf } from "../../diagnosis/check-groups.js";
import { countOf } from "../../diagnosis/finding.js";
import { groupBy } from "../../diagnosis/group-by.js";
import type { PlacementClient } from "../../placement/client/client.js";
import { messageOf } from "../../util/thrown.js";
import type { ClientOptions } from "../arguments.js";
import { withClient } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { type Output, toJsonLine } from "../output.js";
import { progressOn } from "../progress.js";
import { queryHost } from "./query-host.js";

export interface EachGroupOptions extends ClientOptions {
  readonly dryRun?: boolean;
  /** The number of groups to change concurrently. Also limits the snapshots in flight. */
  readonly parallel: number;
}

/** The change to make in one group. */
export interface GroupTask {
  readonly group: GroupId;
  /** Describes the change in the imperative. Groups with the same change share the same text. */
  readonly action: string;
  /** The addresses of the responding members, leader first. */
  readonly endpoints: readonly string[];
  run(client: PlacementClient): Promise<unknown>;
}

/** A group that needs the change but cannot be changed. */
export interface GroupProblem {
  readonly group: GroupId;
  readonly problem: string;
}

export type GroupPlan = readonly (GroupTask | GroupProblem)[];

/** This many consecutive failures suggest a common cause, so the remaining groups are not tried. */
const MAX_CONSECUTIVE_FAILURES = 16;

/**
 * Prints the plan and runs it. Includes groups that are created in the meantime.
 * @throws CommandError unless every group was changed
 */
export async function changeEachGroup(
  options: EachGroupOptions,
  host: HostFacts,
  planFor: (host: HostFacts) => GroupPlan,
  output: Output,
): Promise<void> {
  const planned = new Set<GroupId>();
  const problems: GroupProblem[] = [];
  let changed = 0;
  for (let plan = planFor(host); plan.length > 0; ) {
    for (const { group } of plan) planned.add(group);
    const tasks = plan.filter((each) => "run" in each);
    problems.push(...plan.filter((each) => "problem" in each));
    printPlan(tasks, options, output);
    if (options.dryRun === true) break;
    changed += await runTasks(tasks, options, problems);
    if (problems.length > 0 || options.group !== undefined) break;
    const latest = await queryHost(options, "all");
    plan = latest === undefined ? [] : planFor(latest).filter(({ group }) => !planned.has(group));
  }
  for (const [problem, groups] of groupBy(problems, (each) => each.problem))
    output.note(`${named(groups)}: ${problem}`);
  const remaining = planned.size - changed;
  const summary = `${countOf(changed, "group")} changed`;
  output.line(options.json ? toJsonLine({ changed, remaining }) : summary);
  if (problems.length === 0) return;
  throw new CommandError(
    ExitStatus.failed,
    `${countOf(remaining, "group")} not changed: fix the cause, and repeat this command to continue`,
  );
}

function printPlan(tasks: readonly GroupTask[], { json }: EachGroupOptions, output: Output): void {
  for (const [action, same] of groupBy(tasks, (task) => task.action)) {
    const groups = same.map(({ group }) => group);
    output.line(json ? toJsonLine({ action, groups }) : `${named(same)}: ${action}`);
  }
}

/** Returns the number of tasks that succeeded, and adds the failed ones to `problems`. */
async function runTasks(
  tasks: readonly GroupTask[],
  options: EachGroupOptions,
  problems: GroupProblem[],
): Promise<number> {
  const progress = progressOn();
  const waiting = tasks.values();
  let succeeded = 0;
  let consecutiveFailures = 0;
  const work = async (): Promise<void> => {
    for (const { group, endpoints, run } of waiting) {
      if (consecutiveFailures >= MAX_CONSECUTIVE_FAILURES) return;
      progress.show(`${succeeded} of ${tasks.length} groups changed`);
      try {
        await withClient({ ...options, group, endpoints }, run);
        succeeded += 1;
        consecutiveFailures = 0;
      } catch (error) {
        problems.push({ group, problem: messageOf(error) });
        consecutiveFailures += 1;
      }
    }
  };
  await Promise.all(Array.from({ length: options.parallel }, work));
  progress.clear();
  return succeeded;
}

function named(groups: readonly { readonly group: GroupId }[]): string {
  return `${groups.length === 1 ? "group" : "groups"} ${someOf(groups.map(({ group }) => group))}`;
}
