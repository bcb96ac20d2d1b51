// The process-wide services of a process with many groups: its id, its groups and their shared settings.

import { create } from "@bufbuild/protobuf";
import {
  AccessService,
  BalanceLeadersResponseSchema,
  GroupsResponseSchema,
  ProcessesResponseSchema,
  RaftAdminService,
  RaftHostService,
  RaftMetricsService,
} from "../../gen/service_pb.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { callerView } from "../../services/access/access-service.js";
import { changeLogLevel } from "../../services/admin-service.js";
import { ServiceError, toConnectError } from "../../services/connect-errors.js";
import { queryPeer } from "../../services/query-peer.js";
import { mergePages, pageOfGroups, pageSize } from "./groups/group-list.js";
import type { BalanceResult } from "./groups/leader-balance.js";
import type { HostProcess } from "./host-process.js";
import { ownReport, processMetrics, queryPeers, reportsOfOthers } from "./monitoring/process-reports.js";
import type { GroupView } from "./raft-host.js";

export interface ManagedHost {
  groups(): readonly GroupView[];
  /** Returns this process's address in its groups' memberships, or undefined if it is not a member of any. */
  memberAddress(): string | undefined;
  balanceLeaders(): Promise<BalanceResult>;
}

const NO_LEADER = { leaderId: undefined, leaderAddress: undefined };

export function hostServiceRoutes(host: HostProcess, managed: ManagedHost): Routes {
  const { id } = host.options;
  return (router) =>
    router.service(RaftHostService, {
      groups: async ({ allProcesses, fromId, limit, ...request }, context) => {
        const unhealthy = request.unhealthy || request.unwell;
        const own = pageOfGroups(id, managed.groups(), { fromId, limit, unhealthy });
        if (!allProcesses) return create(GroupsResponseSchema, { ...own, groups: [...own.groups] });
        const maxGroups = pageSize({ limit });
        // Nodes of earlier versions know only the former name.
        const query = { fromId, unhealthy, unwell: unhealthy, limit: maxGroups };
        const others = await queryPeers(host, context, async (client, options, process) => ({
          id: process.id,
          asked: await queryPeer(process.address, options, () => client.groups(query, options)),
        }));
        const pages = others.flatMap(({ asked }) => ("answer" in asked ? asked.answer : []));
        const { groups, nextId } = mergePages([own, ...pages], maxGroups);
        const silentProcesses = others.flatMap(({ id, asked }) => ("problem" in asked ? id : []));
        return create(GroupsResponseSchema, { groups: [...groups], nextId, silentProcesses });
      },
      balanceLeaders: async () => create(BalanceLeadersResponseSchema, await managed.balanceLeaders()),
      processes: async ({ onlyAsked }, context) => {
        const others = onlyAsked ? [] : await reportsOfOthers(host, context);
        const processes = [ownReport(host, managed.groups(), managed.memberAddress()), ...others];
        processes.sort((a, b) => (a.id < b.id ? -1 : 1));
        return create(ProcessesResponseSchema, { id, processes });
      },
    });
}

/**
 * Routes for calls that name no group, in a process without group 0. A process must report its id before it is added to a group,
 * and the log level and access control apply to all groups.
 */
export function routesWithoutGroup(host: HostProcess): Routes {
  const answered = async <T>(answer: () => T | Promise<T>): Promise<T> => {
    try {
      return await answer();
    } catch (error) {
      throw toConnectError(error, "write", NO_LEADER);
    }
  };
  const refuse = (): never => {
    const problem = "there is no group 0 on this node: select a group with --group or the header raft-group";
    throw toConnectError(new ServiceError("unknownGroup", problem), "write", NO_LEADER);
  };
  return (router) => {
    router.service(RaftMetricsService, {
      metrics: () => processMetrics(host),
      cluster: refuse,
      leader: refuse,
      members: refuse,
      watchMetrics: refuse,
    });
    router.service(RaftAdminService, {
      logLevel: ({ level }) => answered(() => changeLogLevel(host.options.logLevel, level)),
      addLearner: refuse,
      promoteLearner: refuse,
      removeNode: refuse,
      updateAddress: refuse,
      changeMembership: refuse,
      initialize: refuse,
      transferLeader: refuse,
      takeSnapshot: refuse,
      downloadSnapshot: refuse,
      compact: refuse,
    });
    router.rpc(AccessService.method.whoAmI, (_, context) =>
      answered(() => callerView(host.access.identify(context))),
    );
  };
}
