// Shows one group: its members, and the state of its typed machine.

import { tasksOfGroup } from "../../../admin/diagnosis/database-tasks.js";
import { leadingReport } from "../../../admin/diagnosis/group-view.js";
import { type GroupReport, GroupState, type ProcessesResponse } from "../../../gen/raftnode/host_pb.js";
import type { MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import { host, metrics, toGroup } from "../calls.js";
import { AsOf } from "../parts/as-of.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { count } from "../parts/format.js";
import { MachineVersion } from "../parts/usage-cells.js";
import { usePolled } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { StateBrowser } from "../state/state-browser.js";
import { StateBadge } from "./state-badge.js";

export interface GroupPageProps {
  readonly id: bigint;
  readonly nodes: ProcessesResponse;
  /** True if the node that served the page is not responding, which is already shown elsewhere. */
  readonly isUnreachable: boolean;
  /** The part of the state to show. Undefined if the user may not see it. */
  readonly statePath: readonly string[] | undefined;
}

interface Member {
  readonly id: bigint;
  readonly address: string;
  readonly role: string;
  /** Undefined if the node has not opened the group or does not respond. */
  readonly report: GroupReport | undefined;
  readonly isSilent: boolean;
  /** Available only if the node that served the page is also a member. */
  readonly metrics: MetricsResponse | undefined;
  readonly problem: string;
}

export function GroupPage({ id, nodes, isUnreachable, statePath }: GroupPageProps) {
  const polled = usePolled(async (call) => {
    const { groups, silentProcesses } = await host.groups({ fromId: id, limit: 1, allProcesses: true }, call);
    const reports = groups.filter((group) => group.id === id);
    const isHere = reports.some(
      ({ processId, state }) => processId === nodes.id && state === GroupState.RUNNING,
    );
    const cluster = isHere ? await metrics.cluster({}, { ...call, ...toGroup(id) }) : undefined;
    return {
      reports,
      silent: silentProcesses,
      metrics: cluster?.nodes.flatMap((node) => node.metrics ?? []) ?? [],
    };
  }, []);
  const { response, problem } = polled;
  if (response === undefined)
    return <p class={problem ? "notice bad" : "loading"}>{problem ?? "Loading …"}</p>;
  if (response.reports.length === 0) return <p class="notice">No reachable node has a group {`${id}`}.</p>;
  const leader = leadingReport(response.reports);
  const commit = response.metrics.find((own) => own.id === leader?.processId)?.commit;
  const isTyped = response.metrics.some((own) => own.machineVersion !== undefined);
  return (
    <>
      <section class={problem === undefined || isUnreachable ? "panel section" : "panel section stale"}>
        <h2>Group {`${id}`}</h2>
        {!isUnreachable && <AsOf polled={polled} />}
        <table class="cards group-members">
          <thead>
            <tr>
              <th>Node</th>
              <th>Role</th>
              <th>State</th>
              <th class="number">Term</th>
              <th class="number">Applied</th>
              <th class="number">Lag</th>
            </tr>
          </thead>
          <tbody>
            {membersOf(nodes, response).map((member) => (
              <MemberRow key={`${member.id}`} member={member} commit={commit} />
            ))}
          </tbody>
        </table>
      </section>
      <DatabaseTasks list={tasksOfGroup(response.metrics)} />
      {isTyped && statePath !== undefined && (
        <StateBrowser groupId={id} path={statePath} linkOf={(path) => linkTo("groups", `${id}`, ...path)} />
      )}
      {response.metrics.length === 0 && (
        <p class="hint">The console of a node that runs this group shows more about it.</p>
      )}
    </>
  );
}

interface GroupFacts {
  readonly reports: readonly GroupReport[];
  /** The nodes that did not list their groups. The list of nodes is polled separately, and may show them as running. */
  readonly silent: readonly bigint[];
  readonly metrics: readonly MetricsResponse[];
}

function membersOf(
  { processes }: ProcessesResponse,
  { reports, silent, metrics: responses }: GroupFacts,
): readonly Member[] {
  const leader = leadingReport(reports);
  const known = leader ?? reports.find(({ voters }) => voters.length > 0);
  const roleOf = (id: bigint) => {
    if (id === leader?.processId) return "leader";
    if (known?.voters.includes(id)) return "voter";
    return known?.learners.includes(id) ? "learner" : undefined;
  };
  return processes.flatMap(({ id, address, problem }) => {
    const report = reports.find(({ processId }) => processId === id);
    const role = roleOf(id);
    if (report === undefined && role === undefined) return [];
    const isSilent = silent.includes(id) || (report === undefined && problem !== "");
    // A node that is starting responds before it lists its groups.
    const whyMissing = isSilent ? problem || "It has not listed its groups." : "It has not opened the group.";
    const why = report?.problem ?? whyMissing;
    const own = responses.find((response) => response.id === id);
    return { id, address, role: role ?? "not a member", report, isSilent, metrics: own, problem: why };
  });
}

interface RowProps {
  readonly member: Member;
  /** The leader's commit index. Undefined if there is no leader or it does not respond. */
  readonly commit: bigint | undefined;
}

function MemberRow({
  member: { id, address, role, report, isSilent, metrics: own, problem },
  commit,
}: RowProps) {
  return (
    <tr>
      <th scope="row">
        <span class="node-name">Node {`${id}`}</span>
        <span class="address mono">{address}</span>
        {own && <MachineVersion metrics={own} />}
      </th>
      <td data-name="Role">
        <span class={role === "leader" ? "badge accent" : "badge"}>{role}</span>
      </td>
      <td data-name="State">
        {report === undefined ? (
          <span class="badge bad">{isSilent ? "no response" : "missing"}</span>
        ) : (
          <StateBadge report={report} />
        )}
      </td>
      {own === undefined || problem !== "" ? (
        <td colSpan={3} class={problem === "" ? "muted wide" : "why"}>
          {problem}
        </td>
      ) : (
        <>
          <td data-name="Term" class="number">
            {count(own.term)}
          </td>
          <td data-name="Applied" class="number">
            {count(own.applied)}
          </td>
          <td data-name="Lag" class="number">
            {commit === undefined ? "–" : count(commit > own.applied ? commit - own.applied : 0n)}
          </td>
        </>
      )}
    </tr>
  );
}
