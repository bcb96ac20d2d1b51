// AccessService returns the caller's identity, so that a user interface can offer only what the caller may do.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { ConnectRouter, HandlerContext } from "@connectrpc/connect";
import { AccessService, type WhoAmIResponseSchema } from "../../../gen/raftnode/access_pb.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import type { Identity } from "./authenticator.js";

/** The part of a node's access control that this service uses. */
export interface CallerSource {
  /** @throws ServiceError `unauthenticated` */
  identify(context: HandlerContext): Identity;
  readonly nodeTokenHashes: readonly string[];
}

export interface AccessRoutesOptions {
  readonly calls: LeaderCalls;
  readonly access: CallerSource;
}

/** Mounts AccessService on a Connect router. */
export function accessRoutes({ calls, access }: AccessRoutesOptions): (router: ConnectRouter) => void {
  return (router) =>
    router.service(AccessService, {
      whoAmI: (_, context) => calls.local("read", context, () => whoAmI(access, context)),
    });
}

type WhoAmIResponseInit = MessageInitShape<typeof WhoAmIResponseSchema>;

export function whoAmI(access: CallerSource, context: HandlerContext): WhoAmIResponseInit {
  return Object.assign(callerView(access.identify(context)), {
    nodeTokenHashes: [...access.nodeTokenHashes],
  });
}

/** Converts an identity to its fields in the response of `WhoAmI`. */
export function callerView({ tokenName = "", roles, limits }: Identity): WhoAmIResponseInit {
  const { prefixes = [], readOnly = false } = limits ?? {};
  return { tokenName, roles: [...roles], prefixes: [...prefixes], readOnly };
}
