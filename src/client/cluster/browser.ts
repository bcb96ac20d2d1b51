// `raft-node/client` for browsers: `clusterTransport` over connect-web. Nothing that this file imports may need Node.js.

import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { TRANSPORT_OPTIONS, warnOfMisspeltOptions } from "../misspelt-options.js";
import type { ClientDialer } from "../options.js";
import { FailoverTransport } from "./failover-transport.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";

export { ErrorDetail_Outcome } from "../../gen/service_pb.js";
export { errorDetail } from "../../protocol/connect-errors.js";
export { rejectionOf } from "../../protocol/rejections.js";
export { resumeStream } from "./resume-stream.js";

/** @throws TypeError for an invalid option */
export function clusterTransport(options: ClusterTransportOptions): ClusterTransport {
  warnOfMisspeltOptions(options, TRANSPORT_OPTIONS, console.warn);
  const { endpoints: given, token } = options;
  const endpoints = typeof given === "string" ? given.split(",").map((part) => part.trim()) : given;
  if (
    !Array.isArray(endpoints) ||
    endpoints.length === 0 ||
    !endpoints.every((url) => /^https?:\/\/./.test(url))
  ) {
    throw new TypeError(
      "in a browser, endpoints must list the nodes' URLs, as in https://node-1.example:8001",
    );
  }
  const authorize: Interceptor = (next) => async (request) => {
    const current = typeof token === "function" ? token() : token;
    if (current !== undefined && !request.header.has("authorization"))
      request.header.set("authorization", `Bearer ${current}`);
    return await next(request);
  };
  const dialer: ClientDialer = {
    dial: (baseUrl) => createConnectTransport({ baseUrl, useBinaryFormat: true, interceptors: [authorize] }),
    neverSent: () => false,
    close: async () => {},
  };
  return new FailoverTransport({ endpoints, dialer, isBrowser: true }, options);
}
