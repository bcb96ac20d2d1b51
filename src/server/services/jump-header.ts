// Tells the clients of an application's services when their group was last restored or recovered. Their requests may hold positions
// from before that, which only the application could recognise.

import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext, MethodImplSpec } from "@connectrpc/connect";
import type { Membership } from "../../raft/runtime/membership/membership.js";
import { isBuiltIn } from "../../rpc/calls/built-in.js";
import { eachRoute } from "../../rpc/calls/each-route.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { JUMP_HEADER, JUMP_PENDING } from "../../rpc/wire/headers.js";

interface Member {
  readonly membership: Membership;
}

/** The header is set when the handler first responds, because the node may join its group or jump while the handler waits. */
export function withJumpHeader(routes: Routes, node: Member): Routes {
  return (router) =>
    eachRoute(routes, (spec, options) => router.rpc(spec.method, handlerOf(spec, node), options), router);
}

function handlerOf(spec: MethodImplSpec, node: Member): MethodImplSpec["impl"] {
  // The built-in streams check their positions themselves.
  if (isBuiltIn(spec.method)) return spec.impl;
  switch (spec.kind) {
    case "unary":
      return async (request: Message, context: HandlerContext) => {
        const response = await spec.impl(request, context);
        setHeader(context, node.membership);
        return response;
      };
    case "server_streaming":
      return async function* (request: Message, context: HandlerContext) {
        let isFirst = true;
        for await (const response of spec.impl(request, context)) {
          if (isFirst) setHeader(context, node.membership);
          isFirst = false;
          yield response;
        }
      };
    default:
      return spec.impl;
  }
}

function setHeader(context: HandlerContext, { pendingJumps, jumpTerm }: Membership): void {
  const value = pendingJumps === undefined ? jumpTerm?.toString() : JUMP_PENDING;
  // A call that was forwarded has the leader's header.
  if (value !== undefined && !context.responseHeader.has(JUMP_HEADER))
    context.responseHeader.set(JUMP_HEADER, value);
}
