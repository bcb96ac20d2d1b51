// The console for processes that host many groups. The interface calls these processes nodes.

import type { CallOptions } from "@connectrpc/connect";
import { useState } from "preact/hooks";
import { checkGroups } from "../../../admin/diagnosis/check-groups.js";
import { checkPlacement, isComplete, isInProgress } from "../../../admin/diagnosis/check-placement.js";
import { tasksOfProcesses } from "../../../admin/diagnosis/database-tasks.js";
import type { Finding } from "../../../admin/diagnosis/finding.js";
import { withoutLate } from "../../../admin/diagnosis/group-view.js";
import {
  type GroupReport,
  type ProcessesResponse,
  type ProcessReport,
  ProcessState,
} from "../../../gen/raftnode/host_pb.js";
import { deletedGroups, replicaCount } from "../../../protocol/host-reports.js";
import { host } from "../calls.js";
import { Findings } from "../cluster/findings.js";
import type { ConsoleProps } from "../cluster-console.js";
import { Frame, type Page } from "../frame.js";
import { ClosedPage } from "../parts/closed-page.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { count } from "../parts/format.js";
import { parseId } from "../parts/ids.js";
import { asSilent, LostNode } from "../parts/lost-node.js";
import { UsageCells } from "../parts/usage-cells.js";
import { usePolled } from "../parts/use-polled.js";
import { linkTo, useRoute } from "../router.js";
import { GroupPage } from "./group-page.js";
import { UnhealthyGroups } from "./unhealthy-groups.js";

const GROUPS: Page = { path: "groups", name: "Groups", isOpen: ({ seesCluster }) => seesCluster };
/** The check lists all groups, so it runs less often the more there are. */
const PAUSE_MS = 1_000;
const GROUPS_PER_PAUSE = 100;
const MAX_PAUSE_MS = 10_000;
const MAX_PAGES = 20;

export function GroupsConsole(session: ConsoleProps) {
  const isOpen = GROUPS.isOpen(session.rights);
  const polled = usePolled((call) => host.processes({}, call), [], { isOpen });
  const { response, problem, isDown } = polled;
  const [shown = "", ...statePath] = useRoute().segments;
  const groupId = parseId(shown);
  const clusterId = response?.processes.find(({ metrics }) => metrics)?.metrics?.clusterId;
  return (
    <Frame {...session} clusterId={clusterId} pages={isOpen ? [GROUPS] : []} page={GROUPS}>
      {!isOpen && <p class="notice">To see the groups, a token needs the role metrics or admin.</p>}
      <LostNode polled={polled} reports={response && { id: response.id, nodes: response.processes }} />
      {isOpen && response === undefined && problem === undefined && (
        <p class="loading">Querying the nodes …</p>
      )}
      {response !== undefined && (
        <div class={problem === undefined ? "stack" : "stack stale"}>
          <GroupSearch key={shown} shown={shown} />
          {statePath.length > 0 && !session.rights.seesState && <ClosedPage name="State" {...session} />}
          {groupId !== undefined ? (
            <GroupPage
              key={shown}
              statePath={session.rights.seesState ? statePath : undefined}
              id={groupId}
              nodes={response}
              isUnreachable={problem !== undefined}
            />
          ) : (
            <>
              <OperationProgress response={response} />
              {problem === undefined && <GroupFindings nodes={response} />}
              <UnhealthyGroups
                led={response.processes.reduce((sum, { groups }) => sum + (groups?.led ?? 0), 0)}
                isUnreachable={problem !== undefined}
              />
              <NodeCounts response={response} isDown={isDown} />
              <DatabaseTasks list={tasksOfProcesses(response.processes)} />
            </>
          )}
        </div>
      )}
    </Frame>
  );
}

/**
 * Finds a group by its id.
 * @param shown the id of the group on display, or an empty string if there is none
 */
function GroupSearch({ shown }: { readonly shown: string }) {
  const [text, setText] = useState(shown);
  const isValid = parseId(text.trim()) !== undefined;
  const submit = (event: Event) => {
    event.preventDefault();
    location.hash = linkTo("groups", text.trim());
  };
  return (
    <form class="group-search" onSubmit={submit}>
      <input
        type="search"
        inputMode="numeric"
        placeholder="Group ID"
        aria-label="Group ID"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit" disabled={!isValid}>
        Show
      </button>
      {!isValid && text.trim() !== "" && (
        <span class="bad-text">A group ID is a whole number below 2⁶⁴.</span>
      )}
      {shown !== "" && <a href={linkTo("groups")}>All groups</a>}
    </form>
  );
}

/** The progress of an operation on whole nodes, wherever it was started. Nothing is shown once it is complete. */
function OperationProgress({ response: { directory, processes } }: { readonly response: ProcessesResponse }) {
  const operation = directory?.operation;
  if (operation === undefined || isComplete(operation)) return null;
  const { command, changed, total } = operation;
  const isRunning = isInProgress(operation, processes);
  return (
    <section class="panel operation">
      <p>
        <code>raft-node {command}</code>{" "}
        {isRunning ? "is in progress" : <strong class="warning-text">has stopped</strong>}: {count(changed)}{" "}
        of {count(total)} groups changed.{isRunning ? "" : " Run it again to resume."}
      </p>
      <progress aria-label="Groups changed" value={changed} max={total} />
    </section>
  );
}

interface Diagnosis {
  readonly findings: readonly Finding[];
  /** The first group that was not checked, or 0 if all were. */
  readonly nextId: bigint;
  /** The state of the nodes on which the findings rest. See `healthOf`. */
  readonly health: string;
}

/** A change of this starts the check anew. It must change rarely, unlike the leaders, or a long check would never end. */
function healthOf(processes: readonly ProcessReport[]): string {
  return processes
    .map(({ id, groups }) => (groups === undefined ? id : [id, groups.failed > 0, groups.opening > 0]))
    .join();
}

/** The findings of `raft-node doctor` for nodes with many groups. */
export function GroupFindings({ nodes: { processes } }: { readonly nodes: ProcessesResponse }) {
  const mostGroups = Math.max(1, ...processes.map(replicaCount));
  const pauseMs = Math.min(Math.ceil(mostGroups / GROUPS_PER_PAUSE) * PAUSE_MS, MAX_PAUSE_MS);
  const health = healthOf(processes);
  const { response, problem } = usePolled(diagnose, [health, pauseMs], { pauseMs });
  if (problem !== undefined) return <p class="notice">The groups could not be checked. {problem}</p>;
  if (response === undefined) return null;
  // The findings would contradict the table of nodes. They stay mounted, so that their open lists stay open.
  const isOutdated = response.health !== health;
  return (
    <>
      {isOutdated && <p class="loading">Checking the groups …</p>}
      <div hidden={isOutdated}>
        <Findings findings={response.findings} />
      </div>
      {response.nextId !== 0n && (
        <p class="hint">
          This covers the groups below {`${response.nextId}`}. <code>raft-node doctor</code> checks all.
        </p>
      )}
    </>
  );
}

/** Queries the nodes along with their groups. Beside an older list of groups, a node that has returned would seem to have lost its data. */
async function diagnose(call: CallOptions): Promise<Diagnosis> {
  const { processes, directory } = await host.processes({}, call);
  // A node that has just returned may still have a replica of a deleted group.
  const deleted = deletedGroups(directory?.deletions);
  const groups: GroupReport[] = [];
  const late = new Set<bigint>();
  let nextId = 0n;
  for (let pages = 0; pages < MAX_PAGES && (pages === 0 || nextId !== 0n); pages += 1) {
    const page = await host.groups({ fromId: nextId, allProcesses: true }, call);
    groups.push(...page.groups.filter(({ id }) => !deleted.has(id)));
    for (const id of page.silentProcesses) late.add(id);
    nextId = page.nextId;
  }
  const facts = { processes: processes.map((report) => withoutLate(report, late)), groups, directory };
  return { findings: [...checkGroups(facts), ...checkPlacement(facts)], nextId, health: healthOf(processes) };
}

interface NodeCountsProps {
  readonly response: ProcessesResponse;
  /** True if the node that served the page no longer responds. */
  readonly isDown: boolean;
}

/** A table of the nodes with their group counts. */
function NodeCounts({ response: { id, processes, directory }, isDown }: NodeCountsProps) {
  const draining = directory?.entries.filter(({ state }) => state === ProcessState.DRAINING) ?? [];
  return (
    <section class="panel">
      <table class="cards">
        <thead>
          <tr>
            <th>Node</th>
            <th class="number">Running</th>
            <th class="number">Led here</th>
            <th class="number">Asleep</th>
            <th class="number">Without leader</th>
            <th class="number">Failed</th>
            <th class="number">Log</th>
            <th class="number">Disk free</th>
            <th>Version</th>
          </tr>
        </thead>
        <tbody>
          {processes.map((process) => (
            <NodeRow
              key={`${process.id}`}
              process={isDown && process.id === id ? asSilent(process) : process}
              isServing={process.id === id}
              isDraining={draining.some((entry) => entry.id === process.id)}
            />
          ))}
        </tbody>
      </table>
    </section>
  );
}

interface RowProps {
  readonly process: ProcessReport;
  readonly isServing: boolean;
  readonly isDraining: boolean;
}

function NodeRow({
  process: { id, address, metrics, groups, problem, zone },
  isServing,
  isDraining,
}: RowProps) {
  const name = (
    <th scope="row">
      <span class="node-name">Node {`${id}`}</span>
      {isServing && <span class="hint"> this page</span>}
      {zone !== "" && <span class="hint"> in {zone}</span>}
      {isDraining && <span class="warning-text"> draining</span>}
      <span class="address mono">{address}</span>
    </th>
  );
  if (metrics === undefined || groups === undefined) {
    return (
      <tr class="silent">
        {name}
        <td colSpan={8} class="why">
          <span class="badge bad">no response</span> {problem}
        </td>
      </tr>
    );
  }
  return (
    <tr>
      {name}
      <td data-name="Running" class="number">
        {count(groups.running)}
        {groups.opening > 0 && <span class="hint"> and {count(groups.opening)} opening</span>}
      </td>
      <td data-name="Led here" class="number">
        {count(groups.led)}
      </td>
      <td data-name="Asleep" class="number">
        {count(groups.asleep)}
      </td>
      <td data-name="Without leader" class={groups.withoutLeader > 0 ? "number warning-text" : "number"}>
        {count(groups.withoutLeader)}
      </td>
      <td data-name="Failed" class={groups.failed > 0 ? "number bad-text" : "number"}>
        {count(groups.failed)}
      </td>
      <UsageCells metrics={metrics} />
    </tr>
  );
}
