// The unhealthy groups, a page at a time.

import { useEffect, useState } from "preact/hooks";
import type { GroupReport } from "../../../gen/raftnode/host_pb.js";
import { host } from "../calls.js";
import { AsOf } from "../parts/as-of.js";
import { count } from "../parts/format.js";
import { usePolled } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { StateBadge } from "./state-badge.js";

const PAGE_SIZE = 20;

export interface UnhealthyGroupsProps {
  /** How many groups have a leader. */
  readonly led: number;
  /** True if the node that served the page is not responding, which is already shown elsewhere. */
  readonly isUnreachable: boolean;
}

export function UnhealthyGroups({ led, isUnreachable }: UnhealthyGroupsProps) {
  /** The start ids of the previous pages. */
  const [before, setBefore] = useState<readonly bigint[]>([]);
  const [fromId, setFromId] = useState(0n);
  const polled = usePolled(
    async (call) => {
      const page = await host.groups({ fromId, limit: PAGE_SIZE, unhealthy: true, allProcesses: true }, call);
      return { page, from: fromId };
    },
    [fromId],
  );
  const { response, problem } = polled;
  const goBack = () => {
    setFromId(before.at(-1) ?? 0n);
    setBefore(before.slice(0, -1));
  };
  // A later page empties when its groups recover.
  useEffect(() => {
    if (fromId > 0n && response?.from === fromId && response.page.groups.length === 0) goBack();
  }, [response]);
  if (response === undefined)
    return <p class={problem ? "notice bad" : "loading"}>{problem ?? "Loading …"}</p>;
  const { page, from } = response;
  const groups = [...Map.groupBy(page.groups, ({ id }) => id)];
  const leaders = <p class="muted">{led === 1 ? "1 group has" : `${count(led)} groups have`} a leader.</p>;
  if (groups.length === 0 && from === 0n) {
    if (isUnreachable) return null;
    if (problem !== undefined) return <AsOf polled={polled} />;
    // This is no verdict: the list knows nothing of nodes that do not respond.
    return leaders;
  }
  // The old page stays on display until the requested one has loaded.
  const nextId = from === fromId ? page.nextId : 0n;
  const goForward = () => {
    setBefore([...before, fromId]);
    setFromId(nextId);
  };
  return (
    <section class="panel section">
      <h2>Unhealthy groups</h2>
      {!isUnreachable && <AsOf polled={polled} />}
      {leaders}
      <table class="cards">
        <tbody>
          {groups.map(([id, reports]) => (
            <GroupRow key={`${id}`} id={id} reports={reports} />
          ))}
        </tbody>
      </table>
      {(fromId > 0n || nextId > 0n) && (
        <div class="actions pages">
          <button type="button" disabled={fromId === 0n} onClick={goBack}>
            Back
          </button>
          <button type="button" disabled={nextId === 0n} onClick={goForward}>
            More
          </button>
        </div>
      )}
    </section>
  );
}

interface RowProps {
  readonly id: bigint;
  readonly reports: readonly GroupReport[];
}

function GroupRow({ id, reports }: RowProps) {
  const alike = Map.groupBy(reports, ({ state, leaderId, problem }) => `${state} ${leaderId} ${problem}`);
  return (
    <tr>
      <th scope="row">
        <a class="group-name" href={linkTo("groups", `${id}`)}>
          Group {`${id}`}
        </a>
      </th>
      <td class="wide">
        <ul class="troubles">
          {[...alike].map(([key, [report, ...more]]) => (
            <li key={key}>
              {more.length === 0 ? "Node" : "Nodes"}{" "}
              {[report, ...more].map((each) => `${each?.processId}`).join(", ")}{" "}
              {report && <StateBadge report={report} />} <span class="muted">{report?.problem}</span>
            </li>
          ))}
        </ul>
      </td>
    </tr>
  );
}
