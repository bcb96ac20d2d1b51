// Calls of a service itself, without a connection in between.

import type { DescMethod } from "@bufbuild/protobuf";
import { createContextValues, createHandlerContext, type HandlerContext } from "@connectrpc/connect";
import { connectionKey } from "../../../src/rpc/calls/connection.js";

/** @param remoteAddress from where it is said to come */
export function directContext(method: DescMethod, remoteAddress = ""): HandlerContext {
  return createHandlerContext({
    service: method.parent,
    method,
    protocolName: "grpc",
    requestMethod: "POST",
    url: "http://node/",
    contextValues: createContextValues().set(connectionKey, { ...connectionKey.defaultValue, remoteAddress }),
  });
}
