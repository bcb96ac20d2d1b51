// Routes a call to the group that its headers name.

import type { IncomingHttpHeaders } from "node:http";
import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../gen/raftnode/common_pb.js";
import type { Routes, SelectRoutes } from "../../rpc/calls/routing.js";
import type { GroupId } from "../core/types.js";
import { GROUP_HEADER, parseGroupId } from "./headers.js";

/**
 * Returns the routes of a group, or undefined if it is not open here. It must return the same function while they stay the same.
 * It may leave out routes that do not serve the call's `path`.
 */
export type RoutesOfGroup = (id: GroupId, path?: string) => Routes | undefined;

/** @param routes serve group 0, before the routes of that group itself */
export function selectByGroup(routes: Routes, routesOfGroup: RoutesOfGroup | undefined): SelectRoutes {
  return (headers, path) => {
    const id = groupOf(headers);
    const groupRoutes = routesOfGroup?.(id, path);
    if (id === 0n) return groupRoutes === undefined ? [routes] : [routes, groupRoutes];
    if (groupRoutes === undefined) throw unknownGroup(id);
    return [groupRoutes];
  };
}

function groupOf({ [GROUP_HEADER]: header }: IncomingHttpHeaders): GroupId {
  if (header === undefined) return 0n;
  const id = typeof header === "string" ? parseGroupId(header) : undefined;
  if (id !== undefined) return id;
  const problem = `the header ${GROUP_HEADER} must be a group's id in decimal, not ${JSON.stringify(header.slice(0, 40))}`;
  throw new ConnectError(problem, Code.InvalidArgument);
}

const UNKNOWN_GROUP_REASON = "unknownGroup";

/** Returns the error for a group that this process has not opened. */
export function unknownGroup(id: GroupId): ConnectError {
  const value = { reason: UNKNOWN_GROUP_REASON, outcome: ErrorDetail_Outcome.NOT_APPLIED };
  return new ConnectError(`group ${id} is not open here`, Code.NotFound, undefined, [
    { desc: ErrorDetailSchema, value },
  ]);
}

export function isUnknownGroup(error: unknown): boolean {
  if (!(error instanceof ConnectError) || error.code !== Code.NotFound) return false;
  return error.findDetails(ErrorDetailSchema).some(({ reason }) => reason === UNKNOWN_GROUP_REASON);
}
