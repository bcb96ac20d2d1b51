// Decides which groups a command applies to. All commands ask here, once, and a missing response never selects a default.

import { Option } from "commander";
import type { HostSurvey } from "../../admin/diagnosis/check-placement.js";
import { remedyForClusters, spanClusters } from "../../admin/diagnosis/clusters.js";
import { REFUSALS } from "../../admin/diagnosis/endpoint-remedy.js";
import { isRunning } from "../../admin/diagnosis/group-view.js";
import type { NodeFailure } from "../../admin/diagnosis/node-result.js";
import type { NoHost } from "../../admin/hosts/survey.js";
import { PlacementError } from "../../client/error.js";
import { replicaCount } from "../../protocol/host-reports.js";
import { addressesOf } from "../../protocol/node-addresses.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { delay } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";
import type { ClientOptions } from "../arguments.js";
import { describeFailure } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import type { Output } from "../output.js";
import { isSingleGroupNode, survey } from "./query-host.js";

export interface ScopeOptions extends ClientOptions {
  readonly allGroups?: boolean;
}

/** `host` has the processes, and the replicas of group 0. */
export type Scope =
  /** The cluster has a single group. `host` is present if the nodes could have more. */
  | { readonly kind: "only"; readonly host?: HostSurvey; readonly nodes?: NoHost["singleGroupNodes"] }
  /** One of many groups. `host` is absent if --group has selected it. */
  | { readonly kind: "group"; readonly id: GroupId; readonly host?: HostSurvey }
  /** With `isSingle`, the processes have only group 0 so far. */
  | { readonly kind: "all"; readonly host: HostSurvey; readonly isSingle?: boolean };

/** No endpoint has said which groups there are. */
export interface UnknownScope {
  readonly kind: "unknown";
  readonly failures: readonly NodeFailure[];
}

/**
 * What a command applies to without --group and --all-groups.
 * - `all`: all groups.
 * - `process`: all groups, also on multi-group processes that have only group 0. They may gain groups while the command runs.
 * - `group0`: group 0 if there is one, because scripts rely on that, and otherwise all groups.
 * - `group0IfSeen`: the same, for a command that changes no group where it applies to all. It is safe if group 0 was missed.
 */
export type ScopeRule = "all" | "process" | "group0" | "group0IfSeen";

/** One node that does not respond can only hide groups that have no second replica. */
const MAX_SILENT = 1;
const RETRY_MS = 200;
/** Limits the wait for a node in commands whose deadline is meant for long work. */
const MAX_WAIT_MS = 60_000;
/** The causes of failure that end when a node has started. */
const TRANSIENT: ReadonlySet<string> = new Set(["unreachable", "connectionLost", "shuttingDown"]);

export function allGroupsOption(): Option {
  return new Option("--all-groups", "apply to all groups, even if there is a group 0").conflicts("group");
}

/**
 * Returns the scope, and waits until --deadline-ms for a node to start.
 * @throws CommandError if the scope stays unknown
 */
export async function scopeOf(
  options: ScopeOptions,
  rule: ScopeRule = "all",
  signal?: AbortSignal,
): Promise<Scope> {
  const untilMs = performance.now() + Math.min(options.deadlineMs, MAX_WAIT_MS);
  for (;;) {
    const scope = await findScope(options, rule);
    if (scope.kind !== "unknown") return requireOneCluster(scope);
    const reasons = scope.failures.map(({ reason = "" }) => reason);
    // A client's token may list the members of group 0, but not the processes.
    if (
      rule === "group0IfSeen" &&
      options.allGroups !== true &&
      reasons.every((reason) => REFUSALS.has(reason))
    )
      return { kind: "only" };
    const mayStart = reasons.some((reason) => TRANSIENT.has(reason));
    if (!mayStart || performance.now() + RETRY_MS >= untilMs) throw unknownScope(scope, options);
    await delay(systemClock, RETRY_MS, signal);
    if (signal?.aborted === true)
      throw new CommandError(ExitStatus.failed, "interrupted: nothing was changed", "aborted");
  }
}

/** Asks once, for commands that report nodes that do not respond. @throws CommandError if only some nodes respond, and too few */
export async function findScope(
  options: ScopeOptions,
  rule: ScopeRule = "all",
): Promise<Scope | UnknownScope> {
  if (options.group !== undefined) return { kind: "group", id: options.group };
  const host = await survey(options, { id: 0n });
  if ("failures" in host)
    return isSingleGroupNode(host)
      ? { kind: "only", nodes: host.singleGroupNodes }
      : { kind: "unknown", ...host };
  if (options.allGroups === true) return { kind: "all", host };
  const silent = silentNodes(host);
  const replicas = host.processes.reduce((sum, process) => sum + replicaCount(process), 0);
  const hasGroup0 = host.groups.length > 0;
  const mayHideGroups = silent.length > MAX_SILENT;
  const isSingle = hasGroup0 && replicas <= host.groups.length && !mayHideGroups;
  if (isSingle && rule !== "process") return { kind: "only", host };
  if (rule === "all" || rule === "process") return { kind: "all", host, isSingle };
  if (hasGroup0) return { kind: "group", id: 0n, host };
  if (rule === "group0IfSeen" || !mayHideGroups) return { kind: "all", host };
  const fix = remedy("nameScope", silent);
  const problem = `nodes ${silent.join(", ")} do not respond, and may have a group 0, to which alone this command would apply`;
  throw new CommandError(ExitStatus.unavailable, `${problem}: ${adviceOf(fix)}`, "unreachable", fix);
}

/** Otherwise chance would decide which cluster the command changes. */
function requireOneCluster(scope: Scope): Scope {
  const nodes = scope.host?.processes ?? (scope.kind === "only" ? scope.nodes : undefined);
  // Commands for all groups make a survey of their own, and check that.
  if (scope.kind === "all" || !spanClusters(nodes ?? [])) return scope;
  const fix = remedyForClusters(nodes ?? []);
  throw new CommandError(
    ExitStatus.failed,
    `the endpoints belong to several clusters: ${adviceOf(fix)}`,
    "otherCluster",
    fix,
  );
}

function unknownScope({ failures }: UnknownScope, options: ClientOptions): unknown {
  const refusals = failures.filter(({ reason = "" }) => REFUSALS.has(reason));
  const causes = refusals.length > 0 ? refusals : failures;
  const message = [...new Set(causes.map(({ why }) => why))].join("; ");
  const { reason = "unreachable", endpoint } = causes[0] ?? {};
  return describeFailure(new PlacementError(message, reason, "notApplied", endpoint, undefined), options);
}

function silentNodes({ processes }: HostSurvey): NodeId[] {
  return processes.flatMap(({ id, metrics }) => (id !== 0n && metrics === undefined ? id : []));
}

/**
 * Prints the scope as the first line of text, unless the cluster has a single group. Its nodes may have random ids, so the text
 * that follows shows their addresses instead.
 * @param hint how the command's flags select other groups than group 0
 */
export function announce(
  scope: Scope,
  { json }: Pick<ClientOptions, "json">,
  output: Output,
  hint = "--group or --all-groups selects others",
): void {
  if (json === true) return;
  if (scope.kind === "only")
    output.showAddresses?.(addressesOf(scope.nodes?.flatMap(({ metrics }) => metrics ?? []) ?? []));
  else if (scope.kind === "all") output.line("scope: all groups");
  else if (scope.host === undefined) output.line(`scope: group ${scope.id}`);
  else output.line(`scope: group 0 alone; ${hint}`);
}

/** Returns the processes, and the replicas of the one group that a scope selects. Undefined if there is no such group or process. */
async function hostOf(scope: Scope, options: ClientOptions): Promise<HostSurvey | undefined> {
  if (scope.kind === "all") return undefined;
  if (scope.kind === "only" || scope.host !== undefined) return scope.host;
  const host = await survey(options, { id: scope.id });
  return "failures" in host ? undefined : host;
}

/** Returns the options for calls to the group of a scope. If no given endpoint runs a replica of it, they name those that do. */
export async function within<Options extends ClientOptions>(
  scope: Scope,
  options: Options,
): Promise<Options> {
  const host = await hostOf(scope, options);
  if (host === undefined) return options;
  const running = new Set(host.groups.filter(isRunning).map(({ processId }) => processId));
  const addresses = (isRunningThere: boolean): string[] =>
    host.processes.filter(({ id }) => running.has(id) === isRunningThere).map(({ address }) => address);
  // The given endpoints come first, because this host may not reach the addresses that the nodes use.
  const given = options.endpoints.filter((endpoint) => !addresses(false).includes(endpoint));
  const endpoints = given.length > 0 ? given : addresses(true);
  return endpoints.length === 0 ? options : { ...options, endpoints };
}
