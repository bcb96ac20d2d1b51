// `clusterTransport` for browsers, over connect-web.

import type { Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { authorizationHeader } from "../../protocol/bearer.js";
import { checkSpellingOfOptions, TRANSPORT_OPTIONS } from "../misspelt-options.js";
import type { ClientDialer } from "../options.js";
import { explainingFetch } from "./browser-fetch.js";
import { endStreamsOfCachedPage } from "./browser-page-cache.js";
import { FailoverTransport } from "./failover-transport.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";

/** @throws TypeError for an invalid option */
export function clusterTransport(options: ClusterTransportOptions): ClusterTransport {
  checkSpellingOfOptions(options, TRANSPORT_OPTIONS, console.warn);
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
  const authorization = authorizationHeader(token);
  const authorize: Interceptor = (next) => async (request) => {
    const current = authorization();
    if (current !== undefined && !request.header.has("authorization"))
      request.header.set("authorization", current);
    return await next(request);
  };
  const fetch = explainingFetch();
  const dialer: ClientDialer = {
    dial: (baseUrl) =>
      createConnectTransport({
        baseUrl,
        useBinaryFormat: true,
        interceptors: [authorize, endStreamsOfCachedPage],
        fetch,
      }),
    neverSent: () => false,
    close: async () => {},
  };
  return new FailoverTransport({ endpoints, dialer, isBrowser: true }, options);
}
