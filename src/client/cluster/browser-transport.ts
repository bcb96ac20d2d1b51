// `clusterTransport` for browsers, over connect-web.

import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { authorizationHeader } from "../../protocol/bearer.js";
import { abortedWith } from "../../util/aborted-with.js";
import { messageOf } from "../../util/thrown.js";
import { checkSpellingOfOptions, TRANSPORT_OPTIONS } from "../misspelt-options.js";
import type { ClientDialer } from "../options.js";
import { FailoverTransport } from "./failover-transport.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";

/** The default `client_max_body_size` of nginx. Its 413 has no CORS headers, so a page of another origin does not see it. */
const PROXY_LIMIT_BYTES = 1024 * 1024;
/** All clients of a page share it, so that a closed client leaves no listener. */
let currentVisit: Visit | undefined;

/**
 * A browser keeps the pages that a visitor has left in its back/forward cache, with their streams open, and six of those block the tab.
 * So streams end when their page is hidden. They fail only when it is shown again, and views and feeds then open new ones.
 */
const endStreamsOfCachedPage: Interceptor = (next) => async (request) => {
  const page: unknown = globalThis;
  if (!request.stream || !(page instanceof EventTarget)) return await next(request);
  currentVisit ??= beginVisit(page);
  const { left, resumed } = currentVisit;
  const fail = async (error: unknown): Promise<never> => {
    if (!left.aborted || request.signal.aborted) throw error;
    await resumed;
    throw new ConnectError(
      "the stream has ended because the page was in the back/forward cache",
      Code.Unavailable,
    );
  };
  // Connect aborts the request's signal at the end of every call, which removes these listeners.
  const { signal } = abortedWith(request.signal, left);
  const response = await next({ ...request, signal }).catch(fail);
  return response.stream ? { ...response, message: failingWith(response.message, fail) } : response;
};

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

/**
 * A browser tells a page only that a request has failed, and writes the cause to its console. This adds the probable causes. Returns a
 * `fetch` whose errors name what can keep a page from a node that has never responded, or stop a large request.
 */
export function explainingFetch(): typeof fetch {
  const responded = new Set<string>();
  return async (url, init) => {
    const node = new URL(url instanceof Request ? url.url : url);
    try {
      const response = await fetch(url, init);
      responded.add(node.origin);
      return response;
    } catch (error) {
      const causes = responded.has(node.origin) ? sizeAsCause(init?.body) : probableCauses(node);
      if (!(error instanceof TypeError) || causes === undefined) throw error;
      throw new TypeError(`${messageOf(error)}: ${causes}`, { cause: error });
    }
  };
}

function sizeAsCause(body: unknown): string | undefined {
  if (!(body instanceof Uint8Array) || body.length <= PROXY_LIMIT_BYTES) return undefined;
  return `the node may be down, or a proxy may refuse a request of ${body.length} bytes (see client_max_body_size in nginx)`;
}

function probableCauses({ origin, protocol }: URL): string {
  const page: unknown = Reflect.get(globalThis, "origin");
  const causes = ["the node may be down"];
  if (typeof page === "string" && page !== origin) causes.push(`its option allowedOrigins may lack ${page}`);
  if (protocol === "https:")
    causes.push(
      "the browser may not trust its certificate",
      "it may require a client certificate, which a page cannot present (see tls.optionalClientCertificates)",
    );
  return `${causes.join(", or ")}. The browser's console has the cause`;
}

interface Visit {
  /** Aborts when the page enters the cache. */
  readonly left: AbortSignal;
  /** Resolves when the page returns from it. */
  readonly resumed: Promise<void>;
}

function beginVisit(page: EventTarget): Visit {
  const leaving = new AbortController();
  const resumed = new Promise<void>((resolve) => {
    const resume = (): void => {
      currentVisit = undefined;
      resolve();
    };
    const leave = (): void => {
      leaving.abort();
      // It precedes the page's own listeners, which may open streams.
      page.addEventListener("pageshow", resume, { once: true, capture: true });
    };
    page.addEventListener("pagehide", leave, { once: true });
  });
  return { left: leaving.signal, resumed };
}

async function* failingWith<T>(
  messages: AsyncIterable<T>,
  fail: (error: unknown) => Promise<never>,
): AsyncGenerator<T> {
  try {
    yield* messages;
  } catch (error) {
    await fail(error);
  }
}
