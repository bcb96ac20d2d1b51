// The console for processes that host many groups. The interface calls these processes nodes.

import { tasksOfProcesses } from "../../../admin/diagnosis/database-tasks.js";
import { host } from "../calls.js";
import type { ConsoleProps } from "../cluster-console.js";
import { Frame, type Page } from "../frame.js";
import { ClosedPage } from "../parts/closed-page.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { parseId } from "../parts/ids.js";
import { LostNode } from "../parts/lost-node.js";
import { usePolled } from "../parts/use-polled.js";
import { useRoute } from "../router.js";
import { GroupFindings } from "./group-findings.js";
import { GroupPage } from "./group-page.js";
import { GroupSearch } from "./group-search.js";
import { NodeCounts } from "./node-counts.js";
import { OperationProgress } from "./operation-progress.js";
import { UnhealthyGroups } from "./unhealthy-groups.js";

const GROUPS: Page = { path: "groups", name: "Groups", isOpen: ({ seesCluster }) => seesCluster };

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
