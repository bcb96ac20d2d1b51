// Queries the state of each member of one group, or the reason why it is unavailable.

import { hasResponded, type NodeFailure } from "../../admin/diagnosis/node-result.js";
import type { NoHost } from "../../admin/hosts/survey.js";
import { GroupState } from "../../gen/raftnode/host_pb.js";
import type { GroupId } from "../../raft/core/types.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import type { ClientOptions } from "../arguments.js";
import type { NodeResponse } from "../doctor/node-table.js";
import { queryNodes } from "../doctor/query-nodes.js";
import { queryOneGroup } from "./query-host.js";
import { stateName } from "./show-host.js";

/**
 * Returns one result per member, or the failures of the endpoints. Returns undefined if the caller should ask the group itself.
 * @throws CommandError if no node has the group
 */
export async function queryGroup(
  options: ClientOptions,
  id: GroupId,
): Promise<NodeResponse[] | NoHost<NodeFailure> | undefined> {
  const host = await queryOneGroup(options, id);
  if (host === undefined || "failures" in host) return host;
  const { processes, groups } = host;
  const members = new Set(
    groups.flatMap(({ processId, voters, learners }) => [processId, ...voters, ...learners]),
  );
  const running = new Set(
    groups.filter(({ state }) => state === GroupState.RUNNING).map(({ processId }) => processId),
  );
  const endpoints = processes.filter((process) => running.has(process.id)).map(({ address }) => address);
  const results = await queryNodes({ ...options, endpoints }, { group: id });
  return processes
    .filter((process) => members.has(process.id))
    .map(({ id: nodeId, address: endpoint, metrics, problem }): NodeResponse => {
      const asked = running.has(nodeId) ? results.find((result) => result.endpoint === endpoint) : undefined;
      if (asked !== undefined && hasResponded(asked)) return { endpoint, metrics: asked.metrics };
      const common = { endpoint, id: nodeId };
      // The survey has just reached this process through its peers.
      const advice = asked?.reason === "connectionLost" ? `: ${adviceOf(remedy("reachMembers"))}` : "";
      if (asked !== undefined) return { ...common, problem: asked.why + advice };
      if (metrics === undefined) return { ...common, problem };
      const report = groups.find(({ processId }) => processId === nodeId);
      if (report === undefined) {
        return { ...common, state: "missing", problem: `node ${nodeId} does not have it` };
      }
      const state = stateName(report.state);
      const why = report.problem === "" ? state : `${state}: ${report.problem}`;
      return { ...common, state, problem: `node ${nodeId} ${why}` };
    });
}
