// Supports calling a service's handlers directly, without a connection.

import type { DescMethod } from "@bufbuild/protobuf";
import { createContextValues, createHandlerContext, type HandlerContext } from "@connectrpc/connect";
import { connectionKey } from "../../../src/rpc/connection.js";

/** @param remoteAddress The address that the call appears to come from. */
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
