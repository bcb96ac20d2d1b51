// A browser tells a page only that a request has failed, and writes the cause to its console. This adds the probable causes.

import { messageOf } from "../../util/thrown.js";

/** Returns a `fetch` whose errors name what can keep a page from a node, until that node has responded once. */
export function explainingFetch(): typeof fetch {
  const responded = new Set<string>();
  return async (url, init) => {
    const node = new URL(url instanceof Request ? url.url : url);
    try {
      const response = await fetch(url, init);
      responded.add(node.origin);
      return response;
    } catch (error) {
      if (!(error instanceof TypeError) || responded.has(node.origin)) throw error;
      throw new TypeError(`${messageOf(error)}: ${probableCauses(node)}`, { cause: error });
    }
  };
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
