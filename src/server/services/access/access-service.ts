// AccessService returns the caller's identity, so that a user interface can offer only what the caller may do.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { ConnectRouter, HandlerContext } from "@connectrpc/connect";
import { AccessService, type WhoAmIResponseSchema } from "../../../gen/service_pb.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import type { Identity } from "./authenticator.js";

export interface AccessRoutesOptions {
  readonly calls: LeaderCalls;
  /** @throws ServiceError `unauthenticated` */
  readonly identify: (context: HandlerContext) => Identity;
}

/** Mounts AccessService on a Connect router. */
export function accessRoutes({ calls, identify }: AccessRoutesOptions): (router: ConnectRouter) => void {
  return (router) =>
    router.service(AccessService, {
      whoAmI: (_, context) => calls.local("read", context, () => callerView(identify(context))),
    });
}

/** Converts an identity to the response of `WhoAmI`. */
export function callerView({
  tokenName = "",
  roles,
  limits,
}: Identity): MessageInitShape<typeof WhoAmIResponseSchema> {
  const { prefixes = [], readOnly = false } = limits ?? {};
  return { tokenName, roles: [...roles], prefixes: [...prefixes], readOnly };
}
