// A browser tells a page only that a request has failed, and writes the cause to its console. This adds the probable causes.

import { messageOf } from "../../util/thrown.js";

/** The default `client_max_body_size` of nginx. Its 413 has no CORS headers, so a page of another origin does not see it. */
const PROXY_LIMIT_BYTES = 1024 * 1024;

/** Returns a `fetch` whose errors name what can keep a page from a node that has never responded, or stop a large request. */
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
